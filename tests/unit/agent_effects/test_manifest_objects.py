"""The requests with which the agent applies and prunes the objects of manifests, by the state of the live object."""

import json

import pytest

from fairlead_agent.components.field_ownership import get_owned_fields, rewrite_owners
from fairlead_agent.components.manifest_objects import suspend_run
from fairlead_agent.components.objects import KubernetesApplier
from fairlead_wire.kubernetes.annotations import JOB_VERSION, OWNER, is_suspended_by_restore
from fairlead_wire.kubernetes.prune_rules import PRUNE
from fairlead_wire.protocol.assignment import ObjectSpec

PATH = "/own"
AUTOSCALERS = "/apis/autoscaling/v2/namespaces/n/horizontalpodautoscalers"
IMMUTABLE = {"details": {"causes": [{"message": "Invalid value: {}: field is immutable"}]}}


class ScriptedCalls:
    """Responds to GET from `live`, and to server-side apply with `rejection` if there is one."""

    def __init__(self):
        self.live, self.rejection, self.writes = {}, None, []
        self.failing_method = ""
        self.failing_path = ""

    async def request(self, method, target, body, content_type, accept=""):
        path, _, query = target.partition("?")
        if method == self.failing_method or path == self.failing_path:
            return 500, "{}"
        if "limit=" in query:
            return 200, json.dumps(self.live.get(path, {"items": []}))
        if method == "GET":
            return (200, json.dumps(self.live[target])) if target in self.live else (404, "{}")
        self.writes.append((method, json.loads(body)))
        return (422, json.dumps(self.rejection)) if self.rejection and "force" in target else (200, body.decode())

    def list_deletions(self):
        return [body for method, body in self.writes if method == "DELETE"]


@pytest.fixture
def calls():
    return ScriptedCalls()


@pytest.fixture
def objects(calls, monkeypatch):
    monkeypatch.setattr("fairlead_agent.components.objects.HttpCalls", lambda *_: calls)
    return KubernetesApplier("client.crt", "ca.crt")


def build_object(kind="ConfigMap", version="v1", annotations=None, managers=(), **content):
    metadata = {"name": "a", "namespace": "n", "uid": "u", "resourceVersion": "7", "managedFields": list(managers)}
    metadata["annotations"] = {OWNER: "manifests"} if annotations is None else annotations
    return {"apiVersion": version, "kind": kind, "metadata": metadata, **content}


def with_owner(annotations):
    return {OWNER: "manifests", **annotations}


def to_spec(document):
    return ObjectSpec.from_manifest("own/a", PATH, json.dumps(document))


def build_managed_fields_entry(manager, fields, version="v1"):
    operation = "Apply" if manager in ("fairlead", "operator") else "Update"
    return {"manager": manager, "operation": operation, "apiVersion": version, "fieldsV1": fields}


def build_field_set(*keys, field="f:data"):
    return {field: {f"f:{key}": {} for key in keys}}


def list_claimed_fields(live, desired, applied=frozenset()):
    """Return the names of the fields that only Fairlead owns after `rewrite_owners`."""
    owners = rewrite_owners(live, desired, applied) or live["metadata"]["managedFields"]
    shared = {path for entry in owners[:-1] for path in entry["fieldsV1"].get("f:data", {})}
    owned = get_owned_fields({"metadata": {"managedFields": owners}})
    return {path[-1].removeprefix("f:") for path in owned if path[-1] not in shared}


async def test_pruning_deletes_exactly_the_object_that_was_checked(objects, calls):
    assert (await objects.prune(PATH)).applied
    calls.live[PATH] = build_object()
    assert (await objects.prune(PATH)).message == ""
    assert [deletion["preconditions"] for deletion in calls.list_deletions()] == [{"uid": "u", "resourceVersion": "7"}]


@pytest.mark.parametrize(
    "live",
    [
        build_object(annotations=with_owner({PRUNE: "false"})),
        build_object(annotations=with_owner({PRUNE: "nope"})),
        build_object(annotations=with_owner({"helm.sh/resource-policy": "keep"})),
        build_object(annotations={}),
        build_object("Namespace"),
        build_object(
            spec={"volumeClaimTemplates": [{}], "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete"}}
        ),
    ],
)
async def test_the_live_object_can_prevent_pruning(objects, calls, live):
    calls.live[PATH] = live
    result = await objects.prune(PATH)
    assert (result.applied, bool(result.message), calls.writes) == (True, True, [])


@pytest.mark.parametrize(
    ("owner", "annotations", "is_deleted"),
    [("u", {}, False), ("set", {}, False), ("other", {}, True), ("u", {PRUNE: "true"}, True)],
)
async def test_a_custom_resource_that_owns_claims_needs_consent(objects, calls, owner, annotations, is_deleted):
    def list_owned(uid, owner_uid):
        return {"items": [{"metadata": {"name": uid, "uid": uid, "ownerReferences": [{"uid": owner_uid}]}}]}

    calls.live[PATH] = build_object("Database", "example.com/v1", with_owner(annotations))
    calls.live["/api/v1/namespaces/n/persistentvolumeclaims"] = list_owned("claim", owner)
    calls.live["/apis/apps/v1/namespaces/n/statefulsets"] = list_owned("set", "u")
    assert (await objects.prune(PATH)).applied
    assert bool(calls.list_deletions()) is is_deleted


@pytest.mark.parametrize(("target", "wanted", "sent"), [("a", 1, None), ("b", 1, 1), ("a", 0, 0)])
async def test_replicas_are_left_to_an_autoscaler(objects, calls, target, wanted, sent):
    calls.live[PATH] = build_object("Deployment", spec={"replicas": 3})
    calls.live[AUTOSCALERS] = {"items": [{"spec": {"scaleTargetRef": {"kind": "Deployment", "name": target}}}]}
    for _ in range(2):
        assert (await objects.apply(to_spec(build_object("Deployment", spec={"replicas": wanted})))).applied
        assert calls.writes[-1][1]["spec"].get("replicas") == sent


async def test_a_released_volume_does_not_get_the_policy_delete(objects, calls):
    policy = "persistentVolumeReclaimPolicy"
    calls.live[PATH] = build_object("PersistentVolume", spec={policy: "Retain"}, status={"phase": "Released"})
    result = await objects.apply(to_spec(build_object("PersistentVolume", spec={policy: "Delete"})))
    assert (result.applied, calls.writes) == (False, [])


@pytest.mark.parametrize(
    ("annotations", "rejection", "is_deleted", "is_applied"),
    [
        ({JOB_VERSION: "2"}, IMMUTABLE, True, False),
        ({JOB_VERSION: "2"}, {"details": {"causes": [{"message": "Required value"}]}}, False, False),
        ({JOB_VERSION: "once"}, IMMUTABLE, False, True),
        ({}, IMMUTABLE, False, False),
    ],
)
async def test_a_changed_job_is_recreated(objects, calls, annotations, rejection, is_deleted, is_applied):
    calls.live[PATH], calls.rejection = build_object("Job", annotations=with_owner({JOB_VERSION: "1"})), rejection
    result = await objects.apply(to_spec(build_object("Job", annotations=with_owner(annotations))))
    assert (bool(calls.list_deletions()), result.applied) == (is_deleted, is_applied)


@pytest.mark.parametrize(
    "live", [{JOB_VERSION: "1"}, with_owner({JOB_VERSION: "2"}), with_owner({JOB_VERSION: "1", PRUNE: "false"})]
)
async def test_a_foreign_current_or_protected_job_is_not_recreated(objects, calls, live):
    calls.live[PATH] = build_object("Job", annotations=live)
    calls.rejection = IMMUTABLE
    result = await objects.apply(to_spec(build_object("Job", annotations=with_owner({JOB_VERSION: "2"}))))
    assert (calls.list_deletions(), result.applied) == ([], False)


async def test_claims_that_cannot_be_listed_prevent_pruning(objects, calls):
    calls.live[PATH] = build_object("Database", "example.com/v1")
    calls.failing_path = "/api/v1/namespaces/n/persistentvolumeclaims"
    assert not (await objects.prune(PATH)).applied
    assert calls.writes == []


async def test_failed_deletion_is_not_reported_as_pruned(objects, calls):
    calls.live[PATH] = build_object("RoleBinding", "rbac.authorization.k8s.io/v1")
    calls.failing_method = "DELETE"
    assert not (await objects.prune(PATH)).applied


async def test_lagging_node_does_not_restore_old_job(objects, calls):
    old = to_spec(build_object("Job", annotations=with_owner({JOB_VERSION: "1"})))
    assert (await objects.apply(old)).applied
    calls.live[PATH], calls.rejection = build_object("Job", annotations=with_owner({JOB_VERSION: "2"})), IMMUTABLE
    await objects.apply(old)
    assert calls.list_deletions() == []


@pytest.mark.parametrize("manager", ["kubectl-client-side-apply", "kubectl-edit", "helm", "operator"])
def test_a_withdrawn_field_is_taken_from_its_other_owners(manager):
    entries = [
        build_managed_fields_entry(manager, build_field_set("old", "theirs")),
        build_managed_fields_entry("fairlead", build_field_set("old", "kept")),
    ]
    live = build_object(managers=entries)
    assert list_claimed_fields(live, build_object(data={"kept": ""})) == (
        {"kept"} if manager == "operator" else {"old", "kept"}
    )
    assert "theirs" not in list_claimed_fields(live, build_object())
    assert rewrite_owners(live, build_object(data={"old": "", "kept": ""}), frozenset()) is None


def test_a_field_that_was_edited_since_the_last_apply_is_withdrawn():
    live = build_object(
        managers=[
            build_managed_fields_entry("kubectl-edit", build_field_set("old")),
            build_managed_fields_entry("fairlead", {}),
        ]
    )
    assert list_claimed_fields(live, build_object(), frozenset({("f:data", "f:old")})) == {"old"}


def test_a_key_that_was_applied_as_string_data_is_withdrawn():
    live = build_object(
        "Secret",
        managers=[build_managed_fields_entry("fairlead", build_field_set("old", "kept", field="f:stringData"))],
    )
    [entry] = rewrite_owners(live, build_object("Secret", data={"kept": ""}), frozenset())
    assert entry["fieldsV1"]["f:data"] == {"f:old": {}}
    assert rewrite_owners(live, build_object("Secret", stringData={"old": "", "kept": ""}), frozenset()) is None


@pytest.mark.parametrize(("manager", "claimed"), [("helm", {"old"}), ("kubectl-create", set())])
def test_adoption_replaces_an_earlier_applier_but_leaves_keep_marks(manager, claimed):
    fields = build_field_set("old") | {"f:metadata": build_field_set("helm.sh/resource-policy", field="f:annotations")}
    assert (
        list_claimed_fields(
            build_object(annotations={}, managers=[build_managed_fields_entry(manager, fields)]), build_object()
        )
        == claimed
    )


def test_the_binding_of_a_volume_survives_the_cleanup_of_its_manifest():
    fields = {"f:spec": build_field_set("name", "uid", field="f:claimRef")}
    live = build_object("PersistentVolume", managers=[build_managed_fields_entry("fairlead", fields)])
    assert list_claimed_fields(live, build_object("PersistentVolume", spec={"claimRef": {"name": "a"}})) == {"name"}


def test_rolling_update_defaults_are_removed_with_strategy():
    live = build_object(
        "Deployment", spec={"strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": "25%"}}}
    )
    desired = build_object("Deployment", spec={"strategy": {"type": "Recreate"}})
    assert list_claimed_fields(live, desired) == {"rollingUpdate", "maxSurge"}


@pytest.mark.parametrize(("annotations", "is_applied"), [({}, False), ({PRUNE: "true"}, True)])
async def test_replicas_that_a_user_added_do_not_lose_their_claims(objects, calls, annotations, is_applied):
    spec = {"volumeClaimTemplates": [{}], "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"}}
    calls.live[PATH] = build_object("StatefulSet", spec=spec | {"replicas": 5})
    desired = build_object("StatefulSet", annotations=with_owner(annotations), spec=spec | {"replicas": 3})
    assert ((await objects.apply(to_spec(desired))).applied, bool(calls.writes)) == (is_applied, is_applied)


@pytest.mark.parametrize("kind", ["Job", "Pod"])
async def test_only_a_user_ends_the_suspension_by_a_restore(objects, calls, kind):
    manifest = build_object(kind, spec={"suspend": False} if kind == "Job" else {})
    suspended = suspend_run(manifest)
    for live in (suspended, suspended, {**suspended, "spec": {}}):
        calls.live[PATH] = live
        assert (await objects.apply(to_spec(manifest))).applied
        assert is_suspended_by_restore(calls.writes.pop()[1]) is (live is suspended)
