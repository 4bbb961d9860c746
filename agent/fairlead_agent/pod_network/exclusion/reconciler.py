"""Publishes this node's failed connectivity checks, and excludes the node while it alone is isolated.

Each agent changes only its own Node and pods, so there is one writer and no need for the controller. A node whose
checks pass sends no requests. An exclusion has three parts:

1. The NetworkUnavailable condition, which stops the scheduler and MetalLB. flannel clears it at every start, and the
   agent sets it again.
2. A label, which removes the ingress pod.
3. The deletion of the pods that can move. Nothing else removes a ready pod from its Services. A NoExecute taint would
   also delete pods that nothing recreates, and would act again after an etcd restore.

A verdict takes effect after it has lasted for `HOLD_SECONDS` with the API server responding. The other agents publish
their reports in that time. The timer is in memory, so a restarted agent keeps the Node as it is for that long.
"""

from __future__ import annotations

import asyncio
import json
import logging
import time
from collections.abc import Callable
from datetime import UTC, datetime
from math import inf
from typing import Any

from fairlead_agent.http_client import HttpClient
from fairlead_agent.kubernetes.client import METADATA_ONLY, KubernetesApi
from fairlead_agent.kubernetes.errors import ApiFailure
from fairlead_agent.machine.connectivity import CHECK_INTERVAL_SECONDS
from fairlead_agent.machine.view import Moment, View
from fairlead_agent.pod_network.exclusion.verdict import (
    Object,
    Report,
    Verdict,
    has_exclusion_condition,
    has_exclusion_label,
    has_network_taint,
    is_witness,
    judge_isolated_node,
    must_leave,
    read_report,
    summarize_checks,
    summarize_missing_checks,
)
from fairlead_wire.protocol import node_exclusion as names
from fairlead_wire.protocol.conditions import NETWORK_UNAVAILABLE

HOLD_SECONDS = 30.0
"""Longer than a repair of the host's rules and routes."""
STARTUP_SECONDS = 60.0
"""How long flannel may take to start after a boot. The time of an overload does not count."""
SLOW_INTERVAL_SECONDS = 30.0
"""The interval once a verdict has taken effect, because a round can list all Nodes."""
_NODES = "/api/v1/nodes"
_STRATEGIC_MERGE_TYPE = "application/strategic-merge-patch+json"
_log = logging.getLogger(__name__)


class NodeExclusion:
    """Keeps pods and traffic away from this node while its pod network is broken.

    `as_flannel` has flannel's identity, which may list Nodes and patch their status. `as_kubelet` has the kubelet's,
    which may delete this node's pods. `emit_event` receives a kind and a message.
    """

    def __init__(
        self,
        as_flannel: HttpClient,
        as_kubelet: HttpClient,
        get_view: Callable[[], View],
        emit_event: Callable[[str, str], None],
    ) -> None:
        self._nodes = KubernetesApi(as_flannel)
        self._pods = KubernetesApi(as_kubelet)
        self._get_view = get_view
        self._emit_event = emit_event
        self._unknown_since = inf
        self._verdict: Verdict | None = None
        self._verdict_since = inf
        self._inputs: object = None
        self._due = -inf
        self._leaving_pods: list[Object] | None = None

    async def run(self) -> None:
        """Run rounds until canceled, at the same ticks as the probes."""
        monotonic = asyncio.get_running_loop().time
        while True:
            await self.reconcile(Moment(monotonic(), time.time()))
            await asyncio.sleep(CHECK_INTERVAL_SECONDS - monotonic() % CHECK_INTERVAL_SECONDS)

    async def reconcile(self, now: Moment) -> None:
        """Run one round."""
        view = self._get_view()
        report = self._build_report(view, now)
        is_paused = view.is_leaving or view.is_restoring or view.is_stopped("kubelet")
        if is_paused or report is None or view.node is None or (report == Report() and not view.node.network_marks):
            self._verdict = None
            return
        inputs = (report, view.node)
        if self._verdict is not None and inputs == self._inputs and now.monotonic < self._due:
            return
        self._inputs = inputs
        try:
            await self._update_node(view.assignment.node, report, now)
        except ApiFailure as failure:
            _log.debug("cannot publish the state of the pod network: %s", failure)
            self._verdict = None
        is_settled = now.monotonic - self._verdict_since > 2 * HOLD_SECONDS
        self._due = now.monotonic + SLOW_INTERVAL_SECONDS if is_settled else -inf

    def _build_report(self, view: View, now: Moment) -> Report | None:
        """Return the report to publish, or None to keep the published one."""
        if (report := summarize_checks(view)) is not None:
            self._unknown_since = inf
            return report
        self._unknown_since = min(self._unknown_since, now.monotonic)
        is_overdue = now.monotonic >= view.compute_deadline(self._unknown_since, STARTUP_SECONDS)
        return summarize_missing_checks(view) if is_overdue else None

    async def _update_node(self, name: str, report: Report, now: Moment) -> None:
        node = await self._nodes.read(f"{_NODES}/{name}")
        if read_report(node) != report:
            labels = {names.REPORT_LABEL: report.label or None}
            annotations = {names.UNREACHABLE_ANNOTATION: report.unreachable or None}
            await self._patch_status(name, {"metadata": {"labels": labels, "annotations": annotations}})
        verdict = await self._find_verdict(node) if report.label == names.ISOLATED else Verdict.ADMIT
        if verdict is not self._verdict:
            self._verdict = verdict
            self._verdict_since = now.monotonic
        confirmed = verdict if now.monotonic - self._verdict_since >= HOLD_SECONDS else Verdict.UNDECIDED
        is_excluded = has_exclusion_label(node) if confirmed is Verdict.UNDECIDED else confirmed is Verdict.EXCLUDE
        if (has_exclusion_label(node), has_exclusion_condition(node)) != (is_excluded, is_excluded):
            await self._set_exclusion(node, is_excluded, now)
        elif confirmed is Verdict.EXCLUDE and has_network_taint(node):
            await self._delete_pods(name)

    async def _find_verdict(self, node: Object) -> Verdict:
        """Judge this isolated node. In a shared fault, all agents do so, and none needs the list of all Nodes."""
        if not has_exclusion_label(node):
            selector = f"{names.REPORT_LABEL}={names.WITNESS}"
            witnesses = self._nodes.list_items(_NODES, METADATA_ONLY, labelSelector=selector)
            if not [other async for other in witnesses if is_witness(other, node["metadata"]["name"])]:
                return Verdict.ADMIT
        return judge_isolated_node(node, [other async for other in self._nodes.list_items(_NODES)])

    async def _set_exclusion(self, node: Object, is_excluded: bool, now: Moment) -> None:
        name = node["metadata"]["name"]
        patch: dict[str, Any] = {"metadata": {"labels": {names.EXCLUDED_LABEL: "true" if is_excluded else None}}}
        if is_excluded or has_exclusion_condition(node):
            patch["status"] = {"conditions": [_build_condition(is_excluded, now)]}
        await self._patch_status(name, patch)
        self._leaving_pods = None
        if not is_excluded:
            self._emit_event("node-readmitted", f"{name} accepts pods and ingress traffic again.")
        elif not has_exclusion_label(node):
            message = f"Pods on {name} cannot reach other nodes. Moving its pods, and stopping its ingress."
            self._emit_event("node-excluded", message)

    async def _delete_pods(self, name: str) -> None:
        """Delete the pods that the node had when it was tainted.

        They are listed only once, because a pod template with `nodeName` would return again and again. An eviction
        would be refused by a PodDisruptionBudget, which counts these unreachable pods as available.
        """
        if self._leaving_pods is None:
            pods = self._pods.list_items("/api/v1/pods", fieldSelector=f"spec.nodeName={name}")
            self._leaving_pods = [pod["metadata"] async for pod in pods if must_leave(pod)]
        self._leaving_pods = [pod for pod in self._leaving_pods if not await self._try_deletion(pod)]

    async def _try_deletion(self, metadata: Object) -> bool:
        """Delete a pod gracefully, and return whether that is done. One protected pod must not keep the others."""
        path = f"/api/v1/namespaces/{metadata['namespace']}/pods/{metadata['name']}"
        try:
            await self._pods.delete(path, preconditions={"uid": metadata["uid"]})
        except ApiFailure as failure:
            _log.warning("cannot move a pod away from the broken pod network: %s", failure)
            return failure.status == 409  # The name belongs to a new pod.
        return True

    async def _patch_status(self, name: str, patch: Object) -> None:
        """Patch a Node's status, which includes its labels and annotations. Other conditions are kept."""
        target = f"{_NODES}/{name}/status?fieldManager=fairlead-network"
        await self._nodes.send("PATCH", target, json.dumps(patch), _STRATEGIC_MERGE_TYPE)


def _build_condition(is_excluded: bool, now: Moment) -> dict[str, str]:
    timestamp = f"{datetime.fromtimestamp(now.wall, UTC):%Y-%m-%dT%H:%M:%SZ}"
    return {
        "type": NETWORK_UNAVAILABLE,
        "status": str(is_excluded),
        "reason": names.CONDITION_REASON if is_excluded else "FairleadReadmitted",
        "message": "Pods on this node cannot reach other nodes" if is_excluded else "The node is no longer excluded",
        "lastHeartbeatTime": timestamp,
        "lastTransitionTime": timestamp,
    }
