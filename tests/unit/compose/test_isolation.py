"""The NetworkPolicies of projects, alone and with a tenant's, and the labels that protect a site."""

import itertools
from dataclasses import replace

import pytest

from fairlead_cli.deploy.translation.inputs import Target
from fairlead_cli.deploy.translation.isolation import fit_isolation
from fairlead_cli.deploy.translation.protective_labels import check_labels
from fairlead_controller.model.edition import Edition
from fairlead_testing.isolation import (
    DNS,
    INGRESS,
    INTERNAL,
    INTERNET,
    TIERS,
    IsolatedProject,
    Peer,
    build_tenant_objects,
    can_connect,
)
from fairlead_wire.kubernetes.network_isolation import INTERNAL_LABEL, SEPARATED_LABEL

TENANT = Target(is_tenant=True)
DEFAULT = {"web": "default", "db": "default"}
COMMON = {"common": {"name": "common"}}
EXTERNAL = {"common": {"name": "common", "external": True}}


@pytest.fixture(scope="module")
def tenant_objects():
    return build_tenant_objects(Edition.VERSION_0_7)


@pytest.fixture(params=[False, True], ids=["project", "tenant"])
def deploy(request, tenant_objects):
    """A function that returns the project `shop`, and all policies of its namespace."""

    def build(services, networks=None):
        shop = IsolatedProject("shop", services, networks, Target(is_tenant=request.param))
        return shop, [*shop.isolation, *(tenant_objects.values() if request.param else ())]

    return build


def test_default_project_has_one_policy_that_never_changes():
    shop = IsolatedProject("shop", DEFAULT)
    assert (len(shop.isolation), shop.labels, shop.notes) == (1, {}, set())
    assert shop.isolation == IsolatedProject("shop", {"other": "default"}).isolation
    assert not IsolatedProject("shop", DEFAULT, target=TENANT).isolation


def test_services_connect_exactly_if_they_have_a_common_network(deploy):
    for layout in itertools.product(("a", "b", "c", "a b", "b c"), repeat=3):
        services = dict(zip("xyz", layout, strict=True))
        shop, policies = deploy(services, {"b": {"internal": True}})
        for source, target in itertools.product(services, repeat=2):
            expected = bool(set(services[source].split()) & set(services[target].split()))
            assert can_connect(policies, shop.get_pod(source), shop.get_pod(target)) == expected, layout


@pytest.mark.parametrize("services", [DEFAULT, TIERS])
def test_only_the_ingress_and_the_namespace_connect_to_a_service(deploy, services):
    shop, policies = deploy(services, INTERNAL)
    for pod in map(shop.get_pod, services):
        assert not can_connect(policies, replace(pod, namespace="preview"), pod)
        assert can_connect(policies, INGRESS, pod)
        for other in (Peer("shop"), shop.get_pod("old-name")):
            assert can_connect(policies, other, pod)
            assert can_connect(policies, pod, other)


def test_load_balancer_clients_connect_but_no_pods_of_either_family():
    shop = IsolatedProject("shop", TIERS, INTERNAL, Target(networks={"pod_cidrs": ["172.20.0.0/16", "fd00:1::/56"]}))
    expected = {"93.184.216.34": True, "10.244.0.9": True, "2001:db8::1": True, "172.20.1.5": False, "fd00:1::5": False}
    for address, is_allowed in expected.items():
        assert can_connect(shop.isolation, Peer(address=address), shop.get_pod("db")) == is_allowed


def test_internal_service_has_dns_but_no_internet(deploy):
    shop, policies = deploy(TIERS, INTERNAL)
    assert [can_connect(policies, shop.get_pod(name), INTERNET) for name in TIERS] == [True, True, False]
    assert can_connect(policies, shop.get_pod("db"), DNS)
    assert can_connect(policies, shop.get_pod("app"), INGRESS)


def test_separate_networks_need_no_labels_outside_a_tenant():
    assert not IsolatedProject("shop", TIERS, INTERNAL).labels


@pytest.mark.parametrize("networks", [COMMON, EXTERNAL, {"common": {"name": "common", "internal": True}}])
def test_only_services_on_a_shared_network_reach_each_other(networks):
    shop = IsolatedProject("shop", {"web": "default", "db": "common"}, networks)
    reports = IsolatedProject("reports", {"web": "default", "db": "default common"}, EXTERNAL)
    policies = [*shop.isolation, *reports.isolation]
    for (one, other), source, target in itertools.product(((shop, reports), (reports, shop)), DEFAULT, DEFAULT):
        assert can_connect(policies, one.get_pod(source), other.get_pod(target)) == (source == target == "db")
    assert not can_connect(shop.isolation, replace(reports.get_pod("db"), is_tenant=True), shop.get_pod("db"))
    assert (shop.labels.keys(), shop.notes) == ({"db"}, {"shared-network"})


@pytest.mark.parametrize(
    ("services", "key", "reached"), [(DEFAULT, "default", {*DEFAULT}), (TIERS, "back", {"app", "db"})]
)
def test_project_joins_a_network_by_its_generated_name(services, key, reached):
    shop = IsolatedProject("shop", services)
    reports = IsolatedProject("reports", {"job": "shop"}, {"shop": {"name": f"shop_{key}", "external": True}})
    assert {
        name for name in services if can_connect(shop.isolation, reports.get_pod("job"), shop.get_pod(name))
    } == reached


@pytest.mark.parametrize("labels", [{}, {INTERNAL_LABEL: "true"}, {SEPARATED_LABEL: "true"}])
def test_tenant_stays_isolated_with_any_label_and_an_earlier_release(tenant_objects, labels):
    earlier = IsolatedProject("shop", {**TIERS, "db": "back common"}, INTERNAL | EXTERNAL)
    reports = IsolatedProject("reports", {"job": "common"}, EXTERNAL)
    pod = Peer("shop", earlier.get_pod("db").labels | labels, True)
    for own in (tenant_objects.values(), [tenant_objects["networkpolicy/shop/tenant"]]):
        policies = [*own, *fit_isolation([earlier.objects], TENANT)[0]]
        for other in (reports.get_pod("job"), Peer(address="192.168.7.7")):
            assert not can_connect(policies, other, pod)
            assert not can_connect(policies, pod, other)


def test_tenant_project_without_policies_keeps_working(tenant_objects):
    web, db = map(IsolatedProject("shop", DEFAULT, target=TENANT).get_pod, DEFAULT)
    assert all(can_connect(tenant_objects.values(), web, target) for target in (db, INTERNET, DNS))


def test_isolation_that_is_not_enforced_is_reported():
    facts = {"not_enforced": "Apply."}
    assert IsolatedProject("shop", DEFAULT, target=Target(networks=facts)).notes == {"not-isolated"}
    old = replace(TENANT, networks=facts)
    shop = IsolatedProject("shop", TIERS, target=old)
    assert (shop.notes, shop.isolation, shop.labels) == ({"not-isolated"}, [], {})
    assert not IsolatedProject("shop", DEFAULT, target=old).notes
    assert IsolatedProject("shop", {"web": "common"}, EXTERNAL, TENANT).notes == {"network-not-shared"}


def list_refused_services(published="proxy", services=TIERS, **specs):
    shop = IsolatedProject("shop", services, **specs)
    check_labels(shop.services, set(published.split()), shop.findings)
    assert "hunter2" not in repr(shop.findings.problems)
    return {problem.where.split(".")[1] for problem in shop.findings.problems}


def parse_labels(text):
    return {"labels": dict(line.split("=", 1) for line in text.split(";"))}


MIDDLEWARES = "traefik.http.middlewares"
USES = "traefik.http.routers.web.middlewares"


@pytest.mark.parametrize(
    "text",
    [
        f"{MIDDLEWARES}.a.basicAuth.users=ann:hunter2",
        f"{MIDDLEWARES}.a.ipallowlist.sourcerange=10.0.0.0/8",
        f"{MIDDLEWARES}.a.plugin.crowdsec.enabled=true",
        "traefik.tcp.middlewares.a.ipwhitelist.sourcerange=10.0.0.0/8",
        f"{USES}=authelia@docker",
        f"{USES}=zip@file;{MIDDLEWARES}.zip.compress=true",
        f"{USES}=a;{MIDDLEWARES}.a.chain.middlewares=sso@file",
        "traefik.http.routers.web.rule=Host(`a`) && ClientIP(`10.0.0.0/8`)",
        "traefik.http.routers.web.tls.options=mtls@file",
        "traefik.frontend.auth.basic.users=ann:hunter2",
        "traefik.admin.frontend.whiteList.sourceRange=10.0.0.0/8",
        "caddy.basicauth.ann=hunter2",
        "caddy_1.route.0_forward_auth=authelia:9091",
        "caddy.@denied.not=remote_ip 10.0.0.0/8",
        "caddy.respond=/admin 403",
        "com.github.nginx-proxy.nginx-proxy.ssl_verify_client=on",
    ],
)
def test_protective_label_is_refused_if_any_service_is_published(text):
    labels = parse_labels(text)
    assert list_refused_services(proxy=labels, app={"deploy": labels}, db=labels) == set(TIERS)
    assert not list_refused_services(published="", proxy=labels)


def test_protection_on_another_service_or_in_a_variable_is_refused():
    definition = parse_labels(f"{MIDDLEWARES}.a.digestauth.users=ann:hunter2")
    assert list_refused_services(proxy=parse_labels(f"{USES}=a"), db=definition) == {"db"}
    assert list_refused_services(app={"environment": {"VIRTUAL_HOST": "a", "NETWORK_ACCESS": "internal"}}) == {"app"}


def test_middleware_from_outside_the_project_is_named_as_unknown():
    shop = IsolatedProject("shop", DEFAULT, web=parse_labels(f"{USES}=zip,gzip@file;{MIDDLEWARES}.zip.compress=true"))
    check_labels(shop.services, {"web"}, shop.findings)
    [problem] = shop.findings.problems
    assert "gzip@file" in problem.what


def test_harmless_labels_are_accepted():
    definitions = parse_labels(f"{MIDDLEWARES}.Zip.compress=true;{MIDDLEWARES}.tls.redirectScheme.scheme=https")
    uses = parse_labels(
        f"{USES}=Zip@docker, tls;traefik.enable=true;traefik.http.routers.auth.rule=Host(`auth.example.com`);"
        "caddy=import.example.com;caddy.reverse_proxy={{upstreams 80}};traefik.frontend.rule=Host:a"
    )
    assert not list_refused_services(proxy=uses, db=definitions)
