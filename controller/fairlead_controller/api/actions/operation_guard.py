"""Refuses the changes that conflict with a running multi-phase operation, such as a restore."""

from __future__ import annotations

from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.node import Node
from fairlead_controller.model.rolling_operation import RollingOperation
from fairlead_controller.plan import rolling_tables
from fairlead_controller.plan.phases import progress
from fairlead_controller.plan.rolling.progress import describe_next_step, describe_undo
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason

STUCK_AFTER_SECONDS = 120.0
"""An operation that cannot be aborted counts as stuck after this time in one phase. Its cluster may then be deleted."""


def check_no_phased_operation(cluster: Cluster | None, action: str) -> None:
    """Raise `Refused` if the cluster has a running multi-phase operation. `action` is like "drain web-1"."""
    if cluster is not None and progress.is_running(cluster):
        raise _build_in_progress_error(cluster, action)


def check_no_rolling_operation(cluster: Cluster | None, action: str) -> None:
    """Raise `Refused` if the cluster has an unfinished minor upgrade or reboot."""
    if cluster is not None and cluster.rolling is not None:
        raise build_rolling_error(cluster, cluster.rolling, action)


def check_can_configure(cluster: Cluster | None, action: str) -> None:
    """Raise `Refused` if the cluster is in a phase of an upgrade in which nodes cannot join or leave."""
    if cluster is not None and cluster.rolling is not None and not rolling_tables.get_phase(cluster.rolling).configures:
        raise build_rolling_error(cluster, cluster.rolling, action)


def build_rolling_error(cluster: Cluster, rolling: RollingOperation, action: str, note: str = "") -> Refused:
    """Return the error for a change that conflicts with a minor upgrade or a reboot."""
    follow = f"Follow the {rolling.kind} with `fairlead status --watch`, and try again when it has finished."
    return Refused(
        f"Cannot {action}: the {rolling.kind} of cluster {cluster.name} is not finished (phase {rolling.phase}).",
        (describe_next_step(cluster, rolling) or follow + describe_undo(cluster, rolling)) + note,
        reason=Reason.OPERATION_IN_PROGRESS,
    )


def check_deletion_allowed(cluster: Cluster, now: float) -> None:
    """Raise `Refused` if the cluster has a running multi-phase operation that can be aborted or is making progress."""
    if cluster.phased is None or not progress.is_running(cluster) or progress.is_halted(cluster):
        return
    action, remaining = "delete the cluster", cluster.phased.phase_started_at + STUCK_AFTER_SECONDS - now
    if progress.can_abort(cluster):
        raise _build_in_progress_error(cluster, action)
    if remaining > 0:
        note = f" If the operation is stuck, you can delete the cluster in {remaining:.0f} s."
        raise _build_in_progress_error(cluster, action, note)


def check_node_change_allowed(repositories: Repositories, node: Node, verb: str, allow_lost: bool = False) -> None:
    """Raise `Refused` if a running multi-phase operation involves the node or its cluster.

    With `allow_lost`, a node that the operation leaves out may be changed.
    """
    claim = repositories.claims.get(node.id)
    for cluster in repositories.clusters.all():
        if cluster.phased is None or (allow_lost and node.id in cluster.phased.restore.lost_ids):
            continue
        if node.id in cluster.phased.restore.member_ids or (claim is not None and claim.cluster == cluster.name):
            check_no_phased_operation(cluster, f"{verb} {node.name}")


def _build_in_progress_error(cluster: Cluster, action: str, note: str = "") -> Refused:
    noun = cluster.phased.noun if cluster.phased else "restore"
    if progress.is_halted(cluster):
        return Refused(
            f"Cannot {action}: a {noun} of cluster {cluster.name} failed, and the cluster has no usable etcd data.",
            f"Choose a snapshot from `fairlead snapshot ls {cluster.name}` and run `fairlead snapshot restore NAME`.",
            reason=Reason.OPERATION_IN_PROGRESS,
        )
    abort = f", or abort it with `fairlead snapshot undo {cluster.name}`" if progress.can_abort(cluster) else ""
    return Refused(
        f"Cannot {action}: a {noun} of cluster {cluster.name} is in progress.",
        f"Follow the operation with `fairlead status --watch` and try again when it has finished{abort}.{note}",
        reason=Reason.OPERATION_IN_PROGRESS,
    )
