"""The reconciliation after a restore reads every object, and fails instead of skipping a change."""

import json
from base64 import b64encode
from unittest.mock import Mock
from urllib.parse import parse_qs

import pytest

from fairlead_agent.components.api_resources import API_SERVICES, CRDS
from fairlead_agent.components.restore.objects import RestoredObjects
from fairlead_agent.effects import HostFailure
from fairlead_wire.kubernetes.annotations import JOB_VERSION, MANIFESTS, OWNER, PRUNE
from fairlead_wire.protocol.actions import Reconciliation
from fairlead_wire.protocol.assignment import ObjectSpec

RBAC = "/apis/rbac.authorization.k8s.io/v1"
BINDINGS = f"{RBAC}/rolebindings"
CLAIMS = "/api/v1/persistentvolumeclaims"
JOBS = "/apis/batch/v1/jobs"
STATEFUL_SETS = "/apis/apps/v1/statefulsets"
SECRETS = "/api/v1/secrets"
COLLECTIONS = ("/api/v1/events", BINDINGS, CLAIMS, JOBS, SECRETS, STATEFUL_SETS, CRDS.path, API_SERVICES.path)
COMPLETE = {"conditions": [{"type": "Complete", "status": "True"}]}


class FakeApiServer:
    """Lists the metadata of one object per page. `failures` has the status for a method and a path."""

    def __init__(self):
        self.collections = {path: {} for path in COLLECTIONS}
        self.failures = {}
        self.message = "etcdserver: request timed out"
        self.writes = []

    def add(self, collection, kind, name, annotations=(), manager="fairlead", owner="", **content):
        """Store an object, whose UID is its name, and return its path."""
        api, _, plural = collection.rpartition("/")
        metadata = {
            "name": name,
            "namespace": "shop",
            "uid": name,
            "annotations": {OWNER: MANIFESTS, **dict(annotations)},
            "managedFields": [{"manager": manager}],
            "ownerReferences": [{"kind": "StatefulSet", "uid": owner}] if owner else [],
        }
        path = f"{api}/namespaces/shop/{plural}/{name}"
        version = api.split("/", 2)[2]
        self.collections[collection][path] = {"apiVersion": version, "kind": kind, "metadata": metadata, **content}
        return path

    async def request(self, method, target, *_):
        path, _, query = target.partition("?")
        if status := self.failures.get((method, path)):
            return status, json.dumps({"message": self.message, "metadata": {}})
        if method != "GET":
            self.writes.append((method, path))
            return 200, "{}"
        return 200, json.dumps(self._read(path, int(parse_qs(query).get("continue", [0])[0])))

    def _read(self, path, position):
        if path in ("/api", "/apis"):
            return {"items": [_describe_group(name) for name in self.collections if name.startswith(f"{path}/")]}
        if path not in self.collections:
            return next(objects[path] for objects in self.collections.values() if path in objects)
        items = [{"metadata": item["metadata"]} for item in self.collections[path].values()]
        following = str(position + 1) if position + 1 < len(items) else ""
        return {"items": items[position : position + 1], "metadata": {"continue": following}}

    async def reconcile(self, *desired):
        await RestoredObjects(self, lambda: desired).perform(Mock(reconciliation=Reconciliation(prunes=True)))

    def list_deletions(self):
        return [path for method, path in self.writes if method == "DELETE"]


def _describe_group(collection):
    *_, group, version, plural = collection.split("/")
    resources = [{"resource": plural, "verbs": ["list", "watch"]}]
    name = "" if group == "api" else group
    return {"metadata": {"name": name}, "versions": [{"version": version, "resources": resources}]}


@pytest.fixture
def api():
    return FakeApiServer()


async def test_removed_access_is_deleted_on_every_page(api):
    paths = [api.add(BINDINGS, "RoleBinding", name) for name in ("first", "second", "third")]
    await api.reconcile()
    assert api.list_deletions() == paths


async def test_claim_on_a_later_page_protects_its_owner(api):
    api.add(STATEFUL_SETS, "StatefulSet", "db")
    unused = api.add(STATEFUL_SETS, "StatefulSet", "cache")
    api.add(CLAIMS, "PersistentVolumeClaim", "other", manager="kubectl")
    api.add(CLAIMS, "PersistentVolumeClaim", "data-db-0", manager="kubectl", owner="db")
    await api.reconcile()
    assert api.list_deletions() == [unused]


async def test_claims_that_cannot_be_listed_stop_all_deletions(api):
    api.add(STATEFUL_SETS, "StatefulSet", "db")
    api.failures["GET", CLAIMS] = 500
    with pytest.raises(HostFailure):
        await api.reconcile()
    assert api.writes == []


async def test_failed_deletion_of_access_fails_the_reconciliation(api):
    api.failures["DELETE", api.add(BINDINGS, "RoleBinding", "contractor")] = 500
    with pytest.raises(HostFailure):
        await api.reconcile()


async def test_every_restored_binding_gets_its_current_subjects(api):
    desired = []
    for name in ("first", "second"):
        path = api.add(BINDINGS, "RoleBinding", name, {OWNER: "tenants"})
        manifest = json.dumps(api.collections[BINDINGS][path])
        desired.append(ObjectSpec.from_manifest(f"rolebinding/shop/{name}", path, manifest))
    await api.reconcile(*desired)
    assert api.writes == [("PATCH", spec.path) for spec in desired]


async def test_starting_api_server_does_not_leave_a_binding_outdated(api):
    path = api.add(BINDINGS, "RoleBinding", "team", {OWNER: "tenants"})
    spec = ObjectSpec.from_manifest("rolebinding/shop/team", path, json.dumps(api.collections[BINDINGS][path]))
    api.failures["PATCH", path] = 403
    api.message = "the namespace is being terminated"
    await api.reconcile(spec)
    api.message = "not yet ready to handle request"
    with pytest.raises(HostFailure):
        await api.reconcile(spec)


async def test_token_of_a_dropped_key_in_a_users_secret_is_renewed(api):
    token = b64encode(b64encode(b'{"kid": "dropped"}') + b".claims.signature").decode()
    content = {"type": "kubernetes.io/service-account-token", "data": {"token": token}}
    path = api.add(SECRETS, "Secret", "ci", {"kubernetes.io/service-account.name": "ci"}, "kubectl", **content)
    await api.reconcile()
    assert api.writes == [("PATCH", path)]


async def test_only_the_unfinished_jobs_of_a_user_are_suspended(api):
    api.add(JOBS, "Job", "complete", manager="kubectl", status=COMPLETE)
    conditions = [{"type": "Failed", "status": "False"}]
    running = api.add(JOBS, "Job", "running", manager="kubectl", status={"conditions": conditions})
    await api.reconcile()
    assert api.writes == [("PATCH", running)]


@pytest.mark.parametrize(
    ("manager", "annotations", "is_deleted"),
    [("fairlead", {}, True), ("kubectl", {}, False), ("fairlead", {PRUNE: "false"}, False)],
)
async def test_outdated_job_is_deleted_unless_it_is_foreign_or_protected(api, manager, annotations, is_deleted):
    path = api.add(JOBS, "Job", "migrate", {JOB_VERSION: "1", **annotations}, manager, status=COMPLETE)
    metadata = {"name": "migrate", "namespace": "shop", "annotations": {OWNER: MANIFESTS, JOB_VERSION: "2"}}
    manifest = json.dumps({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": {}})
    await api.reconcile(ObjectSpec.from_manifest("job/shop/migrate", path, manifest))
    assert api.list_deletions() == ([path] if is_deleted else [])
