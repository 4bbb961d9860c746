"""Dual stack and a custom CNI in the spec, and their effect on load balancer addresses, ingress and tenants."""

import json
import re
from functools import cache
from ipaddress import ip_address, ip_network

import pytest
import yaml
from jsonschema import Draft7Validator

from fairlead_controller.model.cluster_spec import ClusterSpec
from fairlead_controller.plan.impact.addons import plan_checks
from fairlead_controller.plan.validation import address_conflicts, immutable_fields
from fairlead_controller.spec.addon_rules import list_notes
from fairlead_controller.spec.parse import parse_spec
from fairlead_controller.spec.schema import build_json_schema
from fairlead_testing.controller.cluster_client import SPEC
from fairlead_testing.planner.world import World, build_cluster, build_fleet, build_node, build_spec
from fairlead_wire.errors import Invalid
from fairlead_wire.protocol.facts import Capability

PODS, POOL_4, POOL_6 = "10.244.0.0/16", "172.30.0.200/30", "2001:db8:1:0:1::/80"
FIXED = ["172.30.0.201", "2001:db8:1:0:1::1"]
CUSTOM = {"plugin": "none"}
NODE = build_node(
    ipv6_address="2001:db8:1::11",
    ipv6_addresses=("2001:db8:1::11/128", "2001:db8:2::11/56"),
    capabilities=(Capability.CUSTOM_NETWORK,),
)
SCHEMA = Draft7Validator(build_json_schema())


def build_network(pods="2001:db8:244::/56", services="fd00:96::/112"):
    return {"pods": [pods, PODS], "services": ["10.96.0.0/12", services]}


def build_pool(*addresses, **ingress):
    return {"network": build_network(), "addons": {"loadBalancer": {"addresses": [*addresses]}, "ingress": ingress}}


def render_spec(fields):
    content = yaml.safe_load(SPEC)
    content["spec"] |= fields
    return yaml.safe_dump(content)


def build_objects(**fields):
    world = World((NODE,), build_cluster(**fields))
    world.run()
    return {spec.name: json.loads(spec.manifest) for spec in world.assignments[NODE.id].objects}


@pytest.mark.parametrize(
    "fields",
    [
        {"network": {"pods": [PODS]}},
        {"network": build_network("fd00::/32", "fd01::/64")},
        {"network": build_network("fd00::/60", "fd01::/120"), "tenants": {"shop": {"reach": ["::/0", PODS]}}},
        {"network": {**CUSTOM, "kubeProxy": False}, "addons": {"networkPolicies": False}, "tenants": {"shop": {}}},
        build_pool(POOL_4, POOL_6, address=FIXED[::-1], allowLists={"office": ["2001:db8::/32", PODS]}),
    ],
)
def test_valid_spec_matches_schema_and_survives_storage(fields):
    spec = parse_spec(render_spec(fields), {}, "cluster.yaml")
    SCHEMA.validate(yaml.safe_load(render_spec(fields)))
    assert str(spec.spec.network.pod_cidrs[0]) == PODS
    assert ClusterSpec.model_validate_json(spec.model_dump_json(warnings="error")) == spec
    assert ClusterSpec.model_validate(spec.model_dump(warnings="error")) == spec


@pytest.mark.parametrize("pods", [[], "fd00::/56", ["fd00::/56"], [PODS, PODS], [PODS, "fd00::/129"], [PODS, None]])
def test_malformed_cidrs_fail_parser_and_schema(pods):
    text = render_spec({"network": {"pods": pods}})
    with pytest.raises(Invalid):
        parse_spec(text, {}, "cluster.yaml")
    assert not SCHEMA.is_valid(yaml.safe_load(text))


@pytest.mark.parametrize(
    ("fields", "path", "detail"),
    [
        ({"network": {"pods": [PODS, "fd00::/56"]}}, "pods", "services: [10.96.0.0/12, "),
        ({"network": {"services": ["10.96.0.0/12", "fd00::/112"]}}, "services", f"pods: [{PODS}, "),
        ({"network": build_network("fd00::1/56")}, "pods.0", "fd00::/56"),
        ({"network": build_network("fd00::%eth0/56")}, "pods.0", "zone"),
        ({"network": build_network("fd00::/61")}, "pods", "/60"),
        ({"network": build_network("fd00::/31")}, "pods", "/32"),
        ({"network": build_network("fe80::/56")}, "pods", "fc00::/7"),
        ({"network": build_network(services="ff02::/112")}, "services", "fc00::/7"),
        ({"network": build_network(services="fd00::/121")}, "services", "/120"),
        ({"network": build_network("fd00:96::/56")}, "services", "overlaps"),
        ({"network": {"kubeProxy": False}}, "kubeProxy", "plugin: none"),
        ({"network": CUSTOM, "addons": {"networkPolicies": True}}, "networkPolicies", "plugin: none"),
        ({"network": CUSTOM, "components": {"flannel": {}}}, "flannel", "plugin: none"),
        ({"network": {**CUSTOM, "kubeProxy": False}, "components": {"kube-proxy": {}}}, "kube-proxy", "kubeProxy"),
        ({**build_pool(POOL_6), "network": {}}, "addresses.0", "dual stack"),
        (build_pool("fe80::1"), "addresses.0", "fc00::/7"),
        (build_pool("fd00::1%eth0"), "addresses.0", "FIRST-LAST"),
        (build_pool("10.0.0.1-fd00::1"), "addresses.0", "FIRST-LAST"),
        (build_pool("fd00:96::/64"), "addresses.0", "network.services"),
        (build_pool(POOL_4, address=FIXED), "address", FIXED[1]),
        (build_pool(POOL_6, address=FIXED[1]), "address", "IPv4"),
        ({"tenants": {"shop": {"reach": ["fd00::/8"]}}}, "reach.0", "dual stack"),
        ({"tenants": {"shop": {"reach": ["::ffff:10.0.0.0/104"]}}}, "reach.0", "prefix"),
    ],
)
def test_invalid_setting_is_reported_at_its_field(fields, path, detail):
    with pytest.raises(Invalid) as caught:
        parse_spec(render_spec(fields), {}, "cluster.yaml")
    (problem,) = caught.value.problems
    assert re.fullmatch(rf"cluster.yaml:\d+ spec.*\.{path}", problem.where)
    assert detail in problem.what


@pytest.mark.parametrize(
    ("before", "after", "refused"),
    [
        ({}, CUSTOM, ["plugin"]),
        (CUSTOM, {**CUSTOM, "kubeProxy": False}, ["kubeProxy"]),
        (CUSTOM, {**CUSTOM, "pods": "10.244.0.0/17"}, ["pods"]),
        ({}, build_network(), ["pods"]),
        (build_network(), {}, ["pods"]),
        (build_network(), build_network("fd01::/56", "fd00:96::/108"), ["pods", "services"]),
        (build_network(), build_network("2001:db8:244::/48"), []),
    ],
)
def test_running_cluster_can_only_grow_its_pod_cidrs(before, after, refused):
    problems = immutable_fields.find_problems(build_spec(network=before), build_spec(network=after), range(2))
    assert [problem.where.removeprefix("spec.network.") for problem in problems] == refused


def test_ipv6_pool_is_compared_with_nodes_but_not_probed():
    spec = build_spec(**build_pool(POOL_6, FIXED[0], "2001:db8:2::/64"))
    (problem,) = address_conflicts.find_problems(spec, build_fleet([NODE]), ())
    assert problem.where.endswith("addresses.2")
    assert address_conflicts.find_new_addresses(spec, build_spec(**build_pool(POOL_6))) == (FIXED[0],)


def test_removed_ipv6_range_warns_about_both_addresses():
    (check,) = plan_checks(build_cluster(**build_pool(POOL_4, POOL_6)), build_cluster(**build_pool(POOL_4)))
    status = {"loadBalancer": {"ingress": [{"ip": address} for address in FIXED]}}
    (impact,) = check.find({"services": [{"metadata": {"namespace": "shop", "name": "web"}, "status": status}]})
    assert all(address in impact.message for address in FIXED)


@pytest.mark.parametrize(
    ("fields", "policy", "fixed"),
    [
        (build_pool(POOL_4), "SingleStack", None),
        (build_pool(POOL_6), "PreferDualStack", None),
        (build_pool(POOL_4, POOL_6), "PreferDualStack", None),
        (build_pool(POOL_4, POOL_6, address=FIXED[0]), "SingleStack", FIXED[0]),
        (build_pool(POOL_4, POOL_6, address=FIXED), "PreferDualStack", ",".join(FIXED)),
        ({**build_pool(POOL_4), "network": {}}, None, None),
    ],
)
def test_ingress_families_follow_its_addresses(fields, policy, fixed):
    service = build_objects(**fields)["service/fairlead-ingress/traefik"]
    assert service["spec"].get("ipFamilyPolicy") == policy
    assert service["metadata"]["annotations"].get("metallb.io/loadBalancerIPs") == fixed
    assert any(list_notes(build_spec(**fields))) == (fixed == FIXED[0])


def test_speakers_ignore_interfaces_of_a_custom_cni():
    objects = build_objects(**{**build_pool(POOL_4), "network": CUSTOM})
    (patterns,) = json.loads(objects["configmap/fairlead-load-balancer/cards"]["data"]["excludel2.yaml"]).values()
    names = ("eth0", "cilium_host", "lxc12", "cali12", "vxlan-v6.calico", "kube-bridge", "bond0.10")
    assert [name for name in names if not re.search("|".join(patterns), name)] == ["eth0", "bond0.10"]


@cache
def build_tenant_policies():
    tenants = {"plain": {}, "wide": {"reach": ["::/0", "2001:db8:1::11", "2001:db8:244::/64"], "loadBalancers": 1}}
    objects = build_objects(network=build_network(), tenants=tenants)
    return {
        name: objects[f"networkpolicy/{name}/tenant"]["spec"]
        | objects[f"networkpolicy/{name}/fairlead-tenant-egress"]["spec"]
        for name in tenants
    }


def list_allowed_tenants(direction, key, address):
    def covers(*cidrs):
        return any(ip_address(address) in ip_network(cidr) for cidr in cidrs)

    return {
        name
        for name, policy in build_tenant_policies().items()
        for peer in policy[direction][0][key]
        if (block := peer.get("ipBlock")) and covers(block["cidr"]) and not covers(*block.get("except", ()))
    }


@pytest.mark.parametrize(
    ("addresses", "allowed"),
    [
        (["2001:db8:9::1", "198.51.100.1"], {"plain", "wide"}),
        (["2001:db8:1::99", "2001:db8:2:ff::1", "fd12::1", "2002:a00:1::1", "2001::1", "64:ff9b::a00:1"], {"wide"}),
        (["2001:db8:1::11", "2001:db8:2::11", "2001:db8:244::5", "fd00:96::1", "fe80::1", "ff02::1"], set()),
    ],
)
def test_tenant_reach_opens_private_networks_but_never_the_cluster(addresses, allowed):
    for address in addresses:
        assert list_allowed_tenants("egress", "to", address) == allowed, address


def test_load_balancer_clients_exclude_pods():
    for address in ("fd12::1", "10.0.0.1"):
        assert list_allowed_tenants("ingress", "from", address) == {"wide"}
    for address in ("2001:db8:244::5", "10.244.0.5", "fe80::1"):
        assert not list_allowed_tenants("ingress", "from", address)


def test_ipv4_cluster_ignores_ipv6_addresses_of_nodes():
    objects = build_objects(tenants={"shop": {"loadBalancers": 1}})
    assert "::" not in json.dumps([item for name, item in objects.items() if name.startswith("networkpolicy/shop/")])
