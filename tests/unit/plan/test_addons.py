"""Add-ons and tenants in the planner: defaults, prerequisites and removal."""

import json
from dataclasses import replace
from ipaddress import ip_address, ip_network

import pytest

from fairlead_agent.policy import NodePolicy
from fairlead_controller.model.cluster_state import NodeImages
from fairlead_controller.model.edition import Edition
from fairlead_controller.plan.desired.components.kubelet import CONFIG_PATH
from fairlead_controller.plan.placement.nodes import place_nodes
from fairlead_controller.plan.rollout import prefetch, required_images
from fairlead_controller.plan.rollout.addon_health import compute_addon_statuses
from fairlead_testing.planner.concerns import list_concerns
from fairlead_testing.planner.terms import assert_mentions
from fairlead_testing.planner.world import ONE_SERVER, World, build_cluster, build_node, build_spec
from fairlead_wire.errors import Invalid
from fairlead_wire.protocol.assignment import Subject
from fairlead_wire.protocol.conditions import DISK_PRESSURE, observe_condition
from fairlead_wire.protocol.task import TaskState

ALL_ADDONS = {"loadBalancer": {"addresses": ["172.30.0.200/30"]}, "ingress": True, "sharedStorage": True}
METRICS = (Subject.OBJECT, "deployment/fairlead-metrics/metrics-server")
CONTROL_PLANE_ID, WORKER_ID = "id-lab-1", "id-lab-2"


def create_world(*nodes, new=True, **spec_fields):
    world = World(
        nodes or (build_node(1), build_node(2)), replace(build_cluster(workers={}, **spec_fields), born_with_addons=new)
    )
    world.run()
    return world


def change_spec(world, **spec_fields):
    world.cluster = replace(world.cluster, spec=build_spec(workers={}, **spec_fields))
    world.done.clear()


def get_objects(world):
    return {spec.name: json.loads(spec.manifest) for spec in world.assignments[CONTROL_PLANE_ID].objects}


def list_planned_removals(world):
    return {line.removeprefix("- remove ") for move in world.plan() for line in move.details}


@pytest.mark.parametrize(
    ("new", "declared", "has"),
    [
        (True, {}, "localStorage metricsServer networkPolicies"),
        (True, {"addons": {"metricsServer": False}}, "localStorage networkPolicies"),
        (False, {}, ""),
        (False, {"addons": {"metricsServer": {}}}, "metricsServer"),
        (False, {"tenants": {"shop": {}}}, "networkPolicies tenants"),
    ],
)
def test_enabled_addons_depend_on_spec_and_cluster_age(new, declared, has):
    statuses = compute_addon_statuses(create_world(new=new, **declared).snapshot())
    assert {name: status.state for name, status in statuses.items()} == dict.fromkeys(has.split(), TaskState.HEALTHY)


def test_enabling_all_addons_replaces_no_container():
    world = create_world(new=False)
    change_spec(world, addons=ALL_ADDONS, tenants={"shop": {}})
    world.run()
    assert {action.split(" on ")[0] for action in world.actions()} == {"configure", "place network-policies"}


def test_addon_images_are_required_and_allowed_on_workers():
    world = create_world(addons=ALL_ADDONS)
    pods = [
        manifest["spec"]["template"]["spec"]
        for manifest in get_objects(world).values()
        if "template" in manifest.get("spec", {})
    ]
    required = required_images.list_required_images(world.assignments[WORKER_ID])
    assert len(pods) == 8
    assert all(any(name.endswith(pod["containers"][0]["image"]) for name in required) for pod in pods)
    assert {
        *map(NodePolicy().find_image_refusal, required),
        *map(NodePolicy().find_task_refusal, world.assignments[WORKER_ID].tasks),
    } == {""}


def test_addon_deployments_have_preferred_anti_affinity():
    deployments = [
        deployment
        for deployment in get_objects(create_world(addons=ALL_ADDONS)).values()
        if deployment.get("kind") == "Deployment"
    ]
    names = [
        (deployment["metadata"]["namespace"], *deployment["spec"]["selector"]["matchLabels"].values())
        for deployment in deployments
    ]
    for name, deployment in zip(names, deployments, strict=True):
        [(affinity_kind, preferences)] = deployment["spec"]["template"]["spec"]["affinity"]["podAntiAffinity"].items()
        terms = [(preference["podAffinityTerm"], preference["weight"]) for preference in preferences]
        weights = {(*term["namespaces"], *term["labelSelector"]["matchLabels"].values()): n for term, n in terms}
        assert affinity_kind.startswith("preferred")
        assert weights.keys() == set(names)
        assert weights.pop(name) > sum(weights.values())


@pytest.mark.parametrize(("edition", "path"), [(Edition.ETCD_MEMBERSHIP, "/ready"), (Edition.VERSION_0_6, "/health")])
def test_provisioner_needs_a_fast_api_server_only_at_its_start(edition, path):
    world = World((build_node(1),), replace(build_cluster(addons=ALL_ADDONS), born_with_addons=True, edition=edition))
    world.run()
    deployments = [item for name, item in get_objects(world).items() if name.startswith("deployment/")]
    pods = [item["spec"]["template"]["spec"] for item in deployments if "spec" in item]
    provisioners = [pod["containers"][0] for pod in pods if "local-path-provisioner" in pod["containers"][0]["image"]]
    paths = [[item[probe]["httpGet"]["path"] for probe in ("startupProbe", "readinessProbe")] for item in provisioners]
    assert paths == [["/ready", path]] * 2


@pytest.mark.parametrize("edition", Edition)
def test_memory_tuning_applies_only_from_its_edition(edition):
    world = World((build_node(1),), replace(build_cluster(addons=ALL_ADDONS), born_with_addons=True, edition=edition))
    world.run()
    text = json.dumps(get_objects(world))
    assert {"GOGC" in text, "podAntiAffinity" in text} == {edition >= Edition.LIGHT_ADDONS}


def test_an_addon_waits_until_every_node_has_its_images():
    world = create_world(new=False)
    change_spec(world, addons={"metricsServer": True})
    pulled = NodeImages(frozenset(prefetch.list_images_to_prefetch(world.snapshot())[CONTROL_PLANE_ID]))
    world.images = {CONTROL_PLANE_ID: pulled}
    assert world.plan()
    for move in world.plan():
        assert_mentions(move.waits_for, "lab-2 ... pull ... metrics-server")
    world.images = {CONTROL_PLANE_ID: pulled, WORKER_ID: pulled}
    world.run()
    assert METRICS[1] in get_objects(world)


def test_unavailable_image_fails_change_without_blocking_other_objects():
    world = create_world(new=False)
    change_spec(world, addons={"metricsServer": True, "networkPolicies": True})
    [image] = prefetch.list_images_to_prefetch(world.snapshot())[CONTROL_PLANE_ID]
    world.images = dict.fromkeys((CONTROL_PLANE_ID, WORKER_ID), NodeImages(failed=image, error="no registry answers"))
    assert "no registry answers" in next(prefetch.describe_prefetch_failures(world.snapshot()))
    world.run()
    assert "clusterrolebinding/fairlead:network-policies" in get_objects(world)


@pytest.mark.parametrize("state", [TaskState.STARTING, TaskState.UNHEALTHY, TaskState.FAILED])
def test_unhealthy_addon_is_concern_and_blocks_completion(state):
    world = create_world()
    world.record_observation(
        CONTROL_PLANE_ID, replace(world.observed[CONTROL_PLANE_ID][METRICS], state=state, message="no image")
    )
    [concern] = list_concerns(world.snapshot(), None)
    assert_mentions(concern.reason, f"metricsServer ... {state.word} ... no image")
    assert "`kubectl -n fairlead-metrics describe pods`" in concern.cure
    assert not world.progress().done
    assert world.progress().failure == ("metricsServer failed: no image" if state is TaskState.FAILED else "")


def test_addons_are_pending_while_control_plane_is_unreachable():
    world = create_world()
    world.away.add("lab-1")
    assert {status.state for status in compute_addon_statuses(world.snapshot()).values()} == {TaskState.PENDING}


def test_downgraded_agent_removes_no_addons_and_is_reported():
    world = create_world()
    world.nodes = (build_node(1, keeps_addons=False), build_node(2))
    assert list_planned_removals(world) == set()
    world.run()
    [message] = {status.message for status in compute_addon_statuses(world.snapshot()).values()}
    assert_mentions(message, "upgrade ... lab-1")
    change_spec(world, tenants={"shop": {}})
    assert_mentions(place_nodes(world.cluster, world.snapshot().fleet).problems[0], "lab-1 ... too old ... tenants")


def test_removed_tenant_loses_only_its_role_bindings():
    world = create_world(tenants={"shop": {"admins": ["alice"]}})
    change_spec(world)
    assert list_planned_removals(world) == {
        "rolebinding/shop/tenant-admins",
        "rolebinding/shop/fairlead-tenant-readers",
        "clusterrolebinding/fairlead:tenant-classes",
    }
    world.perform(world.ready())
    assert not world.progress().done, "not before they are gone"


@pytest.mark.parametrize(
    ("reach", "address", "is_open"),
    [
        ([], "198.51.100.1", True),
        ([], "203.0.113.7", False),
        ([], "169.254.169.254", False),
        ([], "10.1.2.3", False),
        (["10.0.0.0/8"], "10.1.2.3", True),
        (["10.0.0.0/8"], "10.244.1.5", False),
        (["172.30.0.0/24"], "172.30.0.11", False),
        (["172.30.0.11/32"], "172.30.0.11", False),
    ],
)
def test_tenant_egress_follows_reach_setting(reach, address, is_open):
    world = create_world(
        build_node(1), build_node(2, addresses=("172.30.0.12", "203.0.113.7")), tenants={"shop": {"reach": reach}}
    )
    peers = get_objects(world)["networkpolicy/shop/fairlead-tenant-egress"]["spec"]["egress"][0]["to"]
    blocks = [peer["ipBlock"] for peer in peers if "ipBlock" in peer]

    def contains_address(cidr):
        return ip_address(address) in ip_network(cidr)

    assert (
        any(
            contains_address(block["cidr"]) and not any(map(contains_address, block.get("except", ())))
            for block in blocks
        )
        is is_open
    )


def test_runtime_class_selects_nodes_that_have_runtime():
    manifests = get_objects(create_world(build_node(1), build_node(2, runtimes=("runsc", "io.containerd.kata.v2"))))
    [runtime_class] = (manifest for manifest in manifests.values() if manifest.get("kind") == "RuntimeClass")
    [(label, value)] = runtime_class["scheduling"]["nodeSelector"].items()
    assert [manifests[f"patch/node/lab-{n}"]["metadata"]["labels"][label] for n in (1, 2)] == [None, value]


@pytest.mark.parametrize(
    ("edition", "gib", "cpus", "on_control_plane", "on_worker"),
    [
        (Edition.LEAK_GUARD, 1.9, 2, "400m 960Mi", "100m 448Mi"),
        (Edition.LEAK_GUARD, 15.6, 8, "700m 2304Mi", "160m 896Mi"),
        (Edition.LEAK_GUARD, 512, 96, "2000m 8192Mi", "500m 4096Mi"),
        (Edition.APPLICATION_UPTIME, 1.45, 2, "400m 960Mi", "100m 768Mi"),
        (Edition.APPLICATION_UPTIME, 1700 / 1024, 2, "400m 1280Mi", "100m 768Mi"),
        (Edition.APPLICATION_UPTIME, 3.8, 2, "400m 1664Mi", "100m 832Mi"),
        (Edition.APPLICATION_UPTIME, 512, 96, "2000m 8704Mi", "500m 4416Mi"),
    ],
)
def test_reserved_resources_depend_on_node_size_and_role(edition, gib, cpus, on_control_plane, on_worker):
    nodes = tuple(build_node(n, memory_bytes=int(gib * 2**30), cpus=cpus) for n in (1, 2))
    world = World(nodes, replace(build_cluster(workers={}), born_with_addons=True, edition=edition))
    world.run()
    files = [
        file for id in (CONTROL_PLANE_ID, WORKER_ID) for file in world.assignments[id].files if file.path == CONFIG_PATH
    ]
    amounts = ["{cpu} {memory}".format(**json.loads(file.content)["kubeReserved"]) for file in files]
    assert amounts == [on_control_plane, on_worker]


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("addons: {metricServer: true}", "metricsServer?"),
        ("addons: {metricsServer: please}", "true, false"),
        ("addons: {ingress: true}", "spec.addons.loadBalancer.addresses"),
        ("addons: {loadBalancer: true}", "required"),
        ("addons: {loadBalancer: {addresses: [192.0.2.9-20]}}", "FIRST-LAST"),
        ("addons: {loadBalancer: {addresses: [192.0.2.9-192.0.2.1]}}", "FIRST-LAST"),
        ("addons: {loadBalancer: {addresses: [10.96.0.0/28]}}", "overlaps spec.network.services"),
        ("addons: {loadBalancer: {addresses: [192.0.2.0/28, 192.0.2.3]}}", "overlaps 192.0.2.0/28"),
        ("addons: {localStorage: {path: /var/lib/kubelet/mine}}", "system directory"),
        ("addons: {localStorage: {path: /srv/../etc}}", "absolute"),
        ("tenants: {Shop: {}}", "lowercase"),
        ("tenants: {kube-system: {}}", "reserved"),
        ("tenants: {shop: {memory: 16}}", "unit"),
        ("tenants: {shop: {memory: 16GB}}", "16Gi"),
        ("tenants: {shop: {admins: alice}}", "[alice]"),
        ("tenants: {shop: {cpus: 1}}", "cpu?"),
        ("tenants: {a: {domains: [x.org]}, b: {domains: [b.x.org]}}", "tenant a"),
        ("tenants: {shop: {}}\n  addons: {networkPolicies: false}", "isolation"),
        ("manifests: [nowhere/]", "nowhere"),
    ],
)
def test_invalid_addon_or_tenant_setting_is_rejected(line, expected):
    with pytest.raises(Invalid) as caught:
        build_spec(f"{ONE_SERVER}  {line}\n")
    [problem] = caught.value.problems
    assert expected in problem.what


def test_failure_of_an_addon_names_what_keeps_pods_from_starting():
    world = create_world()
    status = world.observed[CONTROL_PLANE_ID][METRICS]
    world.record_observation(CONTROL_PLANE_ID, replace(status, state=TaskState.FAILED))
    world.record_observation(WORKER_ID, observe_condition(DISK_PRESSURE, "the disk is full"))
    assert_mentions(world.progress().failure, "metricsServer ... DiskPressure")


def test_progress_of_an_addon_names_the_node_condition_that_blocks_its_pods():
    world = create_world()
    status = world.observed[CONTROL_PLANE_ID][METRICS]
    world.record_observation(CONTROL_PLANE_ID, replace(status, state=TaskState.STARTING, message="untolerated taint"))
    world.record_observation(WORKER_ID, observe_condition(DISK_PRESSURE, "the disk is full"))
    [step] = [step for step in world.progress().steps if "DiskPressure" in step.message]
    assert step.component == "metricsServer"
    assert_mentions(step.message, "taint ... DiskPressure ... spec.components.kubelet.config.evictionHard")
