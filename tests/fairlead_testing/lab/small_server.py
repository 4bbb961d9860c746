"""A default installation on one server with little memory, and with a site."""

from collections.abc import Iterator
from contextlib import contextmanager

from fairlead_cli.lab.host import docker
from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.installed_cluster import INSTALL_OPTIONS, InstalledCluster
from fairlead_testing.lab.systemd_servers import run_on_server
from fairlead_testing.lab.workstation import open_workstation, provide_wheel_and_bundle

# The kubelet and the agent read the size from /proc/meminfo, which ignores cgroups. The agent has its own /proc.
_REPORT_SIZE = """\
sed -E 's/^(MemTotal: +)[0-9]+/\\1{total}/; s/^(Mem(Free|Available): +)[0-9]+/\\1{available}/' \\
  /proc/meminfo >/run/meminfo
mount --bind /run/meminfo /proc/meminfo
cat >/usr/local/bin/docker <<'END'
#!/bin/sh
case "$*" in "run "*"--name fairlead-agent "*) shift; set -- run -v /run/meminfo:/proc/meminfo:ro "$@" ;; esac
exec /usr/bin/docker "$@"
END
chmod 755 /usr/local/bin/docker
"""


def limit_memory(node: str, gibibytes: int) -> None:
    """Limit a server's memory before the installation. Do not reboot the server afterward."""
    docker.run("update", f"--memory={gibibytes}g", f"--memory-swap={gibibytes}g", node)
    script = _REPORT_SIZE.format(total=gibibytes * 2**20, available=gibibytes * 2**19)
    run_on_server(node, f"[ ! -e /run/meminfo ] || exit 0\n{script}")


@contextmanager
def install_small_server(lab: Lab, gibibytes: int) -> Iterator[InstalledCluster]:
    """Install Fairlead on a lab's only server, and wait until the site `web` responds."""
    with open_workstation(lab, lambda home: provide_wheel_and_bundle(home, ["--no-compress"])) as user:
        cluster = InstalledCluster(lab, user)
        limit_memory(cluster.node, gibibytes)
        user.run(f"fairlead install {cluster.node} --bundle fairlead.tar {INSTALL_OPTIONS}")
        cluster.start_app()
        cluster.wait_for_app()
        yield cluster
