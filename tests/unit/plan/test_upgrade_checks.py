"""The checks that decide whether a minor upgrade may start."""

import json
from dataclasses import replace

import pytest

from fairlead_controller.model.node import NodeRole
from fairlead_controller.plan import catalog
from fairlead_controller.plan.validation.component_options import OptionSchema
from fairlead_controller.plan.validation.upgrade import names, readiness, removed_apis, versions
from fairlead_controller.plan.validation.upgrade.options import check_removed_options
from fairlead_controller.plan.validation.upgrade.removed_apis import RequestedApi
from fairlead_testing.planner.rolling_world import NEW_VERSION, OLD_VERSION, build_rolling_world
from fairlead_testing.planner.world import build_cluster, build_spec
from fairlead_wire.protocol.assignment import Subject
from fairlead_wire.protocol.task import TaskState


@pytest.fixture(scope="module")
def state():
    return build_rolling_world().snapshot()


def with_version(cluster, version):
    config = cluster.spec.spec.model_copy(update={"kubernetes": version})
    return replace(cluster, spec=cluster.spec.model_copy(update={"spec": config}))


def with_task_state(state, node, component, task_state):
    observed, key = state.observed[f"id-{node}"], (Subject.TASK, component)
    changed = {**observed, key: replace(observed[key], state=task_state)}
    return replace(state, observed={**state.observed, f"id-{node}": changed})


def without_connection(state, node):
    return replace(state, fleet=replace(state.fleet, reachable=state.fleet.reachable - {f"id-{node}"}))


@pytest.mark.parametrize(
    ("old", "new", "advice"),
    [
        (OLD_VERSION, NEW_VERSION, None),
        (OLD_VERSION, "v1.38.0", catalog.list_minor_releases("v1.37")[-1]),
        (NEW_VERSION, OLD_VERSION, "fairlead backup snapshot restore"),
    ],
)
def test_only_the_next_minor_version_is_allowed(state, old, new, advice):
    findings = [*versions.check_version_step(with_version(state.cluster, old), with_version(state.cluster, new))]
    assert [advice in finding.cure for finding in findings] == ([True] if advice else [])


@pytest.mark.parametrize(
    ("component", "minor", "is_refused"),
    [
        (catalog.KUBELET, 34, False),
        (catalog.KUBELET, 33, True),
        (catalog.KUBELET, 37, True),
        (catalog.KUBE_PROXY, 33, True),
        (catalog.SCHEDULER, 35, True),
        (catalog.APISERVER, 35, True),
        (catalog.APISERVER, 37, True),
        (catalog.COREDNS, 14, False),
    ],
)
def test_version_skew_is_judged_by_the_assignments(state, component, minor, is_refused):
    assignment = state.assignments["id-lab-2"]
    tasks = tuple(
        replace(task, image=f"registry.k8s.io/{component}:v1.{minor}.0") if task.component == component else task
        for task in assignment.tasks
    )
    skewed = replace(state, assignments={**state.assignments, "id-lab-2": replace(assignment, tasks=tasks)})
    assert ["lab-2" in finding.reason for finding in versions.check_version_skew(skewed)] == [True] * is_refused


def test_only_options_that_the_old_version_accepted_count_as_removed():
    def lookup(version):
        is_old, image = version == OLD_VERSION, catalog.get_kubernetes_release(version).get_image(catalog.KUBELET)
        flags = {"v": "string", **({"old-flag": "string"} if is_old else {})}
        fields = {"featureGates": {"*": "bool"}, **({"oldField": "bool"} if is_old else {})}
        gates = {"Locked": None if is_old else True, **({"Gone": None} if is_old else {})}
        return {catalog.KUBELET: OptionSchema(image, flags, fields=fields, gates=gates)}

    config = {"oldField": True, "featureGates": {"Gone": True, "Locked": False}}
    options = {"args": {"v": "2", "old-flag": "x", "typo": "x"}, "config": config}
    spec = build_spec(kubernetes=NEW_VERSION, components={"kubelet": options})
    findings = check_removed_options(spec, OLD_VERSION, lookup)
    assert {finding.node.rpartition(".")[2] for finding in findings} == {"old-flag", "oldField", "Gone", "Locked"}
    assert all(OLD_VERSION in finding.reason for finding in findings)


def test_manifests_must_not_use_removed_apis():
    documents = [
        {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}}
        for api_version, kind, name in (
            ("networking.k8s.io/v1beta1", "ServiceCIDR", "removed"),
            ("networking.k8s.io/v1", "ServiceCIDR", "stable"),
            ("resource.k8s.io/v1beta1", "DeviceClass", "later"),
        )
    ]
    cluster = build_cluster(kubernetes=NEW_VERSION)
    config = cluster.spec.spec.model_copy(update={"manifests": ("a.yaml",)})
    spec = cluster.spec.model_copy(update={"spec": config})
    [finding] = removed_apis.check_manifests(replace(cluster, spec=spec, files={"a.yaml": json.dumps(documents)}))
    assert "ServiceCIDR removed in a.yaml" in finding.reason


def test_requests_count_only_if_the_target_version_removes_the_api(state):
    removed = RequestedApi("networking.k8s.io/v1beta1", "servicecidrs", "1.37")
    kept = [RequestedApi("v1", "endpoints", ""), RequestedApi("resource.k8s.io/v1beta1", "deviceclasses", "1.38")]
    requested = {"lab-1": kept, "lab-2": [removed], "lab-3": [removed, removed]}
    [finding] = removed_apis.check_requests(with_version(state.cluster, NEW_VERSION), requested)
    assert "lab-2 and lab-3" in finding.reason


def test_control_plane_must_be_reachable_and_healthy(state):
    assert not [*readiness.check_control_plane(state)]
    broken = without_connection(with_task_state(state, "lab-1", catalog.ETCD, TaskState.UNHEALTHY), "lab-3")
    assert [finding.node for finding in readiness.check_control_plane(broken)] == ["lab-1", "lab-3"]


def test_silent_control_plane_node_blocks_an_upgrade(state):
    node = readiness.list_nodes(state, NodeRole.CONTROL_PLANE)[0]
    silent = replace(state, fleet=replace(state.fleet, silent=frozenset({node.id})))
    assert [finding.node for finding in readiness.check_control_plane(silent)] == [node.name]


def test_current_revision_must_be_applied(state):
    def list_severities(changed):
        return [finding.severity for finding in readiness.check_current_revision(changed)]

    assert list_severities(state) == []
    layout = {"controlPlane": {"nodes": ["lab-1", "lab-2", "lab-3"]}, "workers": {}}
    pending = build_cluster(2, kubernetes=OLD_VERSION, components={"kubelet": {"args": {"v": "4"}}}, **layout)
    assert list_severities(replace(state, cluster=pending)) == ["error"]
    assert list_severities(with_task_state(state, "lab-4", catalog.KUBELET, TaskState.FAILED)) == ["error"]
    assert list_severities(without_connection(state, "lab-4")) == ["warning"]


@pytest.mark.parametrize(("old_node", "count"), [("lab-2", 1), ("lab-4", 0)])
def test_only_control_plane_agents_must_be_current(state, old_node, count):
    nodes = tuple(
        replace(node, facts=replace(node.facts, capabilities=readiness.REQUIRED_CAPABILITIES * (node.name != old_node)))
        for node in state.fleet.nodes
    )
    assert len([*readiness.check_agents(replace(state, fleet=replace(state.fleet, nodes=nodes)))]) == count


def test_required_checks_cannot_be_skipped():
    checks = (*names.REQUIRED_CHECKS, *names.SKIPPABLE_CHECKS)
    blockers = names.list_blockers([names.build_error(check, "", "") for check in checks], checks)
    assert tuple(finding.check for finding in blockers) == names.REQUIRED_CHECKS
