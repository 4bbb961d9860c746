"""The part of `fairlead rollout undo` that undoes a rotation."""

from __future__ import annotations

import typer

from fairlead.api.v1 import operations_pb2, rollbacks_pb2
from fairlead_cli import request_id
from fairlead_cli.commands.keys.flow import RotationFlow
from fairlead_cli.framework.prompts import run_prompt
from fairlead_cli.render.console import colorize, print_err
from fairlead_cli.render.keys.rotations import format_preview
from fairlead_cli.render.phases import format_rolling_summary
from fairlead_wire.display.rolling import describe_keys, get_rolling_state
from fairlead_wire.errors import Invalid


def undo_rotation(flow: RotationFlow, checked: rollbacks_pb2.UndoRolloutResponse, dry_run: bool, yes: bool) -> None:
    """Start, resume or attach to the undo of a rotation. `checked` is the response to the dry run."""
    preview, unfinished = checked.preview, checked.operation if checked.HasField("operation") else None
    text = format_rolling_summary(unfinished) if unfinished else format_preview(preview.rotation)
    if dry_run:
        flow.print_result(f"{text}\n\nThis was a dry run. Nothing was changed.", preview=preview, operation=unfinished)
        return
    print_err(f"{text}\n")
    is_running = unfinished is not None and get_rolling_state(unfinished) == "running"
    question = f"{'Resume the undo of' if unfinished else 'Undo'} the rotation in cluster {flow.cluster}?"
    if not (yes or is_running or run_prompt(lambda: typer.confirm(question, err=True), False)):
        raise Invalid(
            "The undo was not confirmed. Nothing was changed.",
            f"To confirm it without a prompt, run `{flow.command} --yes`.",
        )
    request = rollbacks_pb2.UndoRolloutRequest(
        cluster=preview.plan.cluster, pin=preview.plan.pin, request_id=request_id.allocate_for_mutation()
    )
    with flow.handle_interrupt():
        operation = flow.follow(flow.call(lambda client: client.rollbacks.UndoRollout, request).operation)
    if operation.state == operations_pb2.OPERATION_STATE_RUNNING:
        outcome = f"The rotation is being undone. To watch it, run `{flow.program} status --watch`."
    else:
        outcome = colorize(f"==> Cluster {flow.cluster} uses its old {describe_keys(preview.rotation.keys)}.", "green")
    flow.print_result(outcome, preview=preview, operation=operation)
