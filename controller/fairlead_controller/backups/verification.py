"""Tests snapshots in a temporary etcd and API server on a control plane node, and records the result."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial

import structlog

from fairlead.agent.v1 import actions_pb2, session_pb2, verification_pb2
from fairlead_controller.backups.copies import SnapshotCopies
from fairlead_controller.backups.dependencies import BackupDependencies
from fairlead_controller.backups.discovery import NodeScanner
from fairlead_controller.backups.members import (
    list_connected_members,
    require_disk_space,
    require_running_cluster,
    run_with_failover,
)
from fairlead_controller.backups.policy.state import VERIFICATION_SIZE_FACTOR, build_node_copy
from fairlead_controller.backups.records import SYSTEM, SnapshotRecords, build_not_found_error
from fairlead_controller.backups.secret_keys import build_missing_keys_error, read_sandbox_config, read_snapshot_keys
from fairlead_controller.concurrency.background import BackgroundTasks
from fairlead_controller.model.backups.snapshot import SnapshotCopy, SnapshotRecord, Verification
from fairlead_controller.model.event import Event
from fairlead_controller.model.node import Node
from fairlead_wire.errors import FairleadError, Refused
from fairlead_wire.protocol.actions import Reconciliation
from fairlead_wire.protocol.codec import from_message, to_message
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.verification import SnapshotComparison, VerificationReport
from fairlead_wire.reasons import Reason

_log = structlog.get_logger(__name__)

TEST_TIMEOUT_SECONDS = 1800.0
"""The node may have to download and restore 8 GiB, and it runs the temporary containers with a low priority."""


@dataclass(frozen=True)
class SnapshotResult:
    """A snapshot's record after a request, and the problems that did not make the request fail."""

    record: SnapshotRecord
    warnings: tuple[str, ...] = ()


class SnapshotVerifier:
    """Verifies one snapshot of a cluster at a time, so that its control plane is not overloaded."""

    def __init__(
        self,
        deps: BackupDependencies,
        records: SnapshotRecords,
        copies: SnapshotCopies,
        scanner: NodeScanner,
        background: BackgroundTasks,
    ) -> None:
        self._deps, self._records, self._copies = deps, records, copies
        self._scanner, self._background = scanner, background
        self._locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)

    async def verify(self, record: SnapshotRecord, principal: str = SYSTEM) -> SnapshotRecord:
        """Test a snapshot and return its updated record. Raises `FairleadError` if no node could run the test.

        A snapshot that passes without a missing key does not need that key. One that fails may be intact.
        """
        with self._records.protect(record.name):
            async with self._locks[record.cluster]:
                keys = await self._deps.store.read(partial(read_snapshot_keys, record=record))
                config = await self._deps.store.read(partial(read_sandbox_config, cluster=record.cluster, keys=keys))
                report = await self._run_test(record, config, is_automatic=principal == SYSTEM)
                if keys.missing_ids:
                    if report.failure:
                        raise build_missing_keys_error(record, keys, "verify")
                    key_ids = tuple(version.id for version in keys.available)
                    await self._records.update(record.name, partial(replace, secret_key_ids=key_ids))
                return await self._store_report(record, report, principal)

    async def verify_with_copies(self, record: SnapshotRecord, principal: str) -> SnapshotResult:
        """Check the checksum of every copy, discard the damaged copies if one is intact, and test the snapshot."""
        with self._records.protect(record.name):
            problems = await self._copies.check(record, record.copies)
            if len(problems) < len(record.copies):
                await self._copies.discard_damaged(record, problems)
            elif all(problem.is_damage for problem in problems):
                report = VerificationReport(failure=" ".join(map(str, problems)))
                return SnapshotResult(await self._store_report(record, report, principal))
            return SnapshotResult(await self.verify(record, principal), tuple(map(str, problems)))

    async def compare(
        self,
        record: SnapshotRecord,
        node_id: str,
        settings: Reconciliation | None = None,
        image_repositories: Sequence[str] = (),
    ) -> SnapshotComparison:
        """Compare a snapshot with a node's etcd member. Raises `FairleadError` if the node cannot."""
        request = verification_pb2.CompareSnapshot(
            name=record.name, sha256=record.snapshot.sha256, image_repositories=image_repositories
        )
        if settings is not None:
            request.reconciliation.CopyFrom(to_message(settings, actions_pb2.Reconciliation))
            request.encryption_config = await self._deps.store.read(
                lambda repositories: read_sandbox_config(
                    repositories, record.cluster, read_snapshot_keys(repositories, record)
                )
            )
        with self._records.protect(record.name):
            result = await self._execute(record, node_id, session_pb2.Instruction(compare_snapshot=request))
        return from_message(result.comparison, SnapshotComparison)

    async def _run_test(
        self, record: SnapshotRecord, encryption_config: bytes, is_automatic: bool
    ) -> VerificationReport:
        """Run the test on a healthy node, preferably one that does not need to download the snapshot."""
        state = await self._records.read_state(record.cluster)
        if state.cluster is None:
            raise Refused(
                f"Snapshot {record.name} cannot be verified, because cluster {record.cluster} has been deleted.",
                f"Create the cluster again, or run `fairlead backup snapshot export {record.name} --out FILE`.",
                reason=Reason.CLUSTER_NOT_FOUND,
            )
        if state.is_from_later_minor(record):
            raise Refused(
                f"Snapshot {record.name} cannot be verified, because it is from Kubernetes "
                f"{record.kubernetes_version} and cluster {record.cluster} runs an earlier minor version.",
                f"Run `fairlead cluster rehearse -f FILE --snapshot {record.name}` with a spec for that version.",
                reason=Reason.SNAPSHOT_INCOMPATIBLE,
            )
        members = await list_connected_members(self._deps, require_running_cluster(record.cluster, state))
        needed = Capability.SECURE_DEFAULTS if encryption_config else Capability.SNAPSHOT_VERIFICATION
        capable = [member for member in members if needed in member.node.facts.capabilities]
        if members and not capable:
            raise Refused(
                f"The agents on the control plane nodes of cluster {record.cluster} are too old to verify snapshots.",
                "Upgrade the agents to the controller's version, as described in docs/reference/upgrade-fairlead.md.",
                reason=Reason.AGENT_TOO_OLD,
            )
        capable.sort(key=lambda member: (not member.is_healthy, build_node_copy(member.node) not in record.copies))

        async def run_on(node: Node) -> VerificationReport:
            if is_automatic:
                downloads = 0 if build_node_copy(node) in record.copies else 1
                require_disk_space(state, node, (VERIFICATION_SIZE_FACTOR + downloads) * record.snapshot.size_bytes)
            request = verification_pb2.VerifySnapshot(
                name=record.name, sha256=record.snapshot.sha256, encryption_config=encryption_config
            )
            result = await self._execute(record, node.id, session_pb2.Instruction(verify_snapshot=request))
            if not result.HasField("verification"):
                raise Refused("The agent reported no verification result.", "Try again.")
            return from_message(result.verification, VerificationReport)

        return await run_with_failover(record.cluster, capable, run_on)

    async def _execute(
        self, record: SnapshotRecord, node_id: str, instruction: session_pb2.Instruction
    ) -> session_pb2.InstructionResult:
        try:
            return await self._deps.instructions.execute(node_id, instruction, TEST_TIMEOUT_SECONDS)
        finally:
            self._scanner.invalidate(record.cluster, node_id)  # the node keeps a snapshot that it downloaded

    async def _store_report(self, record: SnapshotRecord, report: VerificationReport, principal: str) -> SnapshotRecord:
        verification = Verification(self._deps.clock.now(), report.objects, report.failure)
        kind, message = "snapshot-verified", f"Verified etcd snapshot {record.name}: {report.objects} objects."
        if report.failure:
            kind, message = "snapshot-damaged", f"etcd snapshot {record.name} failed verification: {report.failure}"
        event = Event(kind, message, record.cluster, principal=principal)
        updated = await self._records.update(
            record.name, lambda current: replace(current, verification=verification), event
        )
        if updated is None or updated.is_deleted:
            raise build_not_found_error(record.name)
        for copy in (*map(SnapshotCopy, await self._deps.get_storages()), *updated.replicas):
            self._background.start(self._publish(record.name, copy), f"update record {record.name}")
        return updated

    async def _publish(self, name: str, copy: SnapshotCopy) -> None:
        """Store the result next to a copy. If that fails, a restored controller only repeats the verification."""
        try:
            await self._copies.update_stored_record(name, copy)
        except FairleadError as error:
            _log.warning("cannot store a verification result", snapshot=name, error=error.message)
