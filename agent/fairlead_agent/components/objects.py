"""Applies Kubernetes objects with server-side apply through this node's API server."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from fairlead_agent.components.field_ownership import MANAGER
from fairlead_agent.components.http_calls import HttpCalls
from fairlead_agent.components.http_pools import Endpoint
from fairlead_agent.components.manifest_objects import (
    APPLY_TYPE,
    MERGE_TYPE,
    ApiServerError,
    BlockedError,
    ManifestApplier,
)
from fairlead_agent.components.readiness import (
    build_pods_path,
    find_readiness_problem,
    is_node_offline,
    list_suspect_nodes,
)
from fairlead_agent.components.workload_controllers import WorkloadControllers
from fairlead_agent.effects import ApplyResult
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.http_client import extract_error_message
from fairlead_wire.kubernetes.annotations import MANIFESTS, get_object_policy
from fairlead_wire.kubernetes.managed_keys import MANAGED_KEYS, read_managed_keys
from fairlead_wire.kubernetes.prune_rules import KEPT_BECAUSE
from fairlead_wire.protocol.assignment import PATCH_PREFIX, ObjectSpec
from fairlead_wire.protocol.task import to_canonical_json

RETRYABLE_STATUSES = frozenset({404, 408, 409, 429})
"""Statuses that a retry may fix: a namespace or type that does not exist yet, a conflict, or too many requests."""

ALREADY_ALLOCATED = "is already allocated"
"""Text in the 422 response for a Service IP address or port that is in use.

It is ErrAllocated of Kubernetes' ipallocator and portallocator. An interrupted creation leaves the address allocated
until the API server repairs it, which takes a minute or more.
"""
TEMPORARY_REJECTION = re.compile(
    "is being terminated|definition is terminating|status unknown for quota|forbidden: .* (not|was) found"
)
"""Temporary rejections: the namespace or type is still terminating, or a referenced object is just being created."""
SCHEMA_MISMATCH = "failed to create typed patch object"
"""Text in the 500 response for a field that the object's kind does not have."""
MAX_NODE_LOOKUPS = 20
"""Limits the requests of one readiness check while a DaemonSet starts on many nodes."""


class KubernetesApplier:
    """Applies, deletes and prunes Kubernetes objects, implementing `effects.ObjectApplier`.

    `certificate` and `ca` are host paths. The key is next to the certificate.
    """

    def __init__(
        self,
        certificate: str,
        ca: str,
        host: str = "127.0.0.1",
        port: int = 6443,
        paths: HostPaths | None = None,
    ) -> None:
        endpoint = Endpoint(host, port, ca=ca, certificate=certificate)
        self._calls = HttpCalls(endpoint, paths, "objects")
        # The agent queues the spec's objects separately, so that they cannot occupy the threads of the core objects.
        self._spec_calls = HttpCalls(endpoint, paths, "spec-objects")
        self._manifests = ManifestApplier(self._spec_calls)
        self._controllers = WorkloadControllers(self._spec_calls)

    async def apply(self, spec: ObjectSpec) -> ApplyResult:
        """Force-apply an object, which reverts changes by others to Fairlead's fields.

        An object that is only patched must already exist.
        """
        if spec.name.startswith(PATCH_PREFIX):
            return await self._patch(spec.path, json.loads(spec.manifest))
        marks = get_object_policy(spec)
        try:
            status, body = await self._send_apply(spec)
        except BlockedError as error:
            return ApplyResult(False, True, str(error), unready=True)
        result = interpret_response(status, body, spec.path)
        if result.applied:
            return await self._check_readiness(json.loads(body)) if marks.is_awaited else result
        return replace(result, unready=bool(marks.owner and status and result.retry))

    def forget_applied(self) -> None:
        """Forget what was applied, because a restore may replace the cluster's objects."""
        self._manifests.forget_applied()
        self._controllers = WorkloadControllers(self._spec_calls)

    async def _send_apply(self, spec: ObjectSpec) -> tuple[int, str]:
        """Send the server-side apply request for an object, and return the status and body."""
        owner = get_object_policy(spec).owner
        if owner != MANIFESTS:
            calls = self._spec_calls if owner else self._calls
            target = f"{spec.path}?fieldManager={MANAGER}&force=true"
            return await calls.request("PATCH", target, spec.manifest.encode(), APPLY_TYPE)
        try:
            return 200, json.dumps(await self._manifests.apply(spec))
        except ApiServerError as error:
            return error.status, error.body

    async def _check_readiness(self, live: Mapping[str, Any]) -> ApplyResult:
        """Return whether an applied object is ready, consulting its pods for the reason if it is not."""
        problem = find_readiness_problem(live)
        if problem and (path := build_pods_path(live)):
            status, body = await self._spec_calls.request("GET", path, None, "application/json")
            pods = json.loads(body)["items"] if status == 200 else ()
            suspects = list_suspect_nodes(live, pods)[:MAX_NODE_LOOKUPS]
            problem = find_readiness_problem(live, pods, [name for name in suspects if await self._is_offline(name)])
        if not problem and live["kind"] in ("Deployment", "DaemonSet") and not await self._controllers.have_started():
            problem = f"{live['kind']} {live['metadata']['name']}: waiting for kube-controller-manager to check it"
        return ApplyResult(False, True, problem, unready=True) if problem else ApplyResult(True)

    async def _is_offline(self, node: str) -> bool:
        status, body = await self._spec_calls.request("GET", f"/api/v1/nodes/{node}", None, "application/json")
        return status == 200 and is_node_offline(json.loads(body))

    async def _patch(self, path: str, patch: dict[str, Any]) -> ApplyResult:
        """Send a merge patch for a Node, and remove the labels and taints that Fairlead no longer manages."""
        if needs_live_node(patch):
            status, body = await self._calls.request("GET", path, None, MERGE_TYPE)
            is_complete = status != 200
        else:
            # Most Nodes have no managed keys, which the response to the patch confirms without a second request.
            status, body = await self._send_patch(path, patch)
            is_complete = status != 200 or MANAGED_KEYS not in body
        if not is_complete:
            status, body = await self._send_patch(path, complete_node_patch(patch, json.loads(body)))
        return interpret_response(status, body, path)

    async def _send_patch(self, path: str, patch: Mapping[str, Any]) -> tuple[int, str]:
        target = f"{path}?fieldManager={MANAGER}"
        content = to_canonical_json(patch).encode()
        return await self._calls.request("PATCH", target, content, MERGE_TYPE)

    async def remove(self, path: str) -> ApplyResult:
        """Delete an object. An object that is already gone counts as a success."""
        status, body = await self._calls.request(
            "DELETE", f"{path}?propagationPolicy=Background", None, "application/json"
        )
        return ApplyResult(True) if status == 404 else interpret_response(status, body, path)

    async def prune(self, path: str) -> ApplyResult:
        """Delete an object that was dropped from the manifests, or report why it is kept."""
        try:
            reason = await self._manifests.prune(path)
        except ApiServerError as error:
            return interpret_response(error.status, error.body, path)
        return ApplyResult(True, message=f"{KEPT_BECAUSE}{reason}." if reason else "")

    def close(self) -> None:
        """Stop the HTTP clients' threads and close their connections."""
        self._calls.close()
        self._spec_calls.close()


def interpret_response(status: int, body: str, path: str) -> ApplyResult:
    """Convert the API server's response for the object at `path` to a success, a retry or a permanent failure."""
    if 200 <= status < 300:
        return ApplyResult(True)
    if status == 0:
        return ApplyResult(False, True, f"cannot update {path}: the API server is not responding: {body} (will retry)")
    message = f"the API server returned HTTP {status} for {path}: {_describe_rejection(status, body, path)}"
    if SCHEMA_MISMATCH not in body and (
        status in RETRYABLE_STATUSES or status >= 500 or ALREADY_ALLOCATED in body or TEMPORARY_REJECTION.search(body)
    ):
        return ApplyResult(False, True, f"{message} (will retry)")
    return ApplyResult(False, False, f"{message.rstrip('.')}. Fix the object's manifest.")


def _describe_rejection(status: int, body: str, path: str) -> str:
    """Return why the API server rejected an object, withholding the reason for Secrets.

    The API server quotes invalid values, and this message ends up in the event log.
    """
    if path.split("/")[-2:-1] == ["secrets"] and status not in RETRYABLE_STATUSES:
        return (
            "the reason is hidden because it may contain Secret data (to see the reason, run `kubectl apply "
            "--server-side --dry-run=server -f FILE` with the Secret's manifest)"
        )
    if status == 404 and body.startswith("404"):
        return "this kind and API version do not exist in the cluster, or metadata.namespace is missing"
    return extract_error_message(body) or "no reason given"


def needs_live_node(patch: Mapping[str, Any]) -> bool:
    """Return whether a patch would overwrite the Node's taints or its record of managed keys if sent unchanged."""
    return "taints" in patch.get("spec", {}) or MANAGED_KEYS in patch.get("metadata", {}).get("annotations", {})


def complete_node_patch(patch: Mapping[str, Any], live: Mapping[str, Any]) -> dict[str, Any]:
    """Return a Node patch that also removes the labels and taints that Fairlead set earlier and no longer lists.

    A merge patch can only replace the whole list of taints. If the list or the record changes, the resource version
    makes the patch fail after a concurrent change. Otherwise the patch cannot conflict with the kubelet's updates.
    """
    previous = read_managed_keys(live)
    desired = read_managed_keys(patch)
    metadata = dict(patch.get("metadata", {}))
    spec = dict(patch.get("spec", {}))
    live_taints = list(live.get("spec", {}).get("taints") or ())
    taints = _merge_taints(live_taints, spec.pop("taints", ()), previous.taints)
    if taints != live_taints:
        spec["taints"] = taints
    if previous != desired:
        metadata["labels"] = {**dict.fromkeys(previous.labels), **metadata.get("labels", {})}
        metadata["annotations"] = {**metadata.get("annotations", {}), MANAGED_KEYS: desired.to_annotation() or None}
    if previous != desired or taints != live_taints:
        metadata["resourceVersion"] = live["metadata"]["resourceVersion"]
    return {**patch, "metadata": metadata, "spec": spec}


def _merge_taints(
    live: list[dict[str, str]], desired: list[dict[str, str]], previous: frozenset[tuple[str, str]]
) -> list[dict[str, str]]:
    """Return the full list of a Node's taints. A desired taint with "$patch": "delete" is removed.

    An unchanged taint keeps its position and its `timeAdded`.
    """
    managed = previous | {(taint["key"], taint["effect"]) for taint in desired}
    to_set = {_identify_taint(taint): taint for taint in desired if "$patch" not in taint}
    retained = [
        taint for taint in live if (taint["key"], taint["effect"]) not in managed or _identify_taint(taint) in to_set
    ]
    existing = set(map(_identify_taint, retained))
    return [*retained, *(taint for identity, taint in to_set.items() if identity not in existing)]


def _identify_taint(taint: Mapping[str, str]) -> tuple[str, str, str]:
    return taint["key"], taint.get("value", ""), taint["effect"]
