"""A user who has only a clone, and new servers that reach a local stand-in for upstream's registries and downloads."""

import json
import re
import shlex
import shutil
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlsplit

import yaml

from fairlead_cli.lab import network
from fairlead_cli.lab.host import docker
from fairlead_cli.system.shipped_files import ROOT
from fairlead_testing.images.upstream_release import serve_release
from fairlead_testing.images.upstream_server import PullLimits, forward_into
from fairlead_testing.lab.imperfect_networks import STAND_IN_HOST, drop_ipv6
from fairlead_testing.lab.installed_cluster import InstalledCluster
from fairlead_testing.lab.systemd_servers import run_on_server
from fairlead_testing.lab.workstation import open_workstation
from fairlead_testing.pebble import run_pebble

LOCAL_CA_DIRECTORY = Path("/usr/local/share/ca-certificates")
PROVIDER_CIDR = "10.106.0.0/20"
"""A private network of DigitalOcean, which is inside the default Service CIDR."""
SITE = "www.site.test"
"""The hostname that points to the servers of `install_as_in_readme`."""
_EMAIL = "ops@fairlead.dev"
_ANONYMOUS_PULLS = 100
"""The pull limit of Docker Hub for a server without a login."""
_CERTIFICATE_SECONDS = 90 * 86_400


@contextmanager
def open_fresh_clone(lab, directory, drops_ipv6=False):
    """Yield the empty servers with their user, the `install.sh` command without its hosts, and the stand-in.

    The stand-in and the route to `PROVIDER_CIDR` are available until the servers reboot. With `drops_ipv6`, the first
    server gets no response from the IPv6 address of any download site.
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
        if drops_ipv6:
            drop_ipv6(lab.nodes[0], urlsplit(upstream.url).port)
            mirrors = mirrors.replace("127.0.0.1", STAND_IN_HOST)
        yield InstalledCluster(lab, user), f"{mirrors} clone/install.sh", upstream


@contextmanager
def install_as_in_readme(lab, directory):
    """Run the README's command on new servers, and yield the cluster with the Pebble that issues its certificates.

    The spec is then changed to use Pebble. No Ingress exists before that, so the issuer never contacts Let's Encrypt.
    FAIRLEAD_KEEP_LABS keeps the cluster, and reuses a complete one.
    """
    [options] = re.findall(r"^\./install\.sh (?:admin@\S+ )+([^#\n]+)", (ROOT / "README.md").read_text(), re.MULTILINE)
    with open_fresh_clone(lab, directory) as (cluster, program, upstream):
        upstream.intercept = PullLimits({"": _ANONYMOUS_PULLS})
        marker = cluster.directory / "installed"
        if not marker.exists():
            cluster.install(f"{program} {options.replace('YOUR_EMAIL', _EMAIL)}")
            marker.touch()
        with run_pebble(directory / "pebble", str(network.require_addresses(lab).host), _CERTIFICATE_SECONDS) as pebble:
            _use_pebble(cluster, pebble)
            yield cluster, pebble


def add_site(cluster, pebble, hostname):
    """Replace the public DNS record of a hostname. Pods get the record through systemd-resolved."""
    addresses = [cluster.address(node) for node in cluster.nodes]
    pebble.hosts.set(hostname, *addresses)
    records = "".join(f"{address} {hostname}\n" for address in addresses)
    for node in cluster.nodes:
        run_on_server(node, f"printf {shlex.quote(records)} >>/etc/hosts")


def _use_pebble(cluster, pebble):
    """Replace Let's Encrypt."""
    add_site(cluster, pebble, SITE)
    spec = yaml.safe_load(cluster.spec_file.read_text())
    ingress = spec["spec"]["addons"]["ingress"]
    assert _EMAIL in json.dumps(ingress["acme"])
    ingress["acme"] = pebble.settings | {"email": _EMAIL}
    cluster.spec_file.write_text(yaml.safe_dump(spec))
    cluster.apply()


def trust_local_cas(node):
    """Copy this machine's additional CA certificates, which a server needs behind the same TLS proxy."""
    if any(LOCAL_CA_DIRECTORY.glob("*.crt")):
        docker.run("cp", f"{LOCAL_CA_DIRECTORY}/.", f"{node}:{LOCAL_CA_DIRECTORY}")
        run_on_server(node, "update-ca-certificates")
