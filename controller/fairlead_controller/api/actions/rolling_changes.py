"""Decides how a new revision starts, continues or undoes a cluster's rolling operation, or refuses the revision."""

from __future__ import annotations

from fairlead_controller.api.actions.operation_guard import build_rolling_error
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.rolling_operation import RollingKind, RollingOperation
from fairlead_controller.plan.rolling import upgrade_requests as requests
from fairlead_controller.plan.rolling.progress import describe_undo
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason


def derive_rolling_operation(
    newest: Cluster | None, candidate: Cluster, is_undo: bool, now: float
) -> RollingOperation | None:
    """Return the rolling operation that the cluster has once `candidate` is accepted. Raises `Refused`.

    `candidate` has the number of the newest revision if the spec is unchanged.
    """
    if newest is None:
        return None
    rolling = newest.rolling
    if rolling is None:
        return requests.start_upgrade(newest, candidate, now) if requests.is_minor_upgrade(newest, candidate) else None
    if rolling.kind is RollingKind.REBOOT:
        raise build_rolling_error(newest, rolling, "plan or apply a spec")
    if candidate.revision == newest.revision:
        return requests.resume(rolling, now) if rolling.error else rolling
    minors_ahead = requests.compare_minor_versions(newest, candidate)
    if minors_ahead == -1 and rolling.kind is RollingKind.UPGRADE:
        if not requests.can_undo(rolling):
            raise _build_irreversible_error(newest, rolling)
        if is_undo:
            return requests.start_undo(rolling, now)
    if minors_ahead or not (rolling.error or newest.paused):
        note = "" if minors_ahead else f" To correct the spec, run `fairlead rollout pause {newest.name}` first."
        raise build_rolling_error(newest, rolling, "apply another spec", note)
    return requests.continue_with_revision(rolling, candidate, now)


def _build_irreversible_error(cluster: Cluster, rolling: RollingOperation) -> Refused:
    return Refused(
        f"The upgrade of cluster {cluster.name} to {rolling.upgrade.to_version} has passed its point of no return. "
        "Nothing was changed.",
        describe_undo(cluster, rolling).strip(),
        reason=Reason.UPGRADE_IRREVERSIBLE,
    )
