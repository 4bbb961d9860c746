"""Checks whether a change to a cluster has failed or cannot continue."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.model.concern import Concern
from fairlead_controller.model.operation import OperationKind, OperationState
from fairlead_controller.plan.operations.restore.progress import is_halted
from fairlead_controller.plan.rollout import moves
from fairlead_controller.plan.rollout.node_diff import compute_cluster_diff
from fairlead_controller.plan.rollout.prefetch import advise_on_failed_pull, describe_prefetch_failures
from fairlead_controller.plan.rollout.versions import describe_downgrade
from fairlead_controller.plan.status.component_concerns import REAPPLY_REMEDY
from fairlead_controller.plan.status.facts import ClusterFacts, HealthFacts
from fairlead_controller.plan.status.progress import compute_progress
from fairlead_wire.display.log_excerpts import shorten_excerpt

CHANGE = "change"
"""The subject of these concerns."""
_RESTORE_COMMANDS = {OperationKind.RESTORE: "backup snapshot restore", OperationKind.RECOVER: "cluster recover"}


def check_restore(facts: HealthFacts) -> Iterator[Concern]:
    """Report a failed restore or recovery that has no previous data to roll back to."""
    cluster = facts.cluster
    if cluster.phased is not None and is_halted(cluster):
        yield Concern(
            (),
            CHANGE,
            f"The {cluster.phased.noun} of cluster {cluster.name} failed, and the Kubernetes API is unavailable.",
            f"{cluster.phased.error}.",
            f"Fix the cause or choose another snapshot from `fairlead backup snapshot ls {cluster.name}`, then run "
            "`fairlead backup snapshot restore` again.",
            cluster.phased.phase_started_at,
        )


def check_latest_change(facts: HealthFacts) -> Iterator[Concern]:
    """Report that the latest operation has failed, and that its work is still not done.

    The work may complete later, automatically or through another operation.
    """
    state = facts.state
    latest_operation = facts.operation
    if latest_operation is None or latest_operation.state is not OperationState.FAILED or _has_driver(facts):
        return
    current_progress = compute_progress(state, moves.plan_moves(state)).include_helm_releases()
    if not current_progress.done or current_progress.failure:
        subject = f"revision {latest_operation.revision}"
        fix = REAPPLY_REMEDY
        if latest_operation.node:
            command = f"fairlead node {'replace' if latest_operation.successor else 'remove'} {latest_operation.node}"
            subject = latest_operation.subject
            fix = f"Fix the cause, then run `{command}` again."
        elif command := _RESTORE_COMMANDS.get(latest_operation.kind, ""):
            subject = latest_operation.subject
            fix = f"Fix the cause, then run `fairlead {command}` again."
        reason = f"The latest change ({subject}) failed: {shorten_excerpt(latest_operation.error).rstrip('.')}."
        yield Concern((), CHANGE, reason, cure=fix, since=latest_operation.ended_at)


def check_update(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn that an update has failed, and report the result of its automatic undo, until the next revision."""
    failed = facts.failed_update
    if failed is None:
        return
    name = facts.cluster.name
    cause = f"{shorten_excerpt(failed.operation.error).rstrip('.')}."
    remedy = f"Run `fairlead why {name}`, then `fairlead rollout undo {name} --to {failed.undo.revision}`."
    if not failed.undo.operation_id:
        outcome = "was not undone"
        cause += f" {failed.undo.refusal}"
    elif failed.latest.state is OperationState.FAILED:
        outcome = "so did its undo"
        cause += f" The undo failed: {shorten_excerpt(failed.latest.error).rstrip('.')}."
    else:
        outcome = "is being undone" if failed.latest.state is OperationState.RUNNING else "was undone"
        remedy = (
            f"Check that your spec file has `kubernetes: {facts.cluster.spec.spec.kubernetes}`. To update the other "
            f"programs, run `fairlead update {name} --only NAME`."
        )
    reason = f"The update of cluster {name} (revision {failed.operation.revision}) failed, and {outcome}."
    # Each subject is notified once.
    yield Concern((), f"update-{failed.operation.revision}", reason, cause, remedy, failed.operation.ended_at)


def check_downgrade(facts: HealthFacts) -> Iterator[Concern]:
    """Report a rolling update that would start etcd or an API server on the data of a newer version."""
    if not _has_driver(facts) and (downgrade := describe_downgrade(compute_cluster_diff(facts.state))):
        remedy = (
            "Run `fairlead apply` with the running Kubernetes version in the spec, or find a snapshot with "
            f"`fairlead backup snapshot ls {facts.cluster.name} -o wide`."
        )
        yield Concern((), CHANGE, f"The rolling update is {downgrade}.", cure=remedy)


def check_image_pulls(facts: HealthFacts) -> Iterator[Concern]:
    """Report a rolling update that waits for an image that a node cannot pull."""
    if not _has_driver(facts) and (failure := next(describe_prefetch_failures(facts.state), "")):
        yield Concern((), CHANGE, f"{failure.rstrip('.')}.", cure=f"{advise_on_failed_pull(facts.state)}.")


def _has_driver(facts: HealthFacts) -> bool:
    """Return whether an operation is unfinished. It reports its own failures and waits."""
    return facts.is_changing or facts.cluster.rolling is not None
