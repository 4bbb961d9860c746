"""Describes the stored state of each driver as activities.

Restores, rolling operations, volume operations, agent upgrades and fleet CA rotations each have their own driver and
record. An activity is derived from that record and never stored, so the two cannot disagree after a crash or a restore.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from fairlead_controller.model.activity import Activity, ActivityKind, Condition
from fairlead_controller.model.agent_upgrade import AgentUpgrade
from fairlead_controller.model.backups.volumes import VolumeAction, VolumeOperation, VolumePhase
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.operation import Operation
from fairlead_controller.model.phased_operation import PhasedOperation
from fairlead_controller.model.rolling_operation import RollingOperation
from fairlead_controller.model.security.fleet_ca import FleetCaPhase, FleetCaRotation
from fairlead_controller.plan import rolling_tables
from fairlead_controller.plan.operations.progress import describe_next_step, describe_undo
from fairlead_controller.plan.operations.restore import progress
from fairlead_controller.plan.operations.volumes import UNSTOPPABLE_PHASES

STUCK_AFTER_SECONDS = 120.0
"""An activity that cannot be canceled counts as stuck after this time in one phase."""
_IN_PROGRESS = "is in progress"
_UNCONFIRMED = "awaits confirmation"

DATABASE_RESTORE = Activity(
    ActivityKind.DATABASE_RESTORE,
    "the restore of the controller's database",
    _UNCONFIRMED,
    "Review the fleet with `fairlead fleet show`, and run `fairlead fleet confirm`.",
    frozenset({Condition.DATABASE_UNCONFIRMED}),
    needs_user=True,
)


def list_cluster_activities(
    cluster: Cluster, running: Sequence[Operation], volume_operations: Sequence[VolumeOperation]
) -> Iterator[Activity]:
    """Yield the activities of one cluster."""
    if cluster.phased is not None:
        yield _describe_restore(cluster, cluster.phased)
    if cluster.rolling is not None:
        yield describe_rolling(cluster, cluster.rolling)
    elif cluster.paused:
        yield _describe_pause(cluster)
    for operation in running:
        follows_rolling = cluster.rolling is not None and not operation.node
        if not operation.kind.has_phases and not follows_rolling:
            yield _describe_change(operation)
    for item in volume_operations:
        if item.is_finished:
            continue
        if item.action is VolumeAction.BACKUP:
            yield _describe_volume_backup(item)
        else:
            yield _describe_volume_change(cluster, item)


def list_fleet_activities(
    upgrade: AgentUpgrade | None, rotation: FleetCaRotation | None, is_unconfirmed: bool
) -> Iterator[Activity]:
    """Yield the activities that affect every cluster."""
    if upgrade is not None and upgrade.is_running:
        yield _describe_agent_upgrade(upgrade)
    if rotation is not None and rotation.phase is not FleetCaPhase.DONE:
        yield _describe_fleet_ca_rotation(rotation)
    if is_unconfirmed:
        yield DATABASE_RESTORE


def _describe_restore(cluster: Cluster, phased: PhasedOperation) -> Activity:
    name = cluster.name
    follow = f"Follow it with `fairlead rollout status {name} --wait`"
    activity = Activity(
        ActivityKind.RESTORE,
        f"the {phased.noun} of cluster {name}",
        _IN_PROGRESS,
        f"{follow}.",
        frozenset({Condition.RESTORING, Condition.USING_SESSIONS}),
        id=phased.operation_id,
        cluster=name,
        phase=phased.phase,
        checkpoint=phased.phase,  # The newest backup must not repeat a completed phase.
    )
    if progress.awaits_confirmation(cluster):
        return replace(
            activity,
            state=_UNCONFIRMED,
            next_step=f"Run `fairlead backup snapshot confirm {name}` or `fairlead backup snapshot undo {name}`.",
            conditions=frozenset({Condition.RESTORE_UNCONFIRMED}),
            needs_user=True,
        )
    if not phased.is_running:
        return replace(activity, conditions=frozenset())
    if progress.is_halted(cluster):
        return replace(
            activity,
            state="failed, and the cluster has no usable etcd data",
            next_step=f"Choose a snapshot from `fairlead backup snapshot ls {name}` and run "
            "`fairlead backup snapshot restore NAME`.",
            conditions=frozenset({Condition.RESTORING}),
            needs_user=True,
            stuck_at=0.0,
        )
    if progress.can_abort(cluster):
        return replace(activity, next_step=f"{follow}, or abort it with `fairlead backup snapshot undo {name}`.")
    return replace(activity, stuck_at=phased.phase_started_at + STUCK_AFTER_SECONDS)


def describe_rolling(cluster: Cluster, rolling: RollingOperation) -> Activity:
    """Return the activity of an upgrade, a rollback, a reboot, a rotation or a conversion."""
    needs_user = cluster.paused or bool(rolling.error)
    conditions = {Condition.ROLLING}
    if not needs_user:
        conditions.add(Condition.USING_SESSIONS)
    if not rolling_tables.awaits_approval(cluster) and not cluster.conversion:
        conditions.add(Condition.CHANGING_PHASES)
        if not rolling_tables.get_phase(rolling).configures:
            conditions.add(Condition.HOLDING_NODES)
    follow = f"Follow it with `fairlead rollout status {cluster.name} --wait`."
    return Activity(
        ActivityKind.ROLLING,
        f"the {rolling.kind} of cluster {cluster.name}",
        "is not finished",
        describe_next_step(cluster, rolling) or follow + describe_undo(cluster, rolling),
        frozenset(conditions),
        id=rolling.id,
        cluster=cluster.name,
        phase=rolling.phase,
        needs_user=needs_user,
        checkpoint="reversible" if rolling_tables.can_undo(rolling) else "irreversible",
    )


def _describe_pause(cluster: Cluster) -> Activity:
    return Activity(
        ActivityKind.PAUSE,
        f"the rollout of cluster {cluster.name}",
        "is paused",
        f"Run `fairlead rollout resume {cluster.name}`.",
        frozenset({Condition.PAUSED}),
        cluster=cluster.name,
        needs_user=True,
    )


def _describe_change(operation: Operation) -> Activity:
    return Activity(
        ActivityKind.CHANGE,
        operation.subject,
        _IN_PROGRESS,
        f"Follow it with `fairlead rollout status {operation.cluster} --wait`.",
        frozenset({Condition.APPLYING}),
        id=operation.id,
        cluster=operation.cluster,
        checkpoint="reversible" if operation.undo else "",  # The newest backup must not undo a completed update.
    )


def _describe_volume_backup(operation: VolumeOperation) -> Activity:
    is_shared = not operation.target.node
    return Activity(
        ActivityKind.VOLUME_BACKUP,
        operation.subject,
        _IN_PROGRESS,
        f"Follow it with `fairlead volume ls --cluster {operation.cluster}`.",
        frozenset({Condition.BACKING_UP_VOLUMES}),
        id=operation.id,
        cluster=operation.cluster,
        phase=operation.phase.value,
        # The backup of a shared volume freezes its writers on any node.
        nodes=frozenset() if is_shared else operation.nodes,
    )


def _describe_volume_change(cluster: Cluster, operation: VolumeOperation) -> Activity:
    arguments = f"{operation.claim} --cluster {cluster.name}"
    follow = f"Follow it with `fairlead rollout status {cluster.name} --wait`"
    can_cancel = operation.is_running and operation.phase not in UNSTOPPABLE_PHASES
    activity = Activity(
        ActivityKind.VOLUME_CHANGE,
        operation.subject,
        _IN_PROGRESS,
        f"{follow}.",
        frozenset({Condition.CHANGING_VOLUMES, Condition.USING_SESSIONS}),
        id=operation.id,
        cluster=cluster.name,
        phase=operation.phase.value,
        nodes=operation.nodes,
        checkpoint="reversible" if can_cancel else operation.phase.value,
    )
    if operation.phase is VolumePhase.AWAIT_CONFIRMATION:
        return replace(
            activity,
            state=_UNCONFIRMED,
            next_step=f"Run `fairlead volume confirm {arguments}` or `fairlead volume undo {arguments}`.",
            conditions=frozenset(),
            needs_user=True,
        )
    if not operation.changes_volume:
        return replace(activity, conditions=frozenset())
    if progress.is_running(cluster):
        # It can neither continue nor roll back, so it must not block more than the restore does.
        conditions = frozenset({Condition.CHANGING_VOLUMES})
        return replace(activity, state="waits for the restore of its cluster", conditions=conditions)
    if can_cancel:
        return replace(activity, next_step=f"{follow}, or cancel it with `fairlead volume undo {arguments}`.")
    return activity


def _describe_agent_upgrade(upgrade: AgentUpgrade) -> Activity:
    return Activity(
        ActivityKind.AGENT_UPGRADE,
        f"the agent upgrade to {upgrade.image}",
        _IN_PROGRESS,
        "Follow it with `fairlead fleet agents status --wait`, or stop it with `fairlead fleet agents cancel`.",
        frozenset({Condition.UPGRADING_AGENTS, Condition.USING_SESSIONS}),
        id=upgrade.id,
        checkpoint=upgrade.state.value,
    )


def _describe_fleet_ca_rotation(rotation: FleetCaRotation) -> Activity:
    activity = Activity(
        ActivityKind.FLEET_CA_ROTATION,
        "the fleet CA rotation",
        _IN_PROGRESS,
        "Follow it with `fairlead rollout status --fleet-ca --wait`.",
        frozenset({Condition.ROTATING_FLEET_CA, Condition.RECONNECTING_AGENTS}),
        id=rotation.new_id,
        phase=rotation.phase.value,
        checkpoint=rotation.phase.value,
    )
    if not rotation.is_paused and rotation.phase is not FleetCaPhase.AWAIT_DROP:
        return activity
    return replace(
        activity,
        state="is paused" if rotation.is_paused else "awaits approval",
        next_step="Run `fairlead fleet rotate-ca --resume` to continue it.",
        conditions=frozenset({Condition.ROTATING_FLEET_CA}),
        needs_user=True,
    )
