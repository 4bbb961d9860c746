"""A model of the API server for Helm releases: resource versions, label selectors, and one ClusterRoleBinding.

A stored object is never modified, so a shallow copy of `objects` is a snapshot. Resource versions and UIDs keep
increasing after a restore.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import UTC, datetime
from http import HTTPStatus
from typing import Any
from urllib.parse import parse_qs

from fairlead_agent.helm_releases import lock
from fairlead_wire.kubernetes.object_fields import get_field

BINDING = f"{lock.BINDINGS}/{lock.NAME}"
LEASE = f"{lock.LEASES}/{lock.NAME}"
_KINDS = {
    "/api/v1": {"configmaps": "ConfigMap", "pods": "Pod", "secrets": "Secret", "serviceaccounts": "ServiceAccount"},
    "/apis/batch/v1": {"jobs": "Job"},
    "/apis/coordination.k8s.io/v1": {"leases": "Lease"},
    "/apis/rbac.authorization.k8s.io/v1": {"clusterrolebindings": "ClusterRoleBinding"},
}

Response = tuple[HTTPStatus, Any]


@dataclass
class FakeApiServer:
    """`objects` has the objects by API path."""

    objects: dict[str, Any] = field(default_factory=dict)
    _version: int = 0

    def respond(self, method: str, target: str, body: Any, now: float) -> Response:
        """Return the status and body of the response to an authorized request. `now` is the Unix time."""
        path, _, query_text = target.partition("?")
        query = {key: values[0] for key, values in parse_qs(query_text).items()}
        if method == "GET":
            return self._read(path, query.get("labelSelector", ""))
        if method == "POST":
            return self._issue_token(path) if path.endswith("/token") else self._create(path, body, now)
        existing = self.objects.get(path)
        if existing is None and "fieldManager" not in query:
            return HTTPStatus.NOT_FOUND, {}
        expected = get_field(body, "preconditions" if method == "DELETE" else "metadata", "resourceVersion")
        if expected and expected != existing["metadata"]["resourceVersion"]:
            return HTTPStatus.CONFLICT, {"message": "the object has been modified"}
        if method == "DELETE":
            return HTTPStatus.OK, self.objects.pop(path)
        return HTTPStatus.OK, self.merge(path, body, now)

    def merge(self, path: str, patch: Any, now: float) -> Any:
        """Create or patch an object. As in Kubernetes, a patch that changes nothing keeps the resource version."""
        existing = self.objects.get(path)
        item = _merge_patch(existing or {"metadata": self._build_metadata(path, now)}, patch)
        if item != existing:
            self._version += 1
            self.objects[path] = _merge_patch(item, {"metadata": {"resourceVersion": str(self._version)}})
        return self.objects[path]

    def select(self, collection: str, selector: str = "") -> list[Any]:
        """Return the objects of a collection that match a label selector. Without a namespace, return those of all."""
        labels = dict(term.split("=") for term in selector.split(",") if term)
        return [
            item
            for path, item in self.objects.items()
            if collection in (parent := path.rpartition("/")[0], _remove_namespace(parent))
            if labels.items() <= item["metadata"].get("labels", {}).items()
        ]

    def is_authorized(self, token: str) -> bool:
        """Return whether the ServiceAccount of a token still exists and is bound."""
        name, _, uid = token.partition(":")
        subjects = self.objects.get(BINDING, {}).get("subjects", ())
        exists = get_field(self.objects.get(f"{lock.ACCOUNTS}/{name}"), "metadata", "uid") == uid
        return exists and any(subject["name"] == name for subject in subjects)

    def _read(self, path: str, selector: str) -> Response:
        if path in ("/api", "/apis"):
            return HTTPStatus.OK, {"items": [_describe_group(root) for root in _KINDS if root.startswith(f"{path}/")]}
        if path in _KINDS:
            resources = [{"name": name, "kind": kind, "namespaced": True} for name, kind in _KINDS[path].items()]
            return HTTPStatus.OK, {"resources": resources}
        if _remove_namespace(path).count("/") == (3 if path.startswith("/api/") else 4):
            return HTTPStatus.OK, {"metadata": {}, "items": self.select(path, selector)}
        return (HTTPStatus.OK, self.objects[path]) if path in self.objects else (HTTPStatus.NOT_FOUND, {})

    def _create(self, collection: str, item: Any, now: float) -> Response:
        name = item["metadata"].get("name") or f"{item['metadata']['generateName']}{self._version}"
        if f"{collection}/{name}" in self.objects:
            return HTTPStatus.CONFLICT, {"message": f"{name} already exists"}
        return HTTPStatus.CREATED, self.merge(f"{collection}/{name}", item, now)

    def _issue_token(self, path: str) -> Response:
        if (account := self.objects.get(path.removesuffix("/token"))) is None:
            return HTTPStatus.NOT_FOUND, {}
        return HTTPStatus.CREATED, {"status": {"token": "{name}:{uid}".format(**account["metadata"])}}

    def _build_metadata(self, path: str, now: float) -> dict[str, str]:
        created_at = datetime.fromtimestamp(int(now), UTC).isoformat()
        metadata = {"name": path.rpartition("/")[2], "uid": f"uid-{self._version}", "creationTimestamp": created_at}
        if namespace := path.partition("/namespaces/")[2].partition("/")[0]:
            metadata["namespace"] = namespace
        return metadata


def _remove_namespace(path: str) -> str:
    root, _, rest = path.partition("/namespaces/")
    return f"{root}/{rest.partition('/')[2]}" if rest else path


def _describe_group(root: str) -> Any:
    """Return one item of an aggregated discovery document."""
    resources = [{"resource": name, "verbs": ["list", "watch"]} for name in _KINDS[root]]
    name = root.split("/")[2] if root.startswith("/apis/") else ""
    return {"metadata": {"name": name}, "versions": [{"version": "v1", "resources": resources}]}


def _merge_patch(target: Any, patch: Any) -> Any:
    if not isinstance(patch, dict):
        return patch
    base = target if isinstance(target, dict) else {}
    merged = {**base, **{key: _merge_patch(base.get(key), value) for key, value in patch.items()}}
    return {key: value for key, value in merged.items() if value is not None}
