"""A user who has only a clone, and new servers that reach a local stand-in for upstream's registries and downloads."""

import shlex
import shutil
from contextlib import contextmanager
from pathlib import Path

from fairlead_cli.lab.host import docker
from fairlead_testing.images.upstream_release import serve_release
from fairlead_testing.images.upstream_server import forward_into
from fairlead_testing.lab.installed_cluster import InstalledCluster
from fairlead_testing.lab.systemd_servers import run_on_server
from fairlead_testing.lab.workstation import open_workstation

LOCAL_CA_DIRECTORY = Path("/usr/local/share/ca-certificates")
PROVIDER_CIDR = "10.106.0.0/20"
"""A private network of DigitalOcean, which is inside the default Service CIDR."""


@contextmanager
def open_fresh_clone(lab, directory):
    """Yield the empty servers with their user, the `install.sh` command without its hosts, and the stand-in.

    The stand-in and the route to `PROVIDER_CIDR` are available until the servers reboot.
    """
    with (
        serve_release(directory) as (upstream, clone),
        open_workstation(lab, lambda home: shutil.copytree(clone, home / "clone")) as user,
        forward_into(upstream, lab.nodes[0]),
    ):
        trust_local_cas(lab.nodes[0])
        for node in lab.nodes:
            run_on_server(node, f"ip route replace {PROVIDER_CIDR} dev eth0")
        mirrors = shlex.join(f"{name}={url}" for name, url in upstream.environment.items())
        yield InstalledCluster(lab, user), f"{mirrors} clone/install.sh", upstream


def trust_local_cas(node):
    """Copy this machine's additional CA certificates, which a server needs behind the same TLS proxy."""
    if any(LOCAL_CA_DIRECTORY.glob("*.crt")):
        docker.run("cp", f"{LOCAL_CA_DIRECTORY}/.", f"{node}:{LOCAL_CA_DIRECTORY}")
        run_on_server(node, "update-ca-certificates")
