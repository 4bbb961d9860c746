"""What the planner deletes, keeps and reports when objects leave the manifests."""

import json
from dataclasses import replace

import pytest

from fairlead_controller.api.views import move_details
from fairlead_controller.fleet_state.events import make_observation_event
from fairlead_controller.plan.desired.addons.custom_resources import inherit_definitions
from fairlead_controller.plan.impact.data_loss import find_unsafe_deletions, list_data_deletions
from fairlead_controller.plan.impact.pruning import plan_checks
from fairlead_controller.plan.rollout.node_diff import compute_cluster_diff
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.kubernetes.annotations import JOB_VERSION
from fairlead_wire.kubernetes.prune_rules import PRUNE, REMOVED_FROM_MANIFESTS
from fairlead_wire.protocol.assignment import Observation, ObservationReason, Subject
from fairlead_wire.protocol.task import TaskState

ALLOWED = {PRUNE: "true"}


def build_object(kind, version="v1", annotations=None, name="a", namespace=None, **spec):
    metadata = {"name": name, "annotations": annotations} | ({"namespace": namespace} if namespace else {})
    return {"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec}


def build_stateful_set(annotations=None, replicas=3, start=0, **policy):
    spec = {"volumeClaimTemplates": [{}], "persistentVolumeClaimRetentionPolicy": policy, "ordinals": {"start": start}}
    return build_object("StatefulSet", "apps/v1", annotations, replicas=replicas, **spec)


def build_definition(scope="Namespaced", annotations=None):
    spec = {"group": "zoo.io", "scope": scope, "names": {"kind": "Mouse", "plural": "mice"}}
    return build_object("CustomResourceDefinition", "apiextensions.k8s.io/v1", annotations, "mice.zoo.io", **spec)


def build_stored_cluster(*documents, **spec_fields):
    """Return a cluster whose manifests were stored unprocessed, as an earlier release did."""
    stored = build_cluster(manifests=["a.yaml"], **spec_fields)
    return replace(stored, files={**stored.files, "a.yaml": json.dumps(documents)})


def change_manifests(before, after=()):
    world = World((build_node(1),), build_stored_cluster(*before))
    world.run()
    world.cluster = build_stored_cluster(*after)
    return world


def list_pruned(world):
    return [
        spec.name for node_diff in compute_cluster_diff(world.snapshot()).staying for spec in node_diff.objects_to_prune
    ]


def list_lost(world):
    return [deletion.name for deletion in list_data_deletions(world.snapshot())]


def list_details(world):
    state = world.snapshot()
    desired = {node_diff.node.id: node_diff.desired for node_diff in compute_cluster_diff(state).staying}
    return [line for move in world.plan() for line in move_details.describe_move(move, state, desired)]


@pytest.mark.parametrize("value", [None, "false", "False", "no", "keep", "", False, True, "True", "true"])
def test_data_is_deleted_only_on_an_explicit_true(value):
    annotations = None if value is None else {PRUNE: value}
    holders = [
        *(build_object(kind, "v1", annotations) for kind in ("Namespace", "PersistentVolume", "PersistentVolumeClaim")),
        build_object("VolumeSnapshot", "snapshot.storage.k8s.io/v1", annotations, namespace="b"),
        build_definition(annotations=annotations),
        build_stateful_set(annotations, whenDeleted="Delete"),
    ]
    world = change_manifests(holders)
    assert list_pruned(world) == list_lost(world)
    assert len(list_pruned(world)) == (len(holders) if value == "true" else 0)


@pytest.mark.parametrize(
    ("annotations", "stays"),
    [
        ({PRUNE: "never"}, True),
        ({"helm.sh/resource-policy": "keep"}, True),
        ({"helm.sh/resource-policy": "Kepe", **ALLOWED}, True),
        ({"argocd.argoproj.io/sync-options": "ServerSideApply=true, Prune=false"}, True),
        ({"argocd.argoproj.io/sync-options": "Delete=confirm"}, True),
        ({"kustomize.toolkit.fluxcd.io/prune": "disabled"}, True),
        ({"kustomize.toolkit.fluxcd.io/prune": "enabled"}, False),
        ({"argocd.argoproj.io/sync-options": "PruneLast=true"}, False),
        (None, False),
    ],
)
def test_keep_annotations_prevent_pruning(annotations, stays):
    world = change_manifests(
        [build_object("Secret", annotations=annotations), build_stateful_set(annotations, whenDeleted="Retain")]
    )
    assert (len(list_pruned(world)), list_lost(world)) == (0 if stays else 2, [])
    assert sum(" is kept " in line for line in list_details(world)) == (2 if stays else 0)


def test_only_removals_from_the_manifests_make_the_agent_check_the_live_object():
    world = World(
        (build_node(1),), build_stored_cluster(build_object("Secret"), tenants={"shop": {"admins": ["alice"]}})
    )
    world.run()
    world.cluster = build_stored_cluster()
    [node_diff] = compute_cluster_diff(world.snapshot()).staying
    checked = {
        removal.name: removal.reason == REMOVED_FROM_MANIFESTS for removal in node_diff.reconfigured_assignment.removals
    }
    assert (checked["secret/default/a"], checked["rolebinding/shop/tenant-admins"]) == (True, False)


def test_a_kind_in_the_wrong_case_still_holds_data():
    assert list_pruned(change_manifests([build_object("PersistentvolumeClaim")])) == []


def test_ephemeral_volumes_are_reported():
    template = {"spec": {"volumes": [{"ephemeral": {"volumeClaimTemplate": {}}}]}}
    assert list_lost(change_manifests([build_object("Deployment", "apps/v1", template=template)])) == [
        "deployment/default/a"
    ]


def test_a_kept_claim_is_reported_as_deleted_with_its_namespace():
    world = change_manifests(
        [build_object("Namespace", annotations=ALLOWED), build_object("PersistentVolumeClaim", namespace="a")]
    )
    assert list_lost(world) == ["namespace/a", "persistentvolumeclaim/a/a"]
    assert not any(" is kept " in line for line in list_details(world))


@pytest.mark.parametrize(
    ("container", "content"),
    [
        (build_object("Namespace", annotations=ALLOWED), build_object("Secret", namespace="a")),
        (build_definition(annotations=ALLOWED), build_object("Mouse", "zoo.io/v1")),
    ],
)
def test_a_cascade_to_an_object_that_is_still_wanted_is_refused(container, content):
    world = change_manifests([container, content], [content])
    world.cluster = inherit_definitions(world.cluster, build_stored_cluster(container, content))
    assert len(find_unsafe_deletions(world.snapshot())) == 1
    assert find_unsafe_deletions(change_manifests([container, content]).snapshot()) == []


@pytest.mark.parametrize(
    ("after", "is_lost", "is_refused"),
    [
        (build_stateful_set(replicas=2, whenScaled="Delete"), True, True),
        (build_stateful_set(replicas=None, whenScaled="Delete"), True, True),
        (build_stateful_set(start=1, whenScaled="Delete"), True, True),
        (build_stateful_set(ALLOWED, replicas=0, whenScaled="Delete"), True, False),
        (build_stateful_set(replicas=4, whenScaled="Delete"), False, False),
        (build_stateful_set(replicas=2, whenScaled="Retain"), False, False),
    ],
)
def test_a_scale_down_that_deletes_claims_needs_consent(after, is_lost, is_refused):
    world = change_manifests([build_stateful_set(whenScaled="Delete")], [after])
    assert (bool(list_lost(world)), bool(find_unsafe_deletions(world.snapshot()))) == (is_lost, is_refused)


@pytest.mark.parametrize(("scope", "namespace"), [("Namespaced", None), ("Namespaced", "b"), ("Cluster", "b")])
def test_a_custom_resource_keeps_its_identity_without_its_definition(scope, namespace):
    mouse, definition = build_object("Mouse", "zoo.io/v1", namespace=namespace), build_definition(scope)
    world = change_manifests([definition, mouse], [mouse])
    assert list_pruned(world) == []
    world.cluster = inherit_definitions(world.cluster, build_stored_cluster(definition, mouse))
    [node_diff] = compute_cluster_diff(world.snapshot()).staying
    assert {spec.path for spec in node_diff.desired.objects} < {spec.path for spec in node_diff.current.objects}
    assert inherit_definitions(build_stored_cluster(mouse), world.cluster) == world.cluster


def test_another_version_or_scope_is_the_same_object():
    before = [build_definition(), build_object("Mouse", "zoo.io/v1")]
    assert list_pruned(change_manifests(before, [build_definition(), build_object("Mouse", "zoo.io/v2")])) == []
    assert (
        list_pruned(change_manifests(before, [build_definition("Cluster"), build_object("Mouse", "zoo.io/v1")])) == []
    )


@pytest.mark.parametrize(("version", "is_listed"), [("other", True), ("once", False)])
def test_a_job_that_runs_again_is_listed(version, is_listed):
    world = change_manifests(
        [build_object("Job", "batch/v1")], [build_object("Job", "batch/v1", {JOB_VERSION: version}, completions=2)]
    )
    assert any(line.startswith("- remove job/default/a") for line in list_details(world)) is is_listed


@pytest.mark.parametrize(
    ("removed", "kinds"),
    [
        (build_object("Namespace", annotations=ALLOWED, name="b"), ["data-deleted"]),
        (build_object("Mouse", "zoo.io/v1", ALLOWED, namespace="b"), ["data-deleted"]),
        (build_object("Mouse", "zoo.io/v1", namespace="b"), ["object-kept"]),
        (build_object("Mouse", "zoo.io/v1", namespace="c"), []),
    ],
)
def test_the_plan_names_the_live_claims_of_a_removed_object(removed, kinds):
    def build_owned(kind, version, owner):
        document = build_object(kind, version, namespace="b")
        document["metadata"]["ownerReferences"] = [{**owner, "name": "a"}]
        return document

    stateful_set = build_owned("StatefulSet", "apps/v1", build_object("Mouse", "zoo.io/v1"))
    claim = build_owned("PersistentVolumeClaim", "v1", stateful_set)
    [check] = plan_checks(change_manifests([removed]).snapshot())
    assert [
        impact.kind for impact in check.find({"statefulsets": [stateful_set], "persistentvolumeclaims": [claim]})
    ] == kinds


def test_an_object_that_the_agent_keeps_is_not_logged_as_removed():
    observation = Observation(
        Subject.REMOVAL, "secret/a/b", "r1", TaskState.REMOVED, reason=ObservationReason.OBJECT_KEPT
    )
    assert make_observation_event("lab-1", "lab", None, observation, 0).kind == "object-kept"


def test_a_claim_is_not_deleted_with_the_namespace_of_an_addon():
    claim = build_object("PersistentVolumeClaim", namespace="fairlead-metrics")
    world = World((build_node(1),), build_stored_cluster(claim, addons={"metricsServer": True}))
    world.run()
    world.cluster = build_stored_cluster()
    assert len(find_unsafe_deletions(world.snapshot())) == 1
    [check] = plan_checks(world.snapshot())
    impacts = check.find({"statefulsets": [], "persistentvolumeclaims": [claim]})
    assert [impact.kind for impact in impacts] == ["data-deleted"]
