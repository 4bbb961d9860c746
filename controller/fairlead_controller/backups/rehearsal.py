"""Rehearses a revision: starts its control plane on a snapshot, in temporary containers on a control plane node."""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import partial

from fairlead.agent.v1 import images_pb2, rehearsal_pb2, session_pb2
from fairlead_controller.backups.dependencies import BackupDependencies
from fairlead_controller.backups.discovery import NodeScanner
from fairlead_controller.backups.members import (
    Member,
    list_connected_members,
    require_running_cluster,
    run_with_failover,
)
from fairlead_controller.backups.policy.rehearsal import build_rehearsal_request
from fairlead_controller.backups.policy.state import build_node_copy
from fairlead_controller.backups.records import SnapshotRecords
from fairlead_controller.backups.secret_keys import build_missing_keys_error, read_snapshot_keys
from fairlead_controller.model.backups.snapshot import SnapshotRecord
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.event import Event
from fairlead_controller.model.node import Node
from fairlead_wire.errors import Refused
from fairlead_wire.protocol.codec import from_message, to_message
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.verification import RehearsalReport, RehearsalRequest
from fairlead_wire.reasons import Reason

REHEARSAL_TIMEOUT_SECONDS = 1800.0
"""Longer than the agent's own limit, which includes the download of the snapshot."""
FETCH_TIMEOUT_SECONDS = 1830.0
MAX_LISTED_PROBLEMS = 3


@dataclass(frozen=True)
class Rehearsal:
    """A completed rehearsal. `emulated_version` is set if it tested a minor upgrade."""

    record: SnapshotRecord
    node: str
    kubernetes_version: str
    emulated_version: str
    report: RehearsalReport

    def describe_problems(self) -> str:
        """Return the first problems in one line without a final period, or "" if the rehearsal passed."""
        problems = self.report.problems
        omitted = len(problems) - MAX_LISTED_PROBLEMS
        return "; ".join(map(str, problems[:MAX_LISTED_PROBLEMS])) + (f"; and {omitted} more" if omitted > 0 else "")


class Rehearser:
    """Runs a rehearsal on one control plane node, with failover to the others."""

    def __init__(self, deps: BackupDependencies, records: SnapshotRecords, scanner: NodeScanner) -> None:
        self._deps, self._records, self._scanner = deps, records, scanner

    async def list_capable_members(self, name: str) -> list[Member]:
        """Return the connected nodes that can rehearse. Raises `FairleadError` if the cluster allows no rehearsal."""
        cluster = require_running_cluster(name, await self._records.read_state(name))
        members = await list_connected_members(self._deps, cluster)
        capable = [member for member in members if Capability.REHEARSAL in member.node.facts.capabilities]
        if members and not capable:
            raise Refused(
                f"The agents on the control plane nodes of cluster {name} are too old to run a rehearsal.",
                "Upgrade the agents to the controller's version, as described in docs/reference/upgrade-fairlead.md.",
                reason=Reason.AGENT_TOO_OLD,
            )
        return capable

    async def rehearse(self, target: Cluster, record: SnapshotRecord, principal: str) -> Rehearsal:
        """Rehearse a stored or candidate revision and record an event. Raises `FairleadError` if no node can."""
        members = await self.list_capable_members(target.name)
        slow_ids = self._deps.sessions.get_slow_ids()
        members.sort(
            key=lambda member: (
                not member.is_healthy,
                member.node.id in slow_ids,
                build_node_copy(member.node) not in record.copies,
            )
        )
        state = await self._deps.reconciler.read_state(target)
        keys = await self._deps.store.read(partial(read_snapshot_keys, record=record))
        if keys.missing_ids:
            raise build_missing_keys_error(record, keys, "rehearse on")
        state = replace(state, pki=keys.add_to_pki(state.pki))

        async def run_on(node: Node) -> Rehearsal:
            request = build_rehearsal_request(state, node.id, record)
            await self._fetch_images(node, request, target.spec.spec.kubernetes)
            report = await self._execute(target.name, node, request)
            return Rehearsal(record, node.name, target.spec.spec.kubernetes, request.emulated_version, report)

        with self._records.protect(record.name):
            rehearsal = await run_with_failover(target.name, members, run_on)
        message = (
            f"Rehearsed Kubernetes {rehearsal.kubernetes_version} on etcd snapshot {record.name}: "
            f"{rehearsal.describe_problems() or f'passed with {rehearsal.report.objects} objects'}."
        )
        event = Event("rehearsal-completed", message, target.name, rehearsal.node, principal=principal)
        await self._records.add_event(event)
        return rehearsal

    async def _fetch_images(self, node: Node, request: RehearsalRequest, version: str) -> None:
        """Pull the images that the node does not have. Raises `Refused` with all that cannot be pulled."""
        failures = []
        for task in request.tasks:
            instruction = session_pb2.Instruction(fetch_image=images_pb2.FetchImage(reference=task.image))
            try:
                await self._deps.instructions.execute(node.id, instruction, FETCH_TIMEOUT_SECONDS)
            except Refused as error:
                failures.append((task.image, error.message))
        if failures:
            raise Refused(
                f"The rehearsal requires images that are missing: {', '.join(image for image, _ in failures)}. "
                f"{failures[0][1]}",
                f"Run `fairlead images bundle import FILE` with a bundle that contains Kubernetes {version}.",
                reason=Reason.IMAGE_NOT_PULLED,
            )

    async def _execute(self, cluster: str, node: Node, request: RehearsalRequest) -> RehearsalReport:
        instruction = session_pb2.Instruction(rehearse_snapshot=to_message(request, rehearsal_pb2.RehearseSnapshot))
        try:
            result = await self._deps.instructions.execute(node.id, instruction, REHEARSAL_TIMEOUT_SECONDS)
        finally:
            self._scanner.invalidate(cluster, node.id)  # the node keeps a snapshot that it downloaded
        if not result.HasField("rehearsal"):
            raise Refused("The agent reported no rehearsal result.", "Try again.")
        return from_message(result.rehearsal, RehearsalReport)
