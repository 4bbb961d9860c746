"""A default installation with HTTPS, volume backups and one tenant, for the tests of `fairlead deploy`."""

import os
import shutil
import ssl
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from fairlead_cli.lab import network
from fairlead_cli.lab.names import Lab
from fairlead_testing.lab import compose_shop
from fairlead_testing.lab.developer import Developer, count_pages, request_page
from fairlead_testing.lab.fresh_clone import add_site
from fairlead_testing.lab.installed_cluster import install_from_bundle
from fairlead_testing.lab.systemd_servers import run_on_server
from fairlead_testing.lab.workloads import eventually
from fairlead_testing.pebble import run_pebble
from fairlead_testing.s3_server import run_s3_server
from fairlead_testing.soak.cluster import APPLY, Soak

LAB = Lab("shop", 3)
TENANT = "wiki"
SITES = ("shop", "wiki", "staging")
"""Each of these has a DNS record below site.test."""


@dataclass(frozen=True)
class DeployLab:
    """`home` has the admin's contexts and cluster.yaml. `ca` verifies the sites' certificates."""

    home: Path
    addresses: list[str]
    ca: Path

    def admin(self, project):
        return Developer(self.home, project)

    def request(self, site, path="/", headers=None):
        return request_page(f"{site}.site.test", self.addresses[-1], self.ca, path, headers)

    def wait_for_certificate(self, result):
        """Wait for a certificate that `deploy` has reported as missing, or that a kept lab has from an earlier CA."""
        [site] = result["sites"]
        if not site["has_certificate"] or os.environ.get("FAIRLEAD_KEEP_LABS"):
            hostname = site["url"].removeprefix("https://")
            for address in self.addresses:
                eventually(partial(self._is_trusted, hostname, address), f"{hostname} has a certificate", 300)

    def _is_trusted(self, hostname, address):
        try:
            return request_page(hostname, address, self.ca)
        except ssl.SSLCertVerificationError:
            return None

    def count_pages(self, site, post_path="", **options):
        return count_pages(f"{site}.site.test", self.addresses, self.ca, post_path, **options)


def use_installation(cluster, pebble, directory):
    """Return a lab for an existing installation, with a DNS record for the site `shop`."""
    addresses = [cluster.address(node) for node in cluster.nodes]
    add_site(cluster, pebble, "shop.site.test")
    shutil.copytree(cluster.directory / ".config", directory / "admin/.config")
    lab = DeployLab(directory / "admin", addresses, pebble.root)
    lab.admin("shop").run("fairlead kubeconfig --merge")
    return lab


@contextmanager
def open_deploy_lab(directory):
    compose_shop.build_base_images()
    with install_from_bundle(LAB) as cluster:
        fleet = Soak(cluster.user, LAB)
        host = str(network.require_addresses(LAB).host)
        addresses = [cluster.address(node) for node in LAB.nodes]
        with (
            run_pebble(directory / "pebble", host, 86_400) as pebble,
            run_s3_server(host, LAB.directory, is_persistent=True) as s3,
        ):
            records = ["@ 5 IN SOA ns admin 1 60 60 60 5", "@ 5 IN NS ns", f"ns 5 IN A {addresses[0]}"]
            for site in SITES:
                pebble.hosts.set(f"{site}.site.test", *addresses)
                records += (f"{site} 5 IN A {address}" for address in addresses)
            (fleet.user.home / "site.zone").write_text("\n".join((*records, "")))
            (fleet.user.home / "credentials").write_text(s3.credentials_file.read_text())
            options = f"--endpoint {s3.endpoint} --credentials-file credentials"
            fleet.user.run(f"fairlead backup set-s3 {s3.build_url('fleet')} {options}")
            fleet.edit_spec(
                tenants={TENANT: {"domains": [f"{TENANT}.site.test"]}},
                addons={"ingress": {"acme": pebble.settings}},
                network={"firewall": {"nodePorts": [f"{host}/32"]}},
                dns={"zones": {"site.test": "site.zone"}},
            )
            fleet.user.run(APPLY)
            for node in LAB.nodes:
                run_on_server(node, "ufw allow 7070/tcp")  # as the guide requires for members
            home = directory / "admin"
            for name in (".config", ".kube"):
                shutil.copytree(fleet.user.home / name, home / name)
            for name in ("cluster.yaml", "site.zone"):
                shutil.copy(fleet.user.home / name, home)
            lab = DeployLab(home, addresses, pebble.root)
            lab.admin("shop").run("fairlead kubeconfig --merge")
            yield lab
