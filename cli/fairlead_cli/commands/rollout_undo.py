"""Returns a cluster to an earlier revision or to its old keys, for `fairlead rollout undo`."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from fairlead.api.v1 import rollbacks_pb2
from fairlead_cli.connection.client import PLAN_TIMEOUT_SECONDS
from fairlead_cli.framework.operation import Operation, OperationRun, handle_interrupt
from fairlead_cli.framework.prompts import require_consent
from fairlead_cli.render.console import colorize, print_err
from fairlead_cli.render.findings import has_errors
from fairlead_cli.render.keys.rotations import format_preview
from fairlead_cli.render.phases import format_rolling_summary
from fairlead_cli.render.rollouts.revisions import format_rollback, list_data_losses
from fairlead_wire.display.formatting import format_duration, get_short_name, to_epoch_seconds
from fairlead_wire.display.rolling import describe_keys, get_rolling_state


def undo_rollout(run: OperationRun, request: rollbacks_pb2.UndoRolloutRequest, dry_run: bool, yes: bool) -> None:
    """Preview, confirm, start and follow an undo. The undo of a rotation may already have started."""
    send = partial(run.call, lambda client: client.rollbacks.UndoRollout, request, PLAN_TIMEOUT_SECONDS)
    response = send()
    name = get_short_name(request.cluster)
    preview = response.preview
    unfinished = response.operation if response.HasField("operation") else None
    if preview.HasField("rotation"):
        text = format_rolling_summary(unfinished) if unfinished else format_preview(preview.rotation)
        question = f"{'Resume the undo of' if unfinished else 'Undo'} the rotation in cluster {name}?"
    else:
        text = format_rollback(preview)
        question = f"Roll back cluster {name} to revision {preview.target_revision}?"
        run.context.params["target"] = preview.target_revision  # Without `--to`, a retry would undo the rollback.
    if dry_run:
        run.print_result(f"{text}\n\nThis was a dry run. Nothing was changed.", preview=preview, operation=unfinished)
        return
    print_err(f"{text}\n")
    if not yes and _needs_consent(preview, unfinished, request.skip_checks):
        _confirm_undo(preview, question)
    request.validate_only = False
    request.revision = preview.target_revision
    request.pin = preview.plan.pin
    with handle_interrupt(run.format_watch_command(name)):
        response = send()
        for note in response.notes:
            print_err(note)
        operation = run.follow(response.operation)
    run.print_result(run.describe(operation, _format_outcome(preview, operation)), preview=preview, operation=operation)


def _needs_consent(
    preview: rollbacks_pb2.RollbackPreview, unfinished: Operation | None, skipped_checks: Sequence[str]
) -> bool:
    """Return whether the undo would start a change."""
    # The controller refuses a blocked plan with the next step.
    is_blocked = has_errors([finding for finding in preview.plan.findings if finding.check not in skipped_checks])
    is_running = unfinished is not None and get_rolling_state(unfinished) == "running"
    return bool(preview.changes) and not (is_blocked or is_running)


def _confirm_undo(preview: rollbacks_pb2.RollbackPreview, question: str) -> None:
    """List what the undo can lose, and require the user's consent."""
    if losses := list_data_losses(preview.plan):
        heading = "This rollback can lose data or a protection:"
        print_err("\n".join((heading, *(f"  - {loss}" for loss in losses), "")))
    require_consent(question, f"--to {preview.target_revision} --yes" if preview.target_revision else "--yes")


def _format_outcome(preview: rollbacks_pb2.RollbackPreview, operation: Operation) -> str:
    """Return the final message of `fairlead rollout undo`."""
    name = get_short_name(operation.cluster)
    target = preview.target_revision
    if preview.HasField("rotation"):
        return colorize(f"==> Cluster {name} uses its old {describe_keys(preview.rotation.keys)}.", "green")
    if not preview.changes:
        return f"Cluster {name} matches revision {target}."
    elapsed = format_duration(to_epoch_seconds(operation.end_time) - to_epoch_seconds(operation.create_time))
    headline = (
        f"==> Rolled back cluster {name} to revision {target}, as revision {operation.revision} (took {elapsed})."
    )
    return f"{colorize(headline, 'green')}\n\nUpdate your spec file too, or the next `apply` repeats the change."
