"""Handles requests to restore a snapshot, to recover from quorum loss, and to confirm or undo either."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from functools import partial
from typing import TypeVar

from fairlead.api.v1 import restores_pb2
from fairlead_controller.api.actions.accept_changes import ChangeAcceptor
from fairlead_controller.api.actions.restore import acceptance
from fairlead_controller.api.actions.restore.acceptance import PhaseChange
from fairlead_controller.api.actions.restore.comparison import (
    add_reconciliation,
    compare_with_cluster,
    is_from_this_cluster,
)
from fairlead_controller.api.actions.restore.control_plane import rename_control_plane
from fairlead_controller.api.actions.restore.image_builds import (
    check_required_builds,
    list_lost_images,
    replace_lost_builds,
)
from fairlead_controller.api.actions.restore.preview import Comparison, PlannedRestore, build_preview
from fairlead_controller.api.actions.restore.reachability import NodeProber
from fairlead_controller.api.actions.restore.secret_keys import choose_restore_keys
from fairlead_controller.api.actions.restore.versions import build_revision, check_source, read_source_revision
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.resource_names import CLUSTERS, format_resource_name
from fairlead_controller.backups.secret_keys import read_snapshot_keys
from fairlead_controller.model.backups.snapshot import SnapshotRecord
from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.operation import Operation, OperationKind, OperationState
from fairlead_controller.model.phased_operation import PhasedOperation
from fairlead_controller.plan.operations import lifecycle
from fairlead_controller.plan.operations.restore import progress, restore_members, restore_requests, restore_versions
from fairlead_controller.volumes.cluster.drill import is_drill
from fairlead_wire.errors import Invalid, Missing, Refused
from fairlead_wire.images.tenant_names import TENANT_DOMAIN
from fairlead_wire.reasons import Reason

T = TypeVar("T")
MAX_ATTEMPTS = 3
ABORT_TOKEN_PREFIX = "abort-"  # noqa: S105


@dataclass(frozen=True)
class RequestOptions:
    """The fields of the requests to restore, recover and undo."""

    validate_only: bool = False
    request_id: str = ""
    preview_token: str = ""
    prunes: bool = False
    skips_reconciliation: bool = False
    control_plane_nodes: tuple[str, ...] = ()


@dataclass(frozen=True)
class RestoreResult:
    """A request's operation, or its preview. `aborts` is set if an undo rolls back a running operation."""

    operation: Operation | None = None
    preview: restores_pb2.RestorePreview | None = None
    aborts: bool = False
    notes: tuple[str, ...] = ()


class Restorer:
    """Previews and accepts restores, recoveries, confirmations and undos. The reconciler performs them."""

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps, self._prober = deps, NodeProber(deps)

    async def restore(self, snapshot: str, cluster: str, options: RequestOptions) -> RestoreResult:
        """Restore a snapshot into its cluster. If `cluster` is not empty, it must be that cluster."""
        if previous := await self._find_previous_result(options):
            return previous
        record = await self._deps.backups.find(snapshot)
        await self._check_target(record, cluster)
        return await _retry_conflicts(
            partial(self._start, record.cluster, record, options, acceptance.RESTORE_ACCEPTED)
        )

    async def recover(self, cluster: str, options: RequestOptions) -> RestoreResult:
        """Recover a cluster from the surviving etcd member with the newest data."""
        if previous := await self._find_previous_result(options):
            return previous
        return await _retry_conflicts(partial(self._start, cluster, None, options, acceptance.RECOVERY_ACCEPTED))

    async def confirm(self, cluster: str) -> Operation:
        """Confirm a completed restore or recovery, and return its operation."""

        async def store_confirmation() -> Operation:
            state = await self._prober.read_state(cluster)
            phased = restore_requests.plan_confirmation(state, self._deps.clock.now())
            message = f"Confirmed the restored data of cluster {cluster}."
            return await self._change_phase(PhaseChange(state, phased, acceptance.RESTORE_CONFIRMED, message))

        return await _retry_conflicts(store_confirmation)

    async def undo(self, cluster: str, options: RequestOptions) -> RestoreResult:
        """Abort a restore or recovery. After its point of no return, restore the state that it saved."""
        if previous := await self._find_previous_result(options):
            return previous
        return await _retry_conflicts(partial(self._undo, cluster, options))

    async def _undo(self, name: str, options: RequestOptions) -> RestoreResult:
        if rolled_back := await self._find_rolled_back(name, options):
            return RestoreResult(rolled_back, aborts=True)
        state = await self._prober.read_state(name)
        cluster, phased = state.cluster, state.cluster.phased
        if phased is None or not (progress.is_running(cluster) or progress.awaits_confirmation(cluster)):
            raise Refused(
                f"Cluster {name} has no restore that is running or awaits confirmation.",
                f"To return to an earlier state, restore a snapshot from `fairlead backup snapshot ls {name}`.",
                reason=Reason.NO_RESTORE,
            )
        operation = await self._read_operation(phased)
        if progress.is_rolling_back(cluster):
            return RestoreResult(operation, aborts=True)
        is_attaching = _can_finish(state, phased) and not options.preview_token.startswith(ABORT_TOKEN_PREFIX)
        is_verifying = not phased.is_running and operation.state is OperationState.RUNNING
        is_active = is_attaching or is_verifying
        if is_active and await self._deps.store.read(partial(acceptance.is_undo, operation=operation)):
            return RestoreResult(operation)  # A repeated undo must not undo the first one.
        if progress.can_abort(cluster):
            return await self._abort(state, operation, options)
        if not phased.restore.undo_snapshot:
            raise Refused(
                f"The restore of cluster {name} cannot be undone, because no previous state could be saved.",
                f"To restore another snapshot, choose one from `fairlead backup snapshot ls {name}`.",
                reason=Reason.NO_RESTORE,
            )
        record = await self._deps.backups.find(phased.restore.undo_snapshot)
        return await self._start(name, record, options, acceptance.RESTORE_UNDONE)

    async def _abort(self, state: ClusterState, operation: Operation, options: RequestOptions) -> RestoreResult:
        """Roll back an operation that has not reached its point of no return, or preview that."""
        name, token = state.cluster.name, f"{ABORT_TOKEN_PREFIX}{operation.id}"
        phased = restore_requests.plan_abort(state, self._deps.clock.now())
        if options.validate_only:
            preview = restores_pb2.RestorePreview(cluster=format_resource_name(CLUSTERS, name), token=token)
            preview.effects.extend(restore_members.warn_of_rollback(state.cluster, state.fleet.nodes_by_id.keys()))
            return RestoreResult(operation, preview, aborts=True)
        _check_token(options, token)
        change = PhaseChange(state, phased, acceptance.RESTORE_UNDONE, f"Aborted {operation.subject}.")
        return RestoreResult(await self._change_phase(change), aborts=True)

    async def _find_rolled_back(self, cluster: str, options: RequestOptions) -> Operation | None:
        """Return the operation of a previewed abort if it has already rolled back."""
        operation_id = options.preview_token.removeprefix(ABORT_TOKEN_PREFIX)
        operation = await self._deps.store.read(lambda repositories: repositories.operations.get(operation_id))
        has_failed = operation is not None and (operation.cluster, operation.state) == (cluster, OperationState.FAILED)
        return operation if has_failed else None

    async def _start(
        self, cluster: str, record: SnapshotRecord | None, options: RequestOptions, event_kind: str
    ) -> RestoreResult:
        """Preview or start a restore, or a recovery if `record` is None. A repeated request returns its operation."""
        state = await self._prober.read_probed_state(cluster)
        running = _find_same_operation(state, record) or await self._find_verifying_restore(state, record)
        is_renamed = options.control_plane_nodes != state.cluster.spec.spec.control_plane.nodes
        names = options.control_plane_nodes if is_renamed else ()
        if running is not None:
            drops_reconciliation = options.skips_reconciliation and running.restore.reconciliation is not None
            if not names and not drops_reconciliation:
                return RestoreResult(await self._read_operation(running))

        planned = await self._plan(state, record, names)
        if planned.phased.restore.needs_server:  # The first plan has chosen new servers, which are not probed yet.
            state = await self._prober.read_probed_state(cluster, planned.member_ids)
            planned = await self._plan(state, record, names)
        is_own = record is None or await self._deps.store.read(partial(is_from_this_cluster, record=record))
        if not options.skips_reconciliation:
            planned = await add_reconciliation(self._deps, planned, prunes=is_own or options.prunes)

        if options.validate_only:
            return RestoreResult(preview=await self._preview(planned))
        # The first phase checks the file before anything stops, but not whether it suits this cluster.
        if record is not None and not is_own and not options.preview_token:
            await compare_with_cluster(self._deps, planned, record)
        _check_token(options, planned.token)
        acceptor = ChangeAcceptor(self._deps.clock, options.request_id)
        store = partial(acceptance.store_restore, acceptor=acceptor, planned=planned, event_kind=event_kind)
        operation, notes = await acceptor.submit_with_notes(self._deps, store)
        return RestoreResult(operation, notes=tuple(notes))

    async def _find_verifying_restore(
        self, state: ClusterState, record: SnapshotRecord | None
    ) -> PhasedOperation | None:
        """Return the restore of a snapshot if its phases have ended, but its operation is still running."""
        phased = state.cluster.phased
        if record is None or phased is None or phased.is_running:
            return None
        operation = await self._read_operation(phased)
        is_verifying = operation.state is OperationState.RUNNING and phased.restore.snapshot == record.name
        return phased if is_verifying else None

    async def _preview(self, planned: PlannedRestore) -> restores_pb2.RestorePreview:
        planned = replace(planned, is_drill=await self._deps.store.read(is_drill))
        if planned.record is None:
            return build_preview(planned, Comparison())
        comparison = await compare_with_cluster(self._deps, planned, planned.record)
        hosts = (reference.partition("/")[0] for reference in self._deps.images.expected.tags)
        planned = replace(planned, has_tenant_images=any(host.endswith(TENANT_DOMAIN) for host in hosts))
        return build_preview(planned, comparison)

    async def _plan(
        self, state: ClusterState, record: SnapshotRecord | None, new_names: tuple[str, ...]
    ) -> PlannedRestore:
        """Choose the members and the first phase of a restore, or of a recovery if `record` is None."""
        cluster = state.cluster
        records = await self._deps.store.read(lambda repositories: repositories.snapshots.all(cluster.name))
        operation_id, now = self._deps.clock.random_bytes(6).hex(), self._deps.clock.now()
        revision = restore_requests.estimate_revision(records, now)
        if record is None:
            phased = restore_requests.plan_recovery(state, revision, operation_id, now)
            return PlannedRestore(state, phased, lifecycle.start_restore(cluster, phased))
        source = await self._deps.store.read(partial(read_source_revision, cluster=cluster, record=record))
        check_source(cluster, source, record.name)
        change = restore_versions.plan_version_change(cluster, source)
        restored, spec_yaml = await self._deps.store.read(
            partial(build_revision, cluster=cluster, source=source, schemas=self._deps.get_option_schema)
        )
        if new_names:
            restored, spec_yaml = await asyncio.to_thread(rename_control_plane, state, restored, spec_yaml, new_names)
        if restore_versions.is_newer_minor(restored.spec.spec.kubernetes, cluster.spec.spec.kubernetes):
            record = replace(record, verification=None)  # The cluster's older etcd may have failed to read it.
        phased = restore_requests.plan_restore(replace(state, cluster=restored), record, revision, operation_id, now)
        keys = await self._deps.store.read(partial(read_snapshot_keys, record=record))
        keys = choose_restore_keys(state, restored, record, keys)
        rebuilt_images: tuple[str, ...] = ()
        if needs_images := phased.restore.needs_server and bool(self._deps.images.registry):
            restored, rebuilt_images = replace_lost_builds(state, restored, self._deps.images.get_platform_images)
        renamed_from = cluster.revision if new_names or rebuilt_images else 0
        if cluster.phased and (progress.can_abort(cluster) or progress.is_rolling_back(cluster)):
            renamed_from = cluster.phased.renamed_from or renamed_from  # A superseded restore never rolls back.
        phased = replace(phased, version_change=change, renamed_from=renamed_from)
        planned = PlannedRestore(
            state, phased, lifecycle.start_restore(restored, phased), record, keys, spec_yaml, rebuilt_images
        )
        if needs_images:
            await check_required_builds(self._deps, planned)
            planned = replace(planned, lost_images=list_lost_images(restored, self._deps.images.get_platform_images))
        return planned

    async def _check_target(self, record: SnapshotRecord, cluster: str) -> None:
        """Raise `Invalid` for a snapshot of another cluster, and `Missing` if its cluster no longer exists."""
        if cluster not in ("", record.cluster):
            raise Invalid(
                f"Snapshot {record.name} belongs to cluster {record.cluster}, not to {cluster}.",
                f"Choose a snapshot from `fairlead backup snapshot ls {cluster}`.",
                reason=Reason.SNAPSHOT_INCOMPATIBLE,
            )
        if await self._deps.store.read(lambda repositories: repositories.clusters.get(record.cluster)) is None:
            raise Missing(
                f"Snapshot {record.name} belongs to cluster {record.cluster}, which does not exist.",
                "Create the cluster with `fairlead apply -f cluster.yaml`, then restore the snapshot.",
                reason=Reason.CLUSTER_NOT_FOUND,
            )

    async def _find_previous_result(self, options: RequestOptions) -> RestoreResult | None:
        """Return the result of an earlier call with the same request ID, if there was one."""
        if options.validate_only:
            return None
        previous = await self._deps.store.read(
            ChangeAcceptor(self._deps.clock, options.request_id).find_previous_result
        )
        return RestoreResult(previous.operation) if previous else None

    async def _read_operation(self, phased: PhasedOperation) -> Operation:
        return await self._deps.store.read(partial(acceptance.require_operation, operation_id=phased.operation_id))

    async def _change_phase(self, change: PhaseChange) -> Operation:
        store = partial(acceptance.store_phase_change, change=change, at=self._deps.clock.now())
        return await ChangeAcceptor(self._deps.clock).submit(self._deps, store)


def _find_same_operation(state: ClusterState, record: SnapshotRecord | None) -> PhasedOperation | None:
    """Return the running operation that already does what a request asks for, unless that operation cannot finish."""
    phased = state.cluster.phased
    if phased is None or not _can_finish(state, phased):
        return None
    is_same = (
        phased.kind is OperationKind.RECOVER
        if record is None
        else phased.kind is OperationKind.RESTORE and phased.restore.snapshot == record.name
    )
    return phased if is_same else None


def _can_finish(state: ClusterState, phased: PhasedOperation) -> bool:
    """Return whether an operation is running, has not failed, and can reach all of its members."""
    return phased.is_running and not phased.error and state.fleet.reachable.issuperset(phased.restore.member_ids)


def _check_token(options: RequestOptions, token: str) -> None:
    """Raise `Refused` if the client confirmed a preview that differs from what the request would do now."""
    if options.preview_token in ("", token):
        return
    cause = (
        "The operation has passed its point of no return or was superseded"
        if options.preview_token.startswith(ABORT_TOKEN_PREFIX)
        else "The snapshot, the members, the lost nodes or the revision have changed"
    )
    raise Refused(
        f"{cause} since the preview. Nothing was changed.",
        "Run the command again and review the new preview.",
        reason=Reason.PLAN_CHANGED,
    )


async def _retry_conflicts(attempt: Callable[[], Awaitable[T]]) -> T:
    """Run a request again if the cluster changed between its planning and its transaction, as it does in each phase."""
    for _ in range(MAX_ATTEMPTS - 1):
        try:
            return await attempt()
        except Refused as error:
            if error.reason != Reason.CLUSTER_CHANGED:
                raise
    return await attempt()
