"""docs/reference/https.md on three nodes, with Pebble as the ACME server. The tests build on each other."""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from fairlead_cli.lab import network
from fairlead_cli.lab.host import docker
from fairlead_cli.lab.names import Lab
from fairlead_controller.plan.desired.certificates import get_tenant_user_name
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.controller_process import start_controller, stop_controller
from fairlead_testing.lab.fleet_images import push_images
from fairlead_testing.lab.labs import run_lab
from fairlead_testing.lab.workloads import build_ingress, build_pod, build_service, eventually, wait_for_value
from fairlead_testing.pebble import Pebble, fetch_http, fetch_https, run_pebble
from fairlead_wire.protocol import acme

LAB = Lab("https", 3)
APP, SHOP, MOVED = "www.site.test", "shop.site.test", "moved.site.test"
LIFETIME_SECONDS = 120
ADMIN = LabCluster(LAB).kubectl
ISSUER = ADMIN.in_namespace(acme.NAMESPACE)


@dataclass(frozen=True)
class Site:
    """The cluster's hostnames resolve to all `nodes`. Pebble uses the first."""

    nodes: tuple[str, ...]
    pebble: Pebble

    def fetch_certificates(self, name: str, nodes: tuple[str, ...] = ()) -> bytes | None:
        """Return the certificate if curl verifies the same one, and gets the application's page, on every node."""
        responses = {fetch_https(name, node, self.pebble.root) for node in nodes or self.nodes}
        response = responses.pop()
        return response[1] if response and response[0] == "web" and not responses else None

    def wait_for_certificate(self, name: str, replaced: bytes = b"", nodes: tuple[str, ...] = ()) -> bytes:
        def fetch_new() -> bytes | None:
            certificate = self.fetch_certificates(name, nodes)
            return None if certificate == replaced else certificate

        return eventually(fetch_new, f"every node serves a new certificate for {name}", 300)


def build_fields(pebble: Pebble | None) -> dict:
    ingress = {"hostPorts": True, **({"acme": pebble.settings} if pebble else {})}
    return {
        "addons": {"ingress": ingress, "networkPolicies": True},
        "tenants": {"shop": {"domains": [SHOP], "admins": ["alice"]}},
        "dns": {"zones": {"site.test": "site.zone"}},
    }


def list_warnings(lab: LabCluster) -> list[dict]:
    concerns = json.loads(lab.fairlead("status", "-o", "json").output)["concerns"]
    return [concern for concern in concerns if concern.get("subject") == "https"]


@pytest.fixture(scope="module")
def lab() -> Iterator[LabCluster]:
    with run_lab(LAB, "--addons=all") as cluster:
        push_images(cluster, {"acme-issuer": "fairlead/acme-issuer:2"})
        yield cluster


@pytest.fixture(scope="module")
def site(lab: LabCluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    addresses = network.require_addresses(LAB)
    nodes = tuple(str(addresses.get_server_address(position)) for position in range(LAB.servers))
    records = (
        "@ 5 IN SOA ns admin 1 60 60 60 5",
        "@ 5 IN NS ns",
        f"ns 5 IN A {nodes[0]}",
        f"{MOVED}. 5 IN A 127.0.0.1",
        *(f"{name}. 5 IN A {node}" for name in (APP, SHOP) for node in nodes),
    )
    lab.spec_file.with_name("site.zone").write_text("\n".join(records) + "\n")
    with run_pebble(tmp_path_factory.mktemp("acme") / "pebble", str(addresses.host), LIFETIME_SECONDS) as pebble:
        pebble.hosts.set(APP, nodes[0])
        pebble.hosts.set(SHOP, nodes[2])
        lab.apply(**build_fields(pebble))
        ADMIN.apply_objects(build_pod("web", LAB.nodes[1]), build_service("web"), build_ingress("web", {APP: "web"}))
        yield Site(nodes, pebble)
        print(ISSUER.try_run("logs", "deployment/acme-issuer").output)


def test_every_node_serves_the_certificate_before_and_after_a_renewal_without_the_controller(
    lab: LabCluster, site: Site
) -> None:
    site.wait_for_certificate(APP)
    assert {fetch_http(APP, node, "/a") for node in site.nodes} == {f"302 https://{APP}/a"}

    stop_controller(LAB)
    try:
        for node in (*site.nodes[1:], site.nodes[0]):  # each node responds to one challenge
            site.pebble.hosts.set(APP, node)
            before, orders = site.wait_for_certificate(APP), site.pebble.count_orders()
            site.wait_for_certificate(APP, replaced=before)
            assert site.pebble.count_orders() == orders + 1
    finally:
        start_controller(LAB)
    lab.wait_until_ready()


def test_a_tenant_gets_a_certificate_but_no_key(site: Site) -> None:
    shop = ADMIN.in_namespace("shop")
    shop.apply_objects(build_pod("web"), build_service("web"), build_ingress("web", {SHOP: "web"}))
    site.wait_for_certificate(SHOP)
    assert shop("get", "secrets", "-o", "name") == ""
    eventually(lambda: shop("get", "events", "--field-selector=reason=CertificateIssued"), "the Ingress has an Event")
    as_issuer = f"--as=system:serviceaccount:{acme.NAMESPACE}:acme-issuer"
    permissions = [user.try_run("auth", "can-i", "get", "secrets", as_issuer).output.strip() for user in (ISSUER, shop)]
    assert permissions == ["yes", "no"]
    tenant = f"--as={get_tenant_user_name('shop', 'alice')}"
    permissions = [user.try_run("auth", "can-i", "get", "secrets", tenant).output.strip() for user in (ISSUER, shop)]
    assert permissions == ["no", "yes"]
    with_secret = ("create", "ingress", "own", f"--rule={SHOP}/*=web:80,tls=own", "--dry-run=server")
    assert "tlsSecrets" in shop.try_run(*with_secret, tenant).errors
    shop("delete", "ingress", "web")


def test_status_and_why_explain_a_wrong_dns_record(lab: LabCluster, site: Site) -> None:
    ADMIN.apply_objects(build_ingress("moved", {MOVED: "web"}))
    [warning] = eventually(lambda: list_warnings(lab), "the status has a warning")
    assert (warning["severity"], MOVED in warning["reason"]) == ("warning", True)
    why = lab.fairlead("why")
    print(lab.fairlead("status").output, why.output)
    assert (why.ok, "127.0.0.1" in why.output) == (True, True)
    lab.wait_until_ready()
    lab.apply(**build_fields(site.pebble))
    assert (fetch_http(MOVED, site.nodes[1]), site.pebble.count_validations(MOVED)) == ("200", 0)

    ADMIN("annotate", "ingress", "moved", "fairlead.dev/acme=false")
    wait_for_value(lambda: list_warnings(lab), [])


def test_renewal_continues_after_the_issuers_node_is_lost(lab: LabCluster, site: Site) -> None:
    ADMIN("cordon", *LAB.nodes[:2])
    ISSUER("rollout", "restart", "deployment/acme-issuer")
    ISSUER("rollout", "status", "deployment/acme-issuer")
    ADMIN("uncordon", *LAB.nodes[:2])
    survivors = site.nodes[:2]
    before = site.wait_for_certificate(APP, replaced=site.wait_for_certificate(APP))  # so that no order is running
    docker.run("pause", LAB.nodes[2])
    try:
        assert {fetch_http(APP, node) for node in survivors} == {f"302 https://{APP}/"}
        site.wait_for_certificate(APP, replaced=before, nodes=survivors)
    finally:
        docker.run("unpause", LAB.nodes[2])
    lab.wait_until_ready()


def test_a_new_directory_replaces_the_certificate_and_disabling_keeps_it(
    lab: LabCluster, site: Site, tmp_path: Path
) -> None:
    with run_pebble(tmp_path / "pebble", str(network.require_addresses(LAB).host), 90 * 86400) as pebble:
        pebble.hosts.set(APP, site.nodes[0])
        production = Site(site.nodes, pebble)
        lab.apply(**build_fields(pebble))
        certificate = production.wait_for_certificate(APP)
        print(ISSUER("get", "ingress,secret"), ADMIN("describe", "ingress", "web"))

        plan = lab.fairlead("plan", "-f", str(lab.write_spec(**build_fields(None))), "-o", "json")
        assert [impact["outage"] for impact in json.loads(plan.output)["impacts"]] == [True]
        lab.apply(**build_fields(None))
        wait_for_value(lambda: ISSUER("get", "ingress", "-o", "name"), "")
        wait_for_value(lambda: {fetch_http(APP, node) for node in site.nodes}, {"200"})

        lab.apply(**build_fields(pebble))
        assert (production.wait_for_certificate(APP), pebble.count_orders()) == (certificate, 1)
