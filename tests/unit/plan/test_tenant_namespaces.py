"""The division of a tenant's quota among its namespaces, and the operators that serve tenants."""

import json
from dataclasses import replace

import pytest

from fairlead_controller.model.edition import LATEST_EDITION, Edition
from fairlead_controller.plan.desired.addons.tenants import DEFINITION
from fairlead_testing.planner.world import World, build_cluster, build_node

SHOP = {"cpu": 3, "memory": "6Gi", "pods": 10, "loadBalancers": 1, "namespaces": {"staging": {"cpu": "500m"}}}


def build_objects(edition=LATEST_EDITION, **spec):
    world = World((build_node(),), replace(build_cluster(**spec), edition=edition))
    world.run()
    return {item.name: json.loads(item.manifest) for item in world.assignments["id-lab-1"].objects if item.manifest}


def test_namespaces_share_one_quota():
    objects = build_objects(tenants={"shop": SHOP})
    keys = ("requests.cpu", "limits.memory", "pods", "services.loadbalancers")
    quotas = [objects[f"resourcequota/{name}/tenant"]["spec"]["hard"] for name in ("shop", "shop-staging")]
    assert [[quota[key] for key in keys] for quota in quotas] == [
        ["2500m", "3072Mi", "5", "1"],
        ["500m", "3072Mi", "5", "0"],
    ]
    assert objects["namespace/shop-staging"]["metadata"]["labels"]["fairlead.dev/tenant"] == "shop"


@pytest.mark.parametrize(
    ("spec", "where"),
    [
        ({"tenants": {"shop": {"namespaces": {"a": {"cpu": 3}}}}}, "spec.tenants.shop.namespaces"),
        ({"tenants": {"shop": SHOP, "shop-staging": {}}}, "spec.tenants.shop.namespaces.staging"),
        ({"tenants": {"kube": {"namespaces": {"system": {}}}}}, "spec.tenants.kube.namespaces.system"),
        ({"tenants": {"shop": {"namespaces": {"a" * 60: {}}}}}, f"spec.tenants.shop.namespaces.{'a' * 60}"),
        ({"tenants": {"shop": SHOP}, "tenantOperators": {"shop-staging": {}}}, "spec.tenantOperators.shop-staging"),
        *(
            ({"tenantOperators": {"a": {"resources": [name]}}}, "spec.tenantOperators.a.resources.0")
            for name in ("*.discovery.k8s.io", "gateways.gateway.networking.k8s.io", "*.metallb.io")
        ),
    ],
)
def test_unsafe_spec_is_rejected(spec, where):
    config = build_cluster(**spec).spec.spec
    assert [problem.where for rule in DEFINITION.rules for problem in rule(config)] == [where]


@pytest.mark.parametrize(("edition", "ports"), [(LATEST_EDITION, {80, 443}), (Edition.RECORDED_VERSIONS, set())])
def test_tenant_reaches_only_the_ingress_ports_of_the_nodes(edition, ports):
    objects = build_objects(edition, tenants={"shop": {}}, addons={"ingress": {"hostPorts": True}})
    node = {"ipBlock": {"cidr": f"{build_node().address}/32"}}
    policies = (item["spec"] for name, item in objects.items() if name.startswith("networkpolicy/shop/"))
    rules = [rule for policy in policies for rule in policy["egress"] if node in rule["to"]]
    assert {port["port"] for rule in rules for port in rule["ports"]} == {6443, *ports}


def test_operator_can_connect_to_tenants_but_not_the_reverse():
    objects = build_objects(tenants={"shop": {}}, tenantOperators={"monitoring": {}})
    policy = objects["networkpolicy/shop/tenant"]["spec"] | objects["networkpolicy/shop/fairlead-tenant-egress"]["spec"]
    assert ("monitoring" in json.dumps(policy["ingress"]), "monitoring" in json.dumps(policy["egress"])) == (
        True,
        False,
    )
