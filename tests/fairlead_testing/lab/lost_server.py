"""A default installation on three servers, whose first server can be destroyed. A fourth server is the replacement."""

from contextlib import contextmanager
from functools import partial

from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.installed_cluster import InstalledCluster
from fairlead_testing.lab.systemd_servers import run_on_server
from fairlead_testing.lab.workloads import eventually
from fairlead_testing.lab.workstation import open_workstation, provide_wheel_and_bundle

SSH_OPTIONS = "--sudo-password-file password -y"


@contextmanager
def install_three_servers(name):
    """Yield the cluster once the other servers can take over. The bundle is deleted, because a takeover needs none."""
    with open_workstation(Lab(name, 4), lambda home: provide_wheel_and_bundle(home, ["--no-compress"])) as user:
        cluster = InstalledCluster(Lab(name, 3), user)
        if (bundle := user.home / "fairlead.tar").exists():
            cluster.install("fairlead install --bundle fairlead.tar")
            bundle.unlink()
        for node in cluster.nodes[1:]:
            eventually(partial(can_take_over, node), f"{node} can take over", 400)
        yield cluster


def can_take_over(node):
    has_image = run_on_server(node, "docker images --quiet fairlead/controller")
    return has_image and run_on_server(node, "find /var/lib/fairlead -path '*/controller/*.enc'")


def format_takeover(node):
    return f"fairlead controller --host {node} restore {SSH_OPTIONS}"
