"""The limits that protect a tenant's neighbors: their defaults, their inheritance, and the plan's warnings."""

import json
from collections import defaultdict
from dataclasses import replace

import pytest

from fairlead_controller.api.actions.export_cluster import _render_spec_files
from fairlead_controller.model.backups.volume_coverage import NoBackupReason, UnsupportedVolume
from fairlead_controller.model.backups.volumes import Volume, VolumeInventory
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.impact import ImpactKind
from fairlead_controller.plan.impact import tenant_capacity
from fairlead_controller.plan.impact.network import list_tenant_site_notes
from fairlead_controller.plan.impact.protections import keep_unlimited_tenants
from fairlead_controller.plan.impact.tenants import plan_checks
from fairlead_controller.plan.status.volume_usage import list_size_limits
from fairlead_controller.spec.inherited_protections import list_inherited_settings
from fairlead_controller.spec.parse import parse_spec
from fairlead_testing.planner.ingresses import build_ingress
from fairlead_testing.planner.world import ONE_SERVER, World, build_cluster, build_node, build_spec
from fairlead_wire.errors import Invalid
from fairlead_wire.protocol.cni import CONFLIST
from fairlead_wire.protocol.facts import Capability

RELEASED = replace(build_cluster(tenants={"shop": {}}), edition=Edition.RECORDED_VERSIONS)
STAGING = {"namespaces": {"staging": {}}}


def apply(newest, **tenants):
    cluster = build_cluster(newest.revision + 1, tenants=tenants)
    spec, notes = keep_unlimited_tenants(cluster.spec, newest)
    return replace(cluster, spec=spec), notes


def run(cluster, **facts):
    world = World((build_node(**facts),), cluster)
    world.run()
    return world


def list_scratch_quotas(cluster):
    objects = run(cluster).assignments["id-lab-1"].objects
    quotas = (json.loads(spec.manifest) for spec in objects if spec.name.startswith("resourcequota/"))
    return {quota["metadata"]["namespace"]: quota["spec"]["hard"].get("limits.ephemeral-storage") for quota in quotas}


def find_impacts(old, new, **objects):
    live = defaultdict(list, objects)
    checks = plan_checks(old, new)
    return [impact for check in checks for impact in check.find({name: live[name] for name in check.resources})]


def build_pod(namespace, **spec):
    return {"metadata": {"namespace": namespace, "name": "web"}, "spec": {"containers": [{"name": "main"}], **spec}}


@pytest.mark.parametrize(
    ("tenant", "expected"),
    [
        ({}, {"shop": "40Gi"}),
        (STAGING, {"shop": "20Gi", "shop-staging": "20Gi"}),
        (
            {"scratch": "10Gi", "namespaces": {"staging": {"scratch": "2Gi"}}},
            {"shop": "8192Mi", "shop-staging": "2048Mi"},
        ),
        ({"scratch": "unlimited", **STAGING}, {"shop": None, "shop-staging": None}),
    ],
)
def test_scratch_quota_is_divided_among_the_namespaces(tenant, expected):
    assert list_scratch_quotas(build_cluster(tenants={"shop": tenant})) == expected


def test_only_new_tenants_get_the_default_limits():
    assert list_scratch_quotas(RELEASED) == {"shop": None}
    upgraded, notes = apply(RELEASED, shop={}, blog={})
    assert list_scratch_quotas(upgraded) == {"shop": None, "blog": "40Gi"}
    assert [("shop" in note, "blog" in note) for note in notes] == [(True, False)] * 4
    assert apply(upgraded, shop={}, blog={})[0].spec == upgraded.spec
    settings = {"scratch": "5Gi", "maxObjectSize": "unlimited", "priorityClasses": [], "volumeSizes": "enforced"}
    limited, notes = apply(upgraded, shop=settings)
    assert (list_scratch_quotas(limited), notes) == ({"shop": "5Gi"}, [])
    assert list_scratch_quotas(apply(limited, shop={})[0]) == {"shop": "40Gi"}


def build_volume(namespace, capacity="1Ki"):
    return Volume(f"{namespace}/data", "pvc-1", "lab-1", f"/volumes/pvc-1_{namespace}_data", capacity)


def list_limits(cluster, *volumes):
    """Return the size limits by the namespace in each directory's name."""
    limits = list_size_limits(cluster, VolumeInventory(volumes))
    assert limits.keys() <= {"lab-1"}
    return {name.split("_")[1]: size for name, size in limits.get("lab-1", {}).items()}


def test_only_the_local_volumes_of_new_tenants_get_a_size_limit():
    volumes = [build_volume(name) for name in ("shop", "blog", "blog-staging")]
    volumes.append(replace(build_volume("blog", "5Ki"), node=""))
    assert list_limits(RELEASED, volumes[0]) == {"shop": 0}
    upgraded, _ = apply(RELEASED, shop={}, blog=STAGING)
    assert list_limits(upgraded, *volumes) == {"shop": 0, "blog": 1024, "blog-staging": 1024}


def test_volumes_of_a_deleted_or_unknown_tenant_keep_their_limits():
    assert not list_limits(build_cluster(), build_volume("shop"))


def test_volume_that_an_admin_has_bound_outside_its_tenant_loses_its_limit():
    volume = replace(build_volume("shop"), claim="default/data")
    assert list_limits(build_cluster(tenants={"shop": {}}), volume) == {"shop": 0}


@pytest.mark.parametrize("capacity", ["500m", "1e-3"])
def test_request_below_one_byte_is_not_unlimited(capacity):
    assert list_limits(build_cluster(tenants={"shop": {}}), build_volume("shop", capacity)) == {"shop": 1}


def test_generic_ephemeral_volume_gets_a_size_limit():
    ephemeral = UnsupportedVolume("shop/web-cache", "pvc-1", NoBackupReason.EPHEMERAL, "lab-1", "1Ki")
    lost = UnsupportedVolume("shop/data", "pvc-2", NoBackupReason.LOST, "lab-1", "5Ki")
    limits = list_size_limits(build_cluster(tenants={"shop": {}}), VolumeInventory(unsupported=(ephemeral, lost)))
    assert limits == {"lab-1": {"pvc-1_shop_web-cache": 1024}}


def test_plan_warns_once_when_existing_volumes_get_a_size_limit():
    spec = {"volumeName": "pvc-1", "storageClassName": "local-path", "resources": {"requests": {"storage": "1Gi"}}}
    claims = [{"metadata": {"namespace": "shop", "name": "data"}, "spec": spec}]
    unlimited, _ = apply(RELEASED, shop={})
    limited, _ = apply(unlimited, shop={"volumeSizes": "enforced"})
    assert not find_impacts(RELEASED, unlimited, persistentvolumeclaims=claims)
    [impact] = find_impacts(unlimited, limited, persistentvolumeclaims=claims)
    assert (impact.kind, impact.subject) == (ImpactKind.QUOTA_EXCEEDED, "namespace/shop")
    assert not find_impacts(limited, apply(limited, shop={})[0], persistentvolumeclaims=claims)


def test_export_has_the_inherited_settings():
    written = f"{ONE_SERVER.partition('  dns')[0]}  tenants: {{shop: {{}}}}\n"
    upgraded = replace(build_cluster(), spec=keep_unlimited_tenants(build_spec(written), RELEASED)[0], files={})
    exported = _render_spec_files(upgraded, written)["cluster.yaml"].decode()
    assert parse_spec(exported, {}, "cluster.yaml") == upgraded.spec
    assert 'spec.tenants.shop.scratch: "unlimited"' in list_inherited_settings(upgraded, written)


@pytest.mark.parametrize(("allowed", "expected"), [([], [ImpactKind.WORKLOAD_REJECTED]), (["urgent"], []), (None, [])])
def test_upgrade_names_workloads_with_an_unlisted_priority_class(allowed, expected):
    upgraded, _ = apply(RELEASED, shop={} if allowed is None else {"priorityClasses": allowed})
    pods = [build_pod("shop", priorityClassName="urgent")]
    assert [impact.kind for impact in find_impacts(RELEASED, upgraded, pods=pods)] == expected
    assert not find_impacts(upgraded, RELEASED, pods=pods)


def test_plan_warns_once_when_running_pods_get_a_scratch_limit():
    unlimited, _ = apply(RELEASED, shop={})
    limited, _ = apply(unlimited, shop={"scratch": "5Gi"})
    pods = [build_pod("shop")]
    assert [impact.kind for impact in find_impacts(unlimited, limited, pods=pods)] == [ImpactKind.PODS_EVICTED]
    assert not find_impacts(limited, apply(limited, shop={"scratch": "6Gi"})[0], pods=pods)
    assert ImpactKind.QUOTA_EXCEEDED in [impact.kind for impact in find_impacts(unlimited, limited, pods=pods * 6)]


def test_warnings_for_an_additional_namespace_name_its_tenant():
    old, new = (build_cluster(tenants={"shop": {"namespaces": {"staging": {"pods": pods}}}}) for pods in (1, 0))
    rejected, exceeded = find_impacts(old, new, pods=[build_pod("shop-staging", hostPID=True)])
    assert "tenant shop " in rejected.message
    assert "spec.tenants.shop.namespaces.staging," in exceeded.message


@pytest.mark.parametrize(
    ("name", "host", "count"),
    [
        ("web/site", "www.shop.test", 1),
        ("web/site", "*.test", 1),
        ("web/site", "workshop.test", 0),
        ("shop-staging/site", "shop.test", 0),
    ],
)
def test_plan_warns_if_another_namespace_serves_a_new_domain(name, host, count):
    old, new = (build_cluster(tenants={"shop": {"domains": domains, **STAGING}}) for domains in ([], ["shop.test"]))
    ingresses = [build_ingress(name, "web", host=host)]
    assert len(find_impacts(old, new, ingresses=ingresses)) == count
    assert not find_impacts(new, new, ingresses=ingresses)


@pytest.mark.parametrize(
    ("before", "after", "count"),
    [
        ({}, {"cpu": 4, "memory": "8Gi"}, 0),
        ({}, {"cpu": 400, "memory": "900Gi"}, 2),
        ({"cpu": 5}, {"cpu": 6}, 1),
        ({"cpu": 5}, {"cpu": 5, "pods": 30}, 0),
        ({"cpu": 6}, {"cpu": 5}, 0),
    ],
)
def test_plan_warns_only_if_it_causes_or_worsens_a_shortage(before, after, count):
    old, new = (build_cluster(number, tenants={"shop": item}) for number, item in enumerate((before, after), 1))
    state = replace(run(old, cpus=4, memory_bytes=8 * 2**30).snapshot(), cluster=new)
    assert len([*tenant_capacity.list_impacts(old, state)]) == count


def test_unknown_capacity_is_not_a_shortage():
    assert not [*tenant_capacity.list_impacts(None, run(build_cluster(tenants={"shop": {}})).snapshot())]


@pytest.mark.parametrize("runtime", ["docker", "containerd"])
def test_bandwidth_adds_the_cni_plugin_and_replaces_no_component(runtime):
    def list_plugins(assignment):
        [config] = (json.loads(file.content) for file in assignment.files if file.path == CONFLIST)
        return [plugin["type"] for plugin in config["plugins"]]

    world = run(build_cluster(runtime=runtime, tenants={"shop": {}}), capabilities=tuple(Capability))
    before = world.assignments["id-lab-1"]
    world.cluster = build_cluster(2, runtime=runtime, tenants={"shop": {"bandwidth": "100M"}})
    world.run()
    after = world.assignments["id-lab-1"]
    assert (list_plugins(before), list_plugins(after)) == (["ptp", "portmap"], ["ptp", "portmap", "bandwidth"])
    assert after.tasks == before.tasks


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("tenants: {shop: {userNamespaces: true}}", "containerd"),
        ("tenants: {shop: {scratch: 500Mi}}", "default limit"),
        ("tenants: {shop: {scratch: 10}}", "40Gi"),
        ("tenants: {shop: {namespaces: {a: {scratch: 2Gi}}}}", "must be a size"),
        ("tenants: {shop: {scratch: 2Gi, namespaces: {a: {scratch: 3Gi}}}}", "together"),
        ("tenants: {shop: {maxObjectSize: 2Mi}}", "999Ki"),
        ("tenants: {shop: {bandwidth: 100Mbit}}", "bits per second"),
        ("tenants: {shop: {priorityClasses: ['a,b']}}", "[batch]"),
        ("tenants: {shop: {images: 5}}", "5Gi"),
        ("tenants: {shop: {namespaces: [staging]}}", "{staging:"),
        ("tenantOperators: [cnpg-system]", "by namespace"),
        ("tenantOperators: {cnpg: {resources: [clusters]}}", "PLURAL.GROUP"),
    ],
)
def test_invalid_setting_is_rejected_with_advice(line, expected):
    with pytest.raises(Invalid) as error:
        build_spec(f"{ONE_SERVER}  {line}\n")
    [problem] = error.value.problems
    assert expected in problem.what


def test_network_policies_are_counted_only_once_members_can_create_them():
    for cluster, is_counted in ((RELEASED, False), (build_cluster(tenants={"shop": {}}), True)):
        hard = find_object(run(cluster), "resourcequota/shop/tenant")["spec"]["hard"]
        assert ("count/networkpolicies.networking.k8s.io" in hard) == is_counted


def find_object(world, name):
    return next(json.loads(spec.manifest) for spec in world.assignments["id-lab-1"].objects if spec.name == name)


def build_binding(namespace, name, role="edit"):
    return {
        "metadata": {"namespace": namespace, "name": name},
        "roleRef": {"kind": "ClusterRole", "name": role},
        "subjects": [{"kind": "ServiceAccount", "name": "deployer"}],
    }


@pytest.mark.parametrize("tenants", [{}, {"shop": {}}, {"shop": {}, "shop-staging": {}}])
def test_plan_names_the_service_accounts_of_a_namespace_that_members_lose(tenants):
    old = build_cluster(tenants={"shop": STAGING})
    impacts = find_impacts(old, build_cluster(tenants=tenants), rolebindings=[build_binding("shop-staging", "ci")])
    assert [impact.kind for impact in impacts] == [ImpactKind.ACCESS_REMAINS]


@pytest.mark.parametrize(("before", "count"), [({}, 1), ({"shop-staging": {}}, 1), ({"shop": STAGING}, 0)])
def test_plan_warns_if_a_tenant_gains_an_existing_namespace(before, count):
    new = build_cluster(tenants={"shop": STAGING})
    impacts = find_impacts(build_cluster(tenants=before), new, namespaces=[{"metadata": {"name": "shop-staging"}}])
    assert [impact.kind for impact in impacts] == [ImpactKind.PROTECTION_REMOVED] * count


@pytest.mark.parametrize(("role", "count"), [("edit", 1), ("fairlead:tenant-reader", 0)])
def test_upgrade_names_a_binding_that_has_the_name_of_the_readers_binding(role, count):
    bindings = [build_binding("shop", "fairlead-tenant-readers", role)]
    impacts = find_impacts(RELEASED, apply(RELEASED, shop={})[0], rolebindings=bindings)
    assert [impact.kind for impact in impacts] == [ImpactKind.OBJECT_REJECTED] * count


NODE_CIDR = f"{build_node().address}/32"


@pytest.mark.parametrize(
    ("settings", "is_open"),
    [
        ({"allowLists": {"office": ["198.51.100.7/32"]}}, True),
        ({"allowLists": {"office": [NODE_CIDR]}}, False),
        ({"trustedProxies": [NODE_CIDR]}, False),
        ({"proxyProtocol": [NODE_CIDR]}, False),
    ],
)
def test_tenants_reach_the_ingress_ports_only_if_traefik_trusts_no_node(settings, is_open):
    cluster = build_cluster(tenants={"shop": {}}, addons={"ingress": {"hostPorts": True, **settings}})
    world = run(cluster)
    rules = find_object(world, "networkpolicy/shop/fairlead-tenant-egress")["spec"]["egress"]
    assert (
        any({"port": 443, "protocol": "TCP"} in rule.get("ports", ()) for rule in rules if "ipBlock" in rule["to"][0])
        == is_open
    )
    notes = [[*list_tenant_site_notes(old, cluster, world.snapshot().fleet)] for old in (RELEASED, cluster)]
    assert [*map(bool, notes)] == [not is_open, False]
