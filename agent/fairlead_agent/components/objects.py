"""Applies Kubernetes objects with server-side apply through this node's API server."""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any

from fairlead_agent.components.canary import check_canary, is_mounted_by_ingress
from fairlead_agent.components.config_reloads import find_reload_problem
from fairlead_agent.components.field_ownership import MANAGER
from fairlead_agent.components.http_calls import HttpCalls
from fairlead_agent.components.http_pools import Endpoint
from fairlead_agent.components.manifest_objects import BlockedError, ManifestApplier
from fairlead_agent.components.readiness import (
    build_pods_path,
    count_updated_pods,
    find_readiness_problem,
    is_node_offline,
    list_suspect_nodes,
)
from fairlead_agent.components.workload_controllers import WorkloadControllers
from fairlead_agent.effects import ApplyResult
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.http_client import NO_RESPONSE, extract_error_message
from fairlead_agent.kubernetes.client import KubernetesApi
from fairlead_agent.kubernetes.errors import OBJECT_RULES, ApiFailure, describe_failure, is_temporary
from fairlead_wire.kubernetes.annotations import MANIFESTS, get_object_policy
from fairlead_wire.kubernetes.managed_keys import MANAGED_KEYS, read_managed_keys
from fairlead_wire.kubernetes.object_fields import get_annotations, get_list
from fairlead_wire.kubernetes.prune_rules import KEPT_BECAUSE
from fairlead_wire.protocol.assignment import ObjectSpec
from fairlead_wire.protocol.object_targets import PatchedObject

_STATUSES_WITHOUT_VALUES = (401, 404, 408, 409, 410, 429)
"""The responses that never quote the values of an object."""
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
        self._api = KubernetesApi(self._calls)
        self._spec_api = KubernetesApi(self._spec_calls)
        self._manifests = ManifestApplier(self._spec_api)
        self._controllers = WorkloadControllers(self._spec_api)

    async def apply(self, spec: ObjectSpec) -> ApplyResult:
        """Force-apply an object, which reverts changes by others to Fairlead's fields.

        An object that is only patched must already exist.
        """
        if isinstance(spec.target, PatchedObject):
            return await self._patch(spec.path, json.loads(spec.manifest))
        marks = get_object_policy(spec)
        try:
            if marks.owner == MANIFESTS:
                live = await self._manifests.apply(spec)
            else:
                api = self._spec_api if marks.owner else self._api
                is_daemon_set = spec.name.startswith("daemonset/")
                if is_daemon_set and (blocked := await check_canary(api, spec.path, json.loads(spec.manifest))):
                    return blocked
                live = await api.apply(spec.path, spec.manifest, MANAGER)
        except BlockedError as error:
            return ApplyResult(False, True, str(error), unready=True)
        except ApiFailure as failure:
            result = interpret_failure(failure, spec.path)
            return replace(result, unready=bool(marks.owner and failure.status and result.retry))
        return await self._check_readiness(live) if marks.is_awaited else ApplyResult(True)

    def forget_applied(self) -> None:
        """Forget what was applied, because a restore may replace the cluster's objects."""
        self._manifests.forget_applied()
        self._controllers = WorkloadControllers(self._spec_api)

    async def _check_readiness(self, live: Mapping[str, Any]) -> ApplyResult:
        """Return whether an applied object is ready, consulting its pods for the reason if it is not."""
        problem = find_readiness_problem(live) or await find_reload_problem(self._spec_api, live)
        if problem and (path := build_pods_path(live)):
            pods = []
            with suppress(ApiFailure):  # The object stays unready, with a less specific reason.
                pods = get_list(await self._spec_api.read(path), "items")
            suspects = list_suspect_nodes(live, pods)[:MAX_NODE_LOOKUPS]
            problem = find_readiness_problem(live, pods, [name for name in suspects if await self._is_offline(name)])
        if not problem and live["kind"] in ("Deployment", "DaemonSet") and not await self._controllers.have_started():
            problem = f"{live['kind']} {live['metadata']['name']}: waiting for kube-controller-manager to check it"
        if not problem:
            return ApplyResult(True)
        return ApplyResult(False, True, problem, unready=True, updated_pods=count_updated_pods(live))

    async def _is_offline(self, node: str) -> bool:
        with suppress(ApiFailure):
            return is_node_offline(await self._spec_api.read(f"/api/v1/nodes/{node}"))
        return False

    async def _patch(self, path: str, patch: dict[str, Any]) -> ApplyResult:
        """Send a merge patch for a Node, and remove the labels and taints that Fairlead no longer manages."""
        target = f"{path}?fieldManager={MANAGER}"
        try:
            # Most Nodes have no managed keys, which the response to the patch confirms without a second request.
            live = await (self._api.read(path) if needs_live_node(patch) else self._api.patch(target, patch))
            if needs_live_node(patch) or MANAGED_KEYS in get_annotations(live):
                await self._api.patch(target, complete_node_patch(patch, live))
        except ApiFailure as failure:
            return interpret_failure(failure, path)
        return ApplyResult(True)

    async def remove(self, path: str) -> ApplyResult:
        """Delete an object. An object that is already gone counts as a success."""
        try:
            if not await is_mounted_by_ingress(self._api, path):
                await self._api.delete(path, propagationPolicy="Background")
        except ApiFailure as failure:
            return interpret_failure(failure, path)
        return ApplyResult(True)

    async def prune(self, path: str) -> ApplyResult:
        """Delete an object that was dropped from the manifests, or report why it is kept."""
        try:
            reason = await self._manifests.prune(path)
        except ApiFailure as failure:
            return interpret_failure(failure, path)
        return ApplyResult(True, message=f"{KEPT_BECAUSE}{reason}." if reason else "")

    def close(self) -> None:
        """Stop the HTTP clients' threads and close their connections."""
        self._calls.close()
        self._spec_calls.close()


def interpret_failure(failure: ApiFailure, path: str) -> ApplyResult:
    """Convert a failed request for the object at `path` to a retry or a permanent failure."""
    status, body = failure.status, failure.body
    if status == NO_RESPONSE:
        message = f"cannot update {path}: {describe_failure(status, body)}"
    else:
        message = f"the API server returned HTTP {status} for {path}: {_describe_rejection(status, body, path)}"
    if is_temporary(status, body, OBJECT_RULES):
        return ApplyResult(False, True, f"{message} (will retry)")
    return ApplyResult(False, False, f"{message.rstrip('.')}. Fix the object's manifest.")


def _describe_rejection(status: int, body: str, path: str) -> str:
    """Return why the API server rejected an object, withholding the reason for Secrets.

    The API server quotes invalid values, and this message ends up in the event log.
    """
    if path.split("/")[-2:-1] == ["secrets"] and status not in _STATUSES_WITHOUT_VALUES:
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
