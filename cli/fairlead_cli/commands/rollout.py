"""`fairlead rollout`: shows and controls long operations, and lists a cluster's revisions."""

from __future__ import annotations

from itertools import islice
from typing import Annotated, cast

import typer

from fairlead.api.v1 import certificates_pb2, clusters_pb2, operations_pb2, rollbacks_pb2
from fairlead_cli.commands import restore as restore_commands
from fairlead_cli.commands.agents import cancel_upgrade, show_status
from fairlead_cli.commands.fleet_ca.rotate import rotate_ca, show_rotation
from fairlead_cli.commands.node.reboot import cancel_reboot
from fairlead_cli.commands.rollout_activities import fetch_activities, follow_activities, format_other_activities
from fairlead_cli.commands.rollout_undo import undo_rollout
from fairlead_cli.connection.lookup import get_cluster
from fairlead_cli.framework.cluster_argument import DEFAULT_HELP, PROMPTED_DEFAULT_HELP, find_only_cluster, will_prompt
from fairlead_cli.framework.operation import (
    OperationRun,
    handle_interrupt,
)
from fairlead_cli.framework.options import (
    ChartHooksOption,
    DryRunFlag,
    WaitFlag,
    YesFlag,
    create_group_app,
    format_examples,
    is_specified,
    run_with_client,
)
from fairlead_cli.framework.output import OutputFormat, OutputOption, exit_with_preview, print_result
from fairlead_cli.framework.prompts import ask, is_interactive, require_consent
from fairlead_cli.render.console import colorize, print_err
from fairlead_cli.render.keys.rotations import format_dependents
from fairlead_cli.render.phases import format_phase_state, format_rolling_summary, format_wave_deadline
from fairlead_cli.render.plain_values import to_plain
from fairlead_cli.render.rollouts.revisions import format_history, format_revision
from fairlead_wire.display.fleet_summary import describe_change
from fairlead_wire.display.formatting import get_short_name
from fairlead_wire.display.rolling import (
    describe_keys,
    is_awaiting_approval,
)
from fairlead_wire.errors import Invalid, Refused
from fairlead_wire.reasons import Reason

HISTORY_EXAMPLES = format_examples(
    "fairlead rollout history",
    "fairlead rollout history --revision 3 > cluster.yaml",
    "fairlead rollout history --revision 3 -o json | jq -r .difference",
)
UNDO_EXAMPLES = format_examples(
    "fairlead rollout undo main --dry-run  # show the plan",
    "fairlead rollout undo main",
    "fairlead rollout undo main --to 3 --yes",
)

Operation = operations_pb2.Operation

app = create_group_app("rollout", "Watch, pause, approve and undo operations.")
Target = Annotated[str, typer.Argument(metavar="CLUSTER", help=f"Cluster name. {DEFAULT_HELP}", show_default=False)]
PromptedTarget = Annotated[
    str, typer.Argument(metavar="CLUSTER", help=f"Cluster name. {PROMPTED_DEFAULT_HELP}", show_default=False)
]
Agents = Annotated[bool, typer.Option("--agents", help="Select the agent upgrade instead of a cluster.")]
FleetCa = Annotated[bool, typer.Option("--fleet-ca", help="Select the fleet CA rotation instead of a cluster.")]
Restore = Annotated[bool, typer.Option("--restore", help="Select the cluster's restore or recovery.")]
Name = Annotated[str, typer.Argument(metavar="CLUSTER", help="Cluster name.")]


@app.command(epilog=format_examples("fairlead rollout status --wait", "fairlead rollout status --agents"))
def status(
    context: typer.Context,
    name: Target = "",
    agents: Agents = False,
    fleet_ca: FleetCa = False,
    wait: Annotated[bool, typer.Option("--wait", help="Wait until the operation ends or needs approval.")] = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Show the current or latest operation.

    The output also lists volume operations, an agent upgrade and a fleet CA rotation. With --wait, the command follows
    the operation and the cluster's volume restores and moves, and exits with code 1 if one fails. It never starts,
    resumes or approves anything.
    """
    if not (name or agents or fleet_ca):
        name = find_only_cluster(context)
    _check_target(name, agents, fleet_ca)
    if agents:
        show_status(context, wait, output)
    elif fleet_ca:
        show_rotation(context, wait, output)
    else:
        _show_cluster_status(OperationRun(context, wait, output), name)


def _show_cluster_status(run: OperationRun, name: str) -> None:
    operation = _fetch_operation(run, name, latest=True)
    restore = restore_commands.find_unconfirmed_restore(run, name)
    if restore and operation.rolling.error:  # the controller suggests an undo, which the restore blocks
        operation.rolling.next_step = (
            f"First confirm the restore with `{run.program} rollout confirm {name} --restore`. Then run "
            f"`{run.program} rollout status {name}` for the next step."
        )
        if run.wait:
            raise Refused(format_rolling_summary(operation), operation.rolling.next_step)
    if run.wait:
        with handle_interrupt(run.format_watch_command(name)):
            operation = follow_activities(run, name, operation)
    text = _format_status(run, operation)
    if restore and restore.name != operation.name:
        summary = f"{describe_change(restore)} is complete and awaits confirmation."
        text = "\n".join((summary, *restore.restore.findings, f"  → {_advise_on_restore(run, name)}", "", text))
    activities = fetch_activities(run, name)
    if others := format_other_activities(activities, operation):
        text += f"\n\n{others}"
    document = {
        "operation": to_plain(operation),
        "unconfirmed_restore": to_plain(restore) if restore else None,
        "activities": [to_plain(activity) for activity in activities],
    }
    print_result(run.output, document, lambda: text)


@app.command(epilog=format_examples("fairlead rollout pause", "fairlead rollout pause --fleet-ca"))
def pause(
    context: typer.Context,
    name: Target = "",
    agents: Agents = False,
    fleet_ca: FleetCa = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Pause an operation and all rolling updates.

    Components that are already being updated finish their update. No other component containers are replaced until you
    run `fairlead rollout resume`.
    """
    if _has_no_target(context):
        name = find_only_cluster(context)
    _check_target(name, agents, fleet_ca, "To stop it after its current wave, run `fairlead rollout cancel --agents`.")
    if fleet_ca:
        rotate_ca(context, pause=True, output=output)
        return
    run = OperationRun(context)
    request = clusters_pb2.PauseRolloutRequest(name=f"clusters/{name}")
    response = run.call(lambda client: client.clusters.PauseRollout, request)
    state = "paused" if response.changed else "already paused"
    text = f"The rollout of cluster {name} is {state}. To resume it, run `{run.program} rollout resume {name}`."
    print_result(output, to_plain(response), lambda: text)


@app.command(epilog=format_examples("fairlead rollout resume main", "fairlead rollout resume main --no-wait"))
def resume(
    context: typer.Context,
    name: PromptedTarget = "",
    agents: Agents = False,
    fleet_ca: FleetCa = False,
    yes: YesFlag = False,
    wait: WaitFlag = True,
    output: OutputOption = OutputFormat.TABLE,
    no_approve: Annotated[
        bool, typer.Option("--no-approve", help="Neither prompt nor fail if the operation only awaits approval.")
    ] = False,
    skip_workloads: Annotated[
        bool, typer.Option("--skip-workloads", help="End the current wave although its workloads are not ready again.")
    ] = False,
    dry_run: DryRunFlag = False,
) -> None:
    """Resume a paused or failed operation.

    The command ends a pause or retries a failure. If the operation only awaits approval, the command prompts like
    `fairlead rollout confirm` on a terminal. In a script or with --yes, it approves nothing, and fails.

    Ctrl-C stops watching the progress but does not cancel the operation.
    """
    name = name or _find_prompted_target(context, "" if dry_run else "Resume")
    _check_target(name, agents, fleet_ca, "To upgrade the remaining agents, run `fairlead fleet agents upgrade`.")
    if fleet_ca:
        _check_fleet_ca_options(wait)
        rotate_ca(context, resume=True, no_drop=True, dry_run=dry_run, output=output)
        return
    run = OperationRun(context, wait, output)
    operation = _fetch_operation(run, name)
    needs_approval = is_awaiting_approval(operation) and not (operation.rolling.on_hold or no_approve)
    if needs_approval:
        if yes or not is_interactive():
            raise Refused(
                f"The operation in cluster {name} awaits the approval of an irreversible step. Nothing was changed.",
                f"To approve that step, run `{run.program} rollout confirm {name}`.",
            )
        _confirm_approval(run, operation, dry_run)
    if dry_run:
        _preview_resume(run, name, skip_workloads)
    _resume_cluster(run, name, needs_approval, skip_workloads)


@app.command(epilog=format_examples("fairlead rollout confirm main", "fairlead rollout confirm --fleet-ca --yes"))
def confirm(
    context: typer.Context,
    name: PromptedTarget = "",
    agents: Agents = False,
    fleet_ca: FleetCa = False,
    restore: Restore = False,
    yes: YesFlag = False,
    wait: WaitFlag = True,
    output: OutputOption = OutputFormat.TABLE,
    dry_run: DryRunFlag = False,
) -> None:
    """Approve the irreversible step of an operation.

    Finalizes a minor upgrade, drops the old keys of a rotation, or deletes the etcd data from before a restore.
    """
    name = name or _find_prompted_target(context)
    _check_target(name, agents, fleet_ca, "It needs no approval. Run `fairlead rollout status --agents`.")
    if fleet_ca:
        _check_fleet_ca_options(wait)
        rotate_ca(context, resume=True, yes=yes, dry_run=dry_run, output=output)
        return
    run = OperationRun(context, wait, output)
    operation = _fetch_operation(run, name)
    if restore or operation.HasField("restore"):
        restore_commands.confirm(context, name, yes, output, dry_run)
        return
    if not is_awaiting_approval(operation):
        advice = operation.rolling.next_step or f"Run `{run.program} rollout status {name}`."
        raise Refused(f"No operation in cluster {name} awaits approval.", advice)
    if dry_run or not yes:
        _confirm_approval(run, operation, dry_run)
    _resume_cluster(run, name, approve=True)


@app.command(epilog=format_examples("fairlead rollout cancel main", "fairlead rollout cancel --agents"))
def cancel(
    context: typer.Context,
    name: PromptedTarget = "",
    agents: Agents = False,
    fleet_ca: FleetCa = False,
    wait: WaitFlag = True,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Stop a reboot, a restore or an agent upgrade.

    A restore can be canceled until it replaces the etcd data. Other operations cannot stay half done. Undo them with
    `fairlead rollout undo`.
    """
    name = name or _find_prompted_target(context, "Cancel")
    _check_target(name, agents, fleet_ca)
    if agents:
        cancel_upgrade(context, output)
        return
    run = OperationRun(context, wait, output)
    operation = Operation() if fleet_ca else _fetch_operation(run, name, latest=True)
    is_restore = operation.HasField("restore")
    if operation.rolling.kind == "reboot":
        cancel_reboot(run, name)
    elif is_restore and any(phase.state == "running" and phase.can_roll_back for phase in operation.phases):
        restore_commands.abort_restore(run, operation)
    else:
        undo = f"rollout undo {name or '--fleet-ca'}"
        if is_restore:
            undo += " --restore"
        command = f"node uncordon {operation.node}" if operation.node else undo
        raise Refused("No running operation can be canceled.", f"To reverse the change, run `{run.program} {command}`.")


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
    name: PromptedTarget = "",
    agents: Agents = False,
    fleet_ca: FleetCa = False,
    restore: Restore = False,
    target: Annotated[
        int | None,
        typer.Option(
            "--to",
            "--to-revision",
            metavar="N",
            min=1,
            help="Revision to return to. Default: the one from before a running upgrade or a failed update, or "
            "else the previous one, skipping node replacements and Helm retries.",
        ),
    ] = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Show the plan without changing the cluster.")] = False,
    yes: YesFlag = False,
    skip_checks: Annotated[
        list[str] | None,
        typer.Option("--skip-check", metavar="NAME", help="Ignore errors from this preflight check. Can be repeated."),
    ] = None,
    chart_hooks: ChartHooksOption = None,
    wait: Annotated[bool, typer.Option("--wait/--no-wait", help="Wait for the rollback to complete.")] = True,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Roll back a revision, a rotation or a restore.

    Shows the plan, prompts for confirmation, and applies a copy of the revision with its DNS zone files, manifests and
    image builds. Helm releases are rolled back with `helm rollback`. A minor upgrade can be undone until its point of
    no return. After that point, the command names the snapshot to restore.

    During a rotation, the command returns to the old CAs and keys instead. That is possible until they are dropped.

    Ctrl-C stops watching the progress but does not cancel the rollback.
    """
    name = name or _find_prompted_target(context)
    _check_target(name, agents, fleet_ca, "Run `fairlead fleet agents upgrade --image REF` with the previous image.")
    if target and (restore or fleet_ca):
        raise Invalid(
            "--to applies only to a cluster's revisions.", "Remove --to, or the option that selects an operation."
        )
    if fleet_ca:
        _check_fleet_ca_options(wait)
        rotate_ca(context, undo=True, yes=yes, dry_run=dry_run, output=output)
        return
    if restore:
        restore_commands.undo(context, name, name if yes else "", dry_run, wait, output)
        return
    run = OperationRun(context, wait, output)
    if not target:
        _check_undo_is_unambiguous(run, name)
    request = rollbacks_pb2.UndoRolloutRequest(
        cluster=f"clusters/{name}",
        revision=target or 0,
        validate_only=True,
        skip_checks=skip_checks or (),
        chart_hooks=chart_hooks or "",
    )
    undo_rollout(run, request, dry_run, yes)


def _check_undo_is_unambiguous(run: OperationRun, name: str) -> None:
    """Raise `Refused` if the latest change is a restore, because the user probably does not mean an older change."""
    if _fetch_newest(run, name).restore.awaits_confirmation:
        command = f"{run.program} rollout undo {name}"
        raise Refused(
            f"The latest change to cluster {name} is a restore that awaits confirmation. Nothing was changed.",
            f"To undo the restore, run `{command} --restore`. To return to an earlier spec, run `{command} --to N`."
            " To undo an interrupted rotation, confirm the restore first.",
            reason=Reason.RESTORE_UNCONFIRMED,
        )


def _has_no_target(context: typer.Context) -> bool:
    """Return whether the command line selects nothing. An empty name is probably an unset shell variable."""
    return not any(is_specified(context, parameter) for parameter in ("name", "agents", "fleet_ca"))


def _find_prompted_target(context: typer.Context, verb: str = "") -> str:
    """Return the only cluster if nothing is selected and a user will confirm its name, or else an empty string.

    A command that does not always prompt passes the `verb` for a prompt here.
    """
    if not (_has_no_target(context) and will_prompt(context)):
        return ""
    name = find_only_cluster(context)
    if verb and not ask(f"{verb} the current operation of cluster {name}?"):
        raise Invalid("The change was not confirmed. Nothing was changed.")
    context.params["name"] = name  # for the commands that messages suggest
    return name


def _check_target(name: str, agents: bool, fleet_ca: bool, instead_for_agents: str = "") -> None:
    """Require exactly one target. `instead_for_agents` is the advice of a verb that agent upgrades do not support."""
    if bool(name) + agents + fleet_ca != 1:
        raise typer.BadParameter("Specify one of CLUSTER, --agents and --fleet-ca.")
    if agents and instead_for_agents:
        raise Refused("This command does not apply to an agent upgrade.", instead_for_agents)


def _check_fleet_ca_options(wait: bool) -> None:
    if not wait:
        raise Invalid(
            "--no-wait does not apply to a fleet CA rotation. Nothing was changed.",
            "Remove the option. To review the rotation first, run `fairlead rollout status --fleet-ca`.",
        )


def _fetch_operation(run: OperationRun, name: str, latest: bool = False) -> Operation:
    """Return a cluster's unfinished operation with phases, or an empty message. `latest` also allows other kinds."""
    operation = run_with_client(run.context, lambda client: get_cluster(client, name)).phased_operation
    return _fetch_newest(run, name) if latest and not operation.HasField("rolling") else operation


def _fetch_newest(run: OperationRun, name: str) -> Operation:
    request = operations_pb2.ListOperationsRequest(cluster=f"clusters/{name}", page_size=1)
    for listed in run.call(lambda client: client.operations.ListOperations, request).operations:
        response = run.call(
            lambda client: client.operations.GetOperation, operations_pb2.GetOperationRequest(name=listed.name)
        )
        return cast(Operation, response.operation)
    return Operation()


def _confirm_approval(run: OperationRun, operation: Operation, dry_run: bool) -> None:
    """Show what an approval makes permanent, and prompt. A dry run exits instead. Raises `Invalid`."""
    name = get_short_name(operation.cluster)
    rolling = operation.rolling
    data = {"operation": to_plain(operation), "approves": True}
    details = list[str]()
    action = f"Finalize {rolling.to_version} in cluster {name}"
    warning = " Only a restore can then undo the upgrade."
    if rolling.keys:
        request = certificates_pb2.FindKeyDependentsRequest(cluster=operation.cluster)
        dependents = run.call(lambda client: client.certificates.FindKeyDependents, request).dependents
        data["dependents"] = to_plain(dependents)
        details = [format_dependents(dependents)]
        action = f"Drop the old {describe_keys(rolling.keys)} of cluster {name} permanently"
        warning = ""
    if dry_run:
        exit_with_preview(run.output, data, *details, f"Step to approve: {action}.{warning}")
    for text in details:
        print_err(text)
    require_consent(f"{action}?{warning}")


def _preview_resume(run: OperationRun, name: str, skip_workloads: bool) -> None:
    """Print what `_resume_cluster` would continue, and exit."""
    cluster = run_with_client(run.context, lambda client: get_cluster(client, name))
    operation = cluster.phased_operation
    data = {"operation": to_plain(operation) if operation.name else None, "approves": False}
    state = f"The rollout of cluster {name} is {'paused' if cluster.paused else 'not paused'}."
    effect = "This will end a pause or retry a failure, and approve nothing."
    if skip_workloads:
        effect += " The current wave will no longer wait for its workloads."
    exit_with_preview(run.output, data, format_rolling_summary(operation) or state, effect)


def _resume_cluster(run: OperationRun, name: str, approve: bool, skip_workloads: bool = False) -> None:
    request = clusters_pb2.ResumeRolloutRequest(name=f"clusters/{name}", approve=approve, skip_workloads=skip_workloads)
    response = run.call(lambda client: client.clusters.ResumeRollout, request)
    subject = f"{response.operation.rolling.kind or 'rollout'} of cluster {name}"
    if not response.HasField("operation"):
        text = f"Resumed the {subject}. To watch it, run `{run.program} status --watch`."
        run.print_result(text if response.changed else f"The {subject} is not paused.", operation=None)
        return
    run.write(f"Resumed the {subject}." if response.changed else f"The {subject} is running.")
    with handle_interrupt(run.format_watch_command(name)):
        operation = run.follow(response.operation)
    run.print_result(run.describe(operation, colorize(f"==> The {subject} is complete.", "green")), operation=operation)


def _format_status(run: OperationRun, operation: Operation) -> str:
    """Format an operation's state, its phases or unfinished steps, and the commands that continue it."""
    name = get_short_name(operation.cluster)
    next_step = operation.rolling.next_step
    state = operations_pb2.OperationState.Name(operation.state).removeprefix("OPERATION_STATE_").lower()
    if operation.restore.awaits_confirmation:
        next_step = _advise_on_restore(run, name)
    phases = []
    for phase in operation.phases:
        detail = f": {phase.message}" if phase.message else ""
        phases.append(f"  {format_phase_state(operation, phase):8} {phase.title}{detail}")
    waiting = (item for item in operation.steps if state == "running" and item.message)
    steps = phases or [f"  {item.node} {item.component}: {item.message}" for item in islice(waiting, 10)]
    summary = format_rolling_summary(operation) or f"{describe_change(operation)}: {state}. {operation.error}".strip()
    advice = f"  → {next_step}" if next_step else ""
    deadline = format_wave_deadline(operation)
    return "\n".join(filter(None, (summary, *steps, deadline, *operation.restore.findings, advice)))


def _advise_on_restore(run: OperationRun, name: str) -> str:
    return f"Run `{run.program} rollout confirm {name} --restore`, or `{run.program} rollout undo {name} --restore`."
