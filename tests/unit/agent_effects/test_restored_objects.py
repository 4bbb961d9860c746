"""The changes to restored Kubernetes objects before the cluster starts."""

import json
from base64 import b64encode
from unittest.mock import AsyncMock, Mock

import pytest

from fairlead_agent.components.api_resources import Resource
from fairlead_agent.components.draining import CORDON_ANNOTATION
from fairlead_agent.components.restore.object_plan import Effect, ObjectPlanner, RestoredObject, describe_changes
from fairlead_agent.components.restore.objects import RestoredObjects
from fairlead_controller.plan.k8s_objects import to_object_spec
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.kubernetes.annotations import (
    FROM_DIRECTORY,
    JOB_VERSION,
    MANIFESTS,
    OWNER,
    PRUNE,
    RUN_ONCE,
    is_suspended_by_restore,
)
from fairlead_wire.protocol.actions import Reconciliation
from fairlead_wire.protocol.assignment import ObjectSpec
from fairlead_wire.protocol.object_targets import NodeDrain

RBAC = "rbac.authorization.k8s.io"
GROUPS = {"Deployment": "apps", "ReplicaSet": "apps", "Job": "batch", "CronJob": "batch", "RoleBinding": RBAC}
COMPLETE = {"conditions": [{"type": "Complete", "status": "True"}]}
CLAIM, POLICY = {"namespace": "shop", "name": "data"}, "persistentVolumeReclaimPolicy"


def build(kind, annotations=(), parent="", is_managed=True, **content):
    """Build an object whose UID is its kind. An object with a parent is a copy that has the parent's annotations."""
    metadata = {
        "name": "a",
        "uid": kind,
        "annotations": {OWNER: MANIFESTS, **dict(annotations)},
        "managedFields": [{"manager": "fairlead" if is_managed and not parent else "other"}],
        "ownerReferences": [{"kind": parent, "uid": parent}] if parent else [],
        **({} if kind in ("Node", "Namespace", "PersistentVolume") else {"namespace": "shop"}),
    }
    resource = Resource(GROUPS.get(kind, ""), "v1", f"{kind.lower()}s")
    version = f"{resource.group}/v1".lstrip("/")
    return RestoredObject(resource, {"apiVersion": version, "kind": kind, "metadata": metadata, **content})


def to_spec(item):
    return ObjectSpec.from_manifest(f"{item.content['kind'].lower()}/{item.name}", item.path, json.dumps(item.content))


def plan(objects, desired=(), prunes=True, **settings):
    return [*ObjectPlanner(objects, [*map(to_spec, desired)], Reconciliation(prunes, **settings), 0).plan()]


def summarize(changes):
    return [(change.method, change.effect) for change in changes]


def test_removed_workload_is_deleted_after_its_pods_and_copies_alone_are_not():
    objects = [build("Pod", parent="ReplicaSet"), build("ReplicaSet", parent="Deployment"), build("Deployment")]
    changes = plan(objects)
    assert [(change.method, change.path) for change in changes] == [("DELETE", item.path) for item in objects]
    assert [*describe_changes(changes)] == [f"{Effect.PRUNE.value}: deployments/shop/a."]
    assert plan(objects, objects[2:]) == []
    assert summarize(plan(objects, prunes=False)) == [("PATCH", Effect.RELEASE)]


@pytest.mark.parametrize(
    "objects",
    [
        [build("Namespace")],
        [build("PersistentVolume")],
        [build("PersistentVolumeClaim", {PRUNE: "true"})],
        [build("ConfigMap", {PRUNE: "false"})],
        [build("ConfigMap", {"helm.sh/resource-policy": "keep"})],
        [build("Database"), build("Pod", parent="Database"), build("PersistentVolumeClaim", parent="Pod")],
    ],
)
def test_data_and_protected_objects_stay(objects):
    assert summarize(plan(objects)) == [("", Effect.KEEP)]


def test_removed_access_does_not_return():
    assert summarize(plan([build("RoleBinding", {OWNER: "tenant", PRUNE: "false"})])) == [("DELETE", Effect.PRUNE)]
    admin, view = (build("RoleBinding", roleRef={"kind": "Role", "name": name}) for name in ("admin", "view"))
    assert (summarize(plan([admin], [view])), plan([view], [view])) == ([("DELETE", Effect.REBIND)], [])
    desired = [*map(to_spec, (view, build("Job"), build("ConfigMap")))]
    assert [*ObjectPlanner([admin, build("Job")], desired, Reconciliation(), 0).list_updates()] == desired[:1]


def test_unfinished_job_is_suspended_without_its_pods():
    changes = plan([build("Job", is_managed=False), build("Pod", parent="Job")])
    assert summarize(changes) == [("DELETE", None), ("PATCH", Effect.SUSPEND)]
    assert is_suspended_by_restore(changes[1].body)
    assert plan([build("Job", is_managed=False, spec={"suspend": True})]) == []


def test_cronjob_neither_continues_nor_repeats_its_latest_run():
    changes = plan([build("CronJob", is_managed=False), build("Job", parent="CronJob")])
    assert summarize(changes) == [("DELETE", None), ("PATCH", None)]
    assert changes[1].body == {"status": {"lastScheduleTime": "1970-01-01T00:00:00Z"}}


@pytest.mark.parametrize(("version", "methods"), [("1", []), (RUN_ONCE, []), ("2", ["DELETE", "POST", "APPLY"])])
def test_completed_job_is_replaced_only_by_a_newer_version(version, methods):
    changes = plan([build("Job", {JOB_VERSION: "1"}, status=COMPLETE)], [build("Job", {JOB_VERSION: version})])
    assert [change.method for change in changes] == methods


@pytest.mark.parametrize("is_recovery", [False, True])
@pytest.mark.parametrize(
    ("item", "effects"),
    [
        (build("Job", {JOB_VERSION: RUN_ONCE}), {Effect.SUSPEND: True}),
        (build("Pod", spec={"restartPolicy": "Never"}), {Effect.GATE: True}),
        (build("Pod", spec={"restartPolicy": "Never", "nodeName": "web-1"}), {Effect.RERUN: False}),
        (build("Pod", spec={}), {}),
    ],
)
def test_newer_one_time_object_is_created_suspended(item, effects, is_recovery):
    changes = plan([], [item], is_recovery=is_recovery)
    assert {each.effect: is_suspended_by_restore(each.body or {}) for each in changes if each.effect} == effects


@pytest.mark.parametrize(
    ("policy", "phase", "parent", "is_listed"),
    [
        ("Never", "Running", "", True),
        ("OnFailure", "Pending", "", True),
        ("Never", "Succeeded", "", False),
        ("Always", "Running", "", False),
        ("Never", "Running", "Job", False),
    ],
)
async def test_unfinished_one_time_pod_is_named(policy, phase, parent, is_listed):
    pod = build("Pod", parent=parent, is_managed=False, spec={"restartPolicy": policy}, status={"phase": phase})
    client = Mock(request=AsyncMock(return_value=(200, json.dumps(pod.content))))
    restored = await RestoredObjects(client, list)._read(pod.resource, dict(pod.metadata))
    assert [change.subject for change in plan([restored])] == (["shop/a"] if is_listed else [])


def test_recovery_prunes_nothing_and_lets_jobs_continue():
    assert plan([build("Deployment"), build("CronJob"), build("Job")], is_recovery=True) == []


def test_live_volume_stays_reserved_and_retained():
    def reserve(restored, annotations=()):
        live = build("PersistentVolume", annotations, spec={"claimRef": CLAIM, POLICY: "Retain"})
        return [(change.effect, change.body["spec"]) for change in plan(restored, volumes=(json.dumps(live.content),))]

    def restore(phase, policy):
        return [build("PersistentVolume", is_managed=False, spec={POLICY: policy}, status={"phase": phase})]

    assert reserve([]) == [(Effect.RESERVE, {"claimRef": CLAIM, POLICY: "Retain"})]
    assert reserve(restore("Available", "Retain")) == [(Effect.RESERVE, {"claimRef": {"uid": None, **CLAIM}})]
    assert reserve(restore("Bound", "Delete")) == [(None, {POLICY: "Retain"})]
    assert reserve(restore("Released", "Delete"), {FROM_DIRECTORY: "true"}) == []


@pytest.mark.parametrize(
    ("key_id", "immutable", "expected"),
    [("new", False, []), ("old", False, [("PATCH", Effect.RENEW)]), ("old", True, [("", Effect.IMMUTABLE)])],
)
def test_token_of_a_dropped_key_is_renewed(key_id, immutable, expected):
    data = {"token": b64encode(b64encode(json.dumps({"kid": key_id}).encode()) + b".claims.signature").decode()}
    secret = build("Secret", type="kubernetes.io/service-account-token", data=data, immutable=immutable)
    assert summarize(plan([secret], [secret], token_key_ids=("new",))) == expected
    assert plan([build("Secret", type="Opaque", data=data)], [secret]) == []


def test_objects_without_a_change_hide_no_later_ones():
    token = b64encode(b64encode(b'{"kid": "dropped"}') + b".claims.signature").decode()
    complete = build("Job", {JOB_VERSION: "1"}, status=COMPLETE)
    new_job = build("Job", {JOB_VERSION: "1"})
    new_job.content["metadata"]["name"] = "new"
    password = build("Secret", is_managed=False, type="Opaque")
    secret = build("Secret", is_managed=False, type="kubernetes.io/service-account-token", data={"token": token})
    changes = plan([complete, password, secret], [build("ConfigMap"), complete, new_job])
    assert [change.effect for change in changes if change.effect] == [Effect.SUSPEND, Effect.RENEW]


def test_only_the_cordon_of_a_finished_drain_is_removed():
    drained = build("Node", {CORDON_ANNOTATION: "true"}, is_managed=False, spec={"unschedulable": True})
    assert summarize(plan([drained])) == [("PATCH", Effect.UNCORDON)]
    assert plan([build("Node", is_managed=False, spec={"unschedulable": True})]) == []
    drain = ObjectSpec.from_manifest(NodeDrain("a").name, drained.path, "{}")
    assert [*ObjectPlanner([drained], [drain], Reconciliation(), 0).plan()] == []


@pytest.mark.parametrize(("kind", "group"), [("priority", "scheduling"), ("runtime", "node")])
def test_class_of_a_gated_pod_is_applied_first(kind, group):
    header = {"apiVersion": f"{group}.k8s.io/v1", "kind": f"{kind.title()}Class"}
    used, unused = (to_object_spec({**header, "metadata": {"name": name}}) for name in ("used", "unused"))
    pod = to_spec(build("Pod", spec={"restartPolicy": "Never", f"{kind}ClassName": "used"}))
    changes = ObjectPlanner([], [pod, unused, used], Reconciliation(), 0).plan()
    assert [change.path for change in changes if change.method == "APPLY"] == [used.path, pod.path]


@pytest.mark.parametrize(("is_restored", "is_desired"), [(True, True), (False, True), (True, False)])
async def test_gated_pod_is_admitted_by_the_current_namespace(monkeypatch, is_restored, is_desired):
    namespace, pod, applied = build("Namespace"), build("Pod", spec={"restartPolicy": "Never"}), {}
    namespace.content["metadata"]["name"] = "shop"

    async def request(method, target, content=None, *_):
        path = target.partition("?")[0]
        if path == pod.path and namespace.path not in applied:
            return 403, '{"message": "violates PodSecurity"}'
        if method == "GET":
            return 404, "{}"
        if "force=true" in target:
            applied[path] = json.loads(content)
        return 200, content.decode()

    desired = [to_spec(pod), *[to_spec(namespace)] * is_desired]
    planner = ObjectPlanner([namespace] * is_restored, desired, Reconciliation(), 0)
    monkeypatch.setattr(RestoredObjects, "_plan", AsyncMock(return_value=(planner, [*planner.plan()])))
    monkeypatch.setattr("asyncio.sleep", AsyncMock())
    await RestoredObjects(Mock(request=request), list).perform(Mock())
    assert is_suspended_by_restore(applied.get(pod.path, {})) is is_desired


@pytest.mark.parametrize(
    ("owner", "image", "is_patched"), [("ingress", "new", True), ("ingress", "old", False), (MANIFESTS, "new", False)]
)
def test_restored_pod_of_an_updated_addon_never_runs_the_old_image(owner, image, is_patched):
    def build_workload(**images):
        containers = [{"name": name, "image": value} for name, value in images.items()]
        return build("Deployment", {OWNER: owner}, spec={"template": {"spec": {"containers": containers}}})

    pod = build("Pod", parent="ReplicaSet")
    objects = [pod, build("ReplicaSet", parent="Deployment"), build_workload(proxy="old")]
    changes = plan(objects, [build_workload(proxy=image, added="gate")])
    patch = (pod.path, {"spec": {"containers": [{"name": "proxy", "image": "new"}]}})
    assert [(change.path, change.body) for change in changes] == ([patch] if is_patched else [])


def test_missing_admission_policies_of_tenants_are_created():
    world = World((build_node(),), build_cluster(tenants={"shop": {}}))
    world.run()
    desired = world.assignments["id-lab-1"].objects
    created = {spec.name for spec in ObjectPlanner([], desired, Reconciliation(), 0).list_updates()}
    kinds = [f"{verb}admissionpolicy{suffix}" for verb in ("validating", "mutating") for suffix in ("", "binding")]
    assert {f"{kind}/fairlead-tenant-network-policies" for kind in kinds} <= created
    assert {name.partition("/")[0] for name in created} == set(kinds)
