"""`fairlead rollout`: pauses, resumes and undoes the changes to a cluster, and lists its revisions."""

from __future__ import annotations

import time
from functools import partial
from typing import Annotated

import typer

from fairlead.api.v1 import clusters_pb2, operations_pb2, rollbacks_pb2
from fairlead_cli import request_id
from fairlead_cli.client import PLAN_TIMEOUT_SECONDS, Client
from fairlead_cli.commands.apply import EXIT_INTERRUPTED
from fairlead_cli.commands.keys.flow import RotationFlow
from fairlead_cli.commands.keys.undo import undo_rotation
from fairlead_cli.framework.follow import check_succeeded, follow_operation
from fairlead_cli.framework.options import create_group_app, format_examples, get_global_options, run_with_client
from fairlead_cli.framework.output import OutputFormat, OutputOption, print_result
from fairlead_cli.framework.prompts import run_prompt
from fairlead_cli.render.console import colorize, print_err, print_out
from fairlead_cli.render.findings import has_errors
from fairlead_cli.render.phases import PhaseLineDisplay, format_pause
from fairlead_cli.render.plain_values import to_plain
from fairlead_cli.render.progress import OperationDisplay, OperationLineDisplay
from fairlead_cli.render.rollouts.revisions import format_history, format_revision, format_rollback, list_data_losses
from fairlead_wire.display.formatting import format_duration, get_short_name, to_epoch_seconds
from fairlead_wire.display.rolling import is_awaiting_approval
from fairlead_wire.errors import Invalid

HISTORY_EXAMPLES = format_examples(
    "fairlead rollout history lab",
    "fairlead rollout history lab --revision 3 > cluster.yaml",
    "fairlead rollout history lab --revision 3 -o json | jq -r .difference",
)
UNDO_EXAMPLES = format_examples(
    "fairlead rollout undo lab --dry-run  # show the plan",
    "fairlead rollout undo lab",
    "fairlead rollout undo lab --to 3 --yes",
)

Operation = operations_pb2.Operation

app = create_group_app("rollout", "Pause, resume and undo rolling updates.")
Name = Annotated[str, typer.Argument(metavar="CLUSTER", help="Cluster name.")]


@app.command(epilog=format_examples("fairlead rollout pause lab"))
def pause(context: typer.Context, name: Name) -> None:
    """Pause rolling updates in a cluster.

    Components that are already being updated finish their update. No other component containers are replaced until you
    run `fairlead rollout resume`.
    """
    request = clusters_pb2.PauseRolloutRequest(name=f"clusters/{name}")
    response = run_with_client(context, lambda client: client.call(client.clusters.PauseRollout, request))
    program = get_global_options(context).program
    already = "" if response.changed else " already"
    print_out(f"The rollout of cluster {name} is{already} paused. To resume it, run `{program} rollout resume {name}`.")


@app.command(epilog=format_examples("fairlead rollout resume lab", "fairlead rollout resume lab --no-wait"))
def resume(
    context: typer.Context,
    name: Name,
    wait: Annotated[bool, typer.Option("--wait/--no-wait", help="Wait for a resumed operation to complete.")] = True,
) -> None:
    """Resume a paused or failed rollout.

    Also retries a minor upgrade, its rollback, a reboot or a rotation that has failed. Approves an upgrade that
    `spec.upgrades.pauseBeforeFinalize` has paused, and a rotation that is paused before it drops the old keys. The
    command follows these operations until they end.

    Ctrl-C stops watching the progress but does not cancel the operation. Run the same command to resume watching.
    """
    request = clusters_pb2.ResumeRolloutRequest(name=f"clusters/{name}")
    response = run_with_client(context, lambda client: client.call(client.clusters.ResumeRollout, request))
    program, has_operation = get_global_options(context).program, response.HasField("operation")
    if not (response.changed or has_operation):
        print_out(f"The rollout of cluster {name} is not paused.")
        return
    noun, command = response.operation.rolling.kind or "rollout", f"{program} rollout resume {name}"
    summary = (
        f"Resumed the {noun} of cluster {name}." if response.changed else f"The {noun} of cluster {name} is running."
    )
    if not (wait and has_operation):
        print_out(f"{summary} To watch it, run `{program} status --watch`.")
        return
    print_out(summary)
    try:
        operation = run_with_client(
            context, partial(follow_operation, operation=response.operation, until=is_awaiting_approval)
        )
    except KeyboardInterrupt:
        print_err(f"\nStopped watching. The {noun} continues in the background. Run `{command}` to resume watching.")
        raise typer.Exit(EXIT_INTERRUPTED) from None
    if is_awaiting_approval(operation):
        print_out(format_pause(operation))
        return
    check_succeeded(operation, command)
    print_out(colorize(f"==> The {noun} of cluster {name} is complete.", "green"))


@app.command(epilog=HISTORY_EXAMPLES)
def history(
    context: typer.Context,
    name: Name,
    number: Annotated[
        int | None, typer.Option("--revision", metavar="N", min=1, help="Print the spec of this revision.")
    ] = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """List the revisions of a cluster's spec, or print one.

    The contents of DNS zone files and manifests are not printed, because manifests can contain Secrets.
    """
    if number is None:
        listing = clusters_pb2.ListRevisionsRequest(cluster=f"clusters/{name}")
        revisions = run_with_client(
            context, lambda client: client.pages(client.clusters.ListRevisions, listing, "revisions")
        )
        print_result(output, [to_plain(revision) for revision in revisions], lambda: format_history(revisions))
        return
    request = clusters_pb2.GetRevisionRequest(cluster=f"clusters/{name}", number=number)
    response = run_with_client(context, lambda client: client.call(client.clusters.GetRevision, request))
    document = {**to_plain(response.revision), "difference": response.difference}
    print_result(output, document, lambda: format_revision(response.revision))


@app.command(epilog=UNDO_EXAMPLES)
def undo(
    context: typer.Context,
    name: Name,
    target: Annotated[
        int | None,
        typer.Option(
            "--to",
            "--to-revision",
            metavar="N",
            min=1,
            help="Revision to return to. Default: the one from before a running upgrade, or else the previous one.",
        ),
    ] = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Show the plan without changing the cluster.")] = False,
    yes: Annotated[bool, typer.Option("--yes", help="Skip the confirmation prompt.")] = False,
    skip_checks: Annotated[
        list[str] | None,
        typer.Option("--skip-check", metavar="NAME", help="Ignore errors from this preflight check. Can be repeated."),
    ] = None,
    wait: Annotated[bool, typer.Option("--wait/--no-wait", help="Wait for the rollback to complete.")] = True,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Roll back a cluster to an earlier revision.

    Shows the plan, prompts for confirmation, and applies a copy of the revision with its DNS zone files, manifests and
    image builds. A minor upgrade can be undone until its point of no return. After that point, the command names the
    snapshot to restore.

    During a rotation, the command returns to the old CAs and keys instead. That is possible until they are dropped.

    Ctrl-C stops watching the progress but does not cancel the rollback.
    """
    request = rollbacks_pb2.UndoRolloutRequest(
        cluster=f"clusters/{name}", revision=target or 0, validate_only=True, skip_checks=skip_checks or ()
    )
    response = run_with_client(context, partial(_request_undo, request=request))
    preview = response.preview
    if preview.HasField("rotation"):
        undo_rotation(RotationFlow(context, name, f"rollout undo {name}", wait, output), response, dry_run, yes)
        return
    if dry_run:
        _print_undo(output, preview, None, f"{format_rollback(preview)}\n\nThis was a dry run. Nothing was changed.")
        return
    print_err(f"{format_rollback(preview)}\n")
    # Without `--to`, a second run would undo the rollback.
    command = f"{get_global_options(context).program} rollout undo {name} --to {preview.target_revision}"
    is_blocked = has_errors([finding for finding in preview.plan.findings if finding.check not in request.skip_checks])
    if preview.changes and not yes and not is_blocked:  # The controller refuses a blocked plan with the next step.
        _confirm_undo(preview, command)
    request.validate_only, request.revision, request.pin = False, preview.target_revision, preview.plan.pin
    request.request_id = request_id.allocate_for_mutation()
    try:
        operation = run_with_client(context, partial(_request_undo, request=request)).operation
        if wait and operation.state == operations_pb2.OPERATION_STATE_RUNNING:
            display = _create_stderr_display(operation) if output is not OutputFormat.TABLE else None
            operation = run_with_client(context, partial(follow_operation, operation=operation, progress=display))
    except KeyboardInterrupt:
        print_err(f"\nStopped watching. If the rollback has started, it continues. Run `{command}` to resume watching.")
        raise typer.Exit(EXIT_INTERRUPTED) from None
    check_succeeded(operation, command)
    _print_undo(output, preview, operation, _format_outcome(preview, operation, command))


async def _request_undo(client: Client, request: rollbacks_pb2.UndoRolloutRequest) -> rollbacks_pb2.UndoRolloutResponse:
    call = client.call if request.validate_only else client.call_again
    response: rollbacks_pb2.UndoRolloutResponse = await call(
        client.rollbacks.UndoRollout, request, PLAN_TIMEOUT_SECONDS
    )
    return response


def _confirm_undo(preview: rollbacks_pb2.RollbackPreview, command: str) -> None:
    """Prompt for confirmation, after repeating the data that the rollback puts at risk. Raises `Invalid`."""
    if losses := list_data_losses(preview.plan):
        print_err("\n".join(("This rollback can delete or strand data:", *(f"  - {loss}" for loss in losses), "")))
    question = f"Roll back cluster {get_short_name(preview.plan.cluster)} to revision {preview.target_revision}?"
    if not run_prompt(lambda: typer.confirm(question, err=True), False):
        raise Invalid(
            "The rollback was not confirmed. Nothing was changed.",
            f"To confirm it without a prompt, run `{command} --yes`.",
        )


def _create_stderr_display(operation: Operation) -> OperationDisplay:
    """Create a progress display that keeps JSON or YAML on stdout valid."""
    if operation.HasField("rolling"):
        return PhaseLineDisplay(time.time, print_err)
    return OperationLineDisplay(time.time, print_err)


def _format_outcome(preview: rollbacks_pb2.RollbackPreview, operation: Operation, command: str) -> str:
    """Return the final message of `fairlead rollout undo`."""
    name, target = get_short_name(operation.cluster), preview.target_revision
    if operation.state == operations_pb2.OPERATION_STATE_RUNNING:
        return f"Cluster {name}: revision {operation.revision} is being applied. To watch it, run `{command}`."
    if not preview.changes:
        return f"Cluster {name} matches revision {target}."
    elapsed = format_duration(to_epoch_seconds(operation.end_time) - to_epoch_seconds(operation.create_time))
    headline = (
        f"==> Rolled back cluster {name} to revision {target}, as revision {operation.revision} (took {elapsed})."
    )
    return f"{colorize(headline, 'green')}\n\nUpdate your spec file too, or the next `apply` repeats the change."


def _print_undo(
    output: OutputFormat, preview: rollbacks_pb2.RollbackPreview, operation: Operation | None, text: str
) -> None:
    document = {"preview": to_plain(preview), "operation": None if operation is None else to_plain(operation)}
    print_result(output, document, lambda: text)
