"""`fairlead restore`: replaces a lost server, or prompts for what was lost and runs the command that restores it."""

from __future__ import annotations

import asyncio
import os
import shlex
import time
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import replace
from typing import TypeVar

import typer

from fairlead.api.v1 import snapshots_pb2
from fairlead_cli.commands.lost_server.options import RestoreOptions
from fairlead_cli.connection.client import Client
from fairlead_cli.connection.lookup import get_config, list_clusters, list_nodes
from fairlead_cli.framework.options import (
    add_global_options,
    create_command_app,
    expand_options,
    format_examples,
    get_global_options,
    run_with_client,
)
from fairlead_cli.framework.output import OutputFormat, print_result
from fairlead_cli.framework.prompts import is_interactive, run_prompt
from fairlead_cli.local_state import contexts
from fairlead_cli.local_state.recovery_files import get_key_path
from fairlead_cli.recovery import choices
from fairlead_cli.recovery.choices import Choice, Loss, Situation
from fairlead_cli.recovery.steps import NEW, Placeholder, Step
from fairlead_cli.recovery.volume_listing import LIST_TIMEOUT_SECONDS, list_volumes
from fairlead_cli.render.console import print_err
from fairlead_wire.display.formatting import get_short_name
from fairlead_wire.errors import Invalid, Missing, Refused, Unreachable

T = TypeVar("T")
_NEW_SERVER_QUESTION = "SSH destination of a new server, or the name of a node (empty to add one later)"
EXAMPLES = format_examples(
    "fairlead restore",
    "fairlead restore --lost web-1                     # bring the sites back on the other servers",
    "fairlead restore --lost web-1 --with admin@web-4  # also add a new server",
)

app = create_command_app()


@app.command(epilog=EXAMPLES)
@expand_options
def restore(options: RestoreOptions) -> None:
    """Restore what was lost: files, objects or a server.

    With --lost, replaces a permanently lost server after one preview and one prompt. Moves the controller if necessary,
    removes the node, and restores its volumes from their newest copies. Then adds the server in --with, and updates DNS
    and kubectl, and requests each site. After an error or Ctrl-C, run the same command to resume. Exits with code 2 if
    a volume stays missing, or if a site does not work.

    Without --lost, prompts for what was lost, and runs the command that restores your choice. That command shows its
    effects and prompts before it changes anything. A tenant's member can restore only volumes. Without a terminal, or
    with `-o json` or `-o yaml`, the command only prints the choices with their commands, and exits with code 1.

    The command also works while the controller is unreachable.
    """
    context = options.context
    if "" in (options.node, options.successor):  # probably an unset shell variable
        raise Invalid("--lost and --with must not be empty.", "Specify a value, or omit the option.")
    if not options.lost and options != RestoreOptions(context, ssh_config=options.ssh_config, output=options.output):
        raise Invalid("These options require --lost.", "Add `--lost NODE`, or run `fairlead restore` without options.")
    situation = _read_situation(context)
    if not options.lost:
        _run_menu(context, situation, options.output)
        return
    from fairlead_cli.commands.lost_server.steps import ServerRestore  # slow to import

    with ExitStack() as connections, add_global_options(context):
        attempt = ServerRestore(options, connections)
        try:
            attempt.execute(bool(situation.outage))
        except Refused:
            # A controller that is busy with the restores of an interrupted run can miss one connection's deadline.
            if not situation.outage or attempt.plan.changes or _read_situation(context).outage:
                raise
            ServerRestore(options, connections).execute(False)


def _run_menu(context: typer.Context, situation: Situation, output: OutputFormat) -> None:
    if situation.outage:
        print_err(f"{situation.outage}\nRestore the controller first. Every other restore requires it.")
        print_err("If you can start the controller's server again, start it instead.\n")
    if output is not OutputFormat.TABLE or not is_interactive():
        _print_templates(context, situation, output)
        raise Invalid(
            "Nothing was restored, because the command cannot prompt.",
            "Run one of the commands above. To replace a lost server, run `fairlead restore --lost NODE`.",
        )
    loss = _select("What was lost?", [(choices.TITLES[loss], loss) for loss in choices.list_losses(situation)])
    choose = {
        Loss.VOLUME: _choose_volume,
        Loss.OBJECTS: _choose_objects,
        Loss.SERVER: _choose_repair,
        Loss.CONTROLLER: _choose_takeover,
        Loss.EVERYTHING: _choose_rebuild,
    }[loss]
    with add_global_options(context):
        choice = choose(context, situation)
    _run_choice(context, choice)


def find_key_copy(context: contexts.Context) -> str:
    """Return the path of the encryption key that is saved on this machine, or ""."""
    try:
        path = get_key_path(context.fleet_id)
        return str(path) if path.is_file() else ""
    except (OSError, Invalid):
        return ""


def _print_templates(context: typer.Context, situation: Situation, output: OutputFormat) -> None:
    program = get_global_options(context).program
    templates = {loss: choices.list_templates(loss, situation) for loss in choices.list_losses(situation)}
    entries = [
        {"loss": loss.value, "commands": [step.format(program) for step in steps]} for loss, steps in templates.items()
    ]
    lines = (f"{choices.TITLES[loss]}:\n{_format_steps(context, steps)}" for loss, steps in templates.items())
    print_result(output, {"choices": entries}, lambda: "\n".join(lines))


def _read_situation(context: typer.Context) -> Situation:
    # These imports are slow, and `fairlead backup` imports this module.
    from fairlead_cli.kubeconfigs.credential_fallback import is_outage
    from fairlead_cli.local_state.own_tenant import find_own_tenant

    async def fetch(client: Client) -> Situation:
        return Situation(*await asyncio.gather(list_clusters(client), list_nodes(client)))

    name = get_global_options(context).context
    try:
        current = contexts.find(name)
    except Missing as error:
        if name:
            raise
        return Situation(outage=error.message)  # a new machine, after the loss of everything
    if tenant := find_own_tenant(current):
        return Situation(tenant_cluster=tenant.cluster)
    try:
        return run_with_client(context, fetch)
    except Unreachable as error:
        if not is_outage(error):
            raise
        survivors, failed = _probe_control_planes(current)
        return Situation(outage=error.message, survivors=survivors, failed=failed, key_path=find_key_copy(current))


def _probe_control_planes(context: contexts.Context) -> tuple[list[str], list[str]]:
    """Return the control plane nodes in the emergency kubeconfigs whose API servers respond, and the others."""
    from fairlead_cli.kubeconfigs import emergency_kubeconfig
    from fairlead_cli.kubeconfigs.api_server_probe import list_responding
    from fairlead_cli.kubeconfigs.kubeconfig_file import get_servers

    survivors: list[str] = []
    failed: list[str] = []
    for cluster in emergency_kubeconfig.list_clusters(context):
        if emergency := emergency_kubeconfig.find_own(context, cluster):
            servers = {name.partition("@")[2]: server for name, server in get_servers(emergency.config).items()}
            servers.pop("", None)  # the cluster's endpoint
            survivors += list_responding(servers, emergency.ca_bundle)
            failed += (name for name in servers if name not in survivors)
    return survivors, failed


def _choose_volume(context: typer.Context, situation: Situation) -> Choice:
    cluster = situation.tenant_cluster or _select_cluster(situation)
    listing = run_with_client(context, lambda client: list_volumes(client, cluster))
    for warning in listing.warnings:
        print_err(f"Warning: {warning}")
    candidates = choices.list_volume_choices(listing, cluster, time.time())
    if not candidates:
        raise Missing(
            f"No copies or backups of volumes found in cluster {cluster}.",
            f"Run `fairlead volume ls --cluster {cluster}` for details.",
        )
    if not situation.tenant_cluster:
        candidates.append(choices.build_missing_volumes(cluster))
    volume = _select_choice("Which volume?", candidates)
    return _select_choice("Which backup?", choices.list_backup_choices(listing, volume, time.time()))


def _choose_objects(context: typer.Context, situation: Situation) -> Choice:
    return _choose_snapshot(context, _select_cluster(situation))


def _choose_snapshot(context: typer.Context, cluster: str) -> Choice:
    request = snapshots_pb2.ListSnapshotsRequest(cluster=f"clusters/{cluster}")
    listing = run_with_client(
        context, lambda client: client.call(client.snapshots.ListSnapshots, request, LIST_TIMEOUT_SECONDS)
    )
    candidates = choices.list_snapshot_choices(listing, time.time())
    if not candidates:
        raise Missing(
            f"Cluster {cluster} has no etcd snapshot that can be restored.",
            "If you have a snapshot file, run `fairlead backup snapshot restore --from-file FILE --cluster "
            f"{cluster}`.",
        )
    if len(candidates) < len(listing.snapshots):
        print_err(f"To list all snapshots, run `{get_global_options(context).program} backup snapshot ls {cluster}`.")
    return _select_choice("Which snapshot?", candidates)


def _choose_repair(context: typer.Context, situation: Situation) -> Choice:
    from fairlead_cli.install.takeover.next_steps import has_quorum, list_repair_steps  # imports pydantic

    damaged = [
        (f"{', '.join(failed)} (cluster {get_short_name(cluster.name)})", cluster)
        for cluster in situation.clusters
        if (failed := choices.list_failed_nodes(situation.nodes, cluster.name))
    ]
    if not damaged:
        raise Missing(
            "No node of any cluster is unreachable.",
            "Run `fairlead node ls`. To replace a running node, run `fairlead node replace NODE`.",
        )
    print_err(
        f"Unreachable: {'; '.join(label for label, _ in damaged)}. If you can start a server again, do so instead."
    )
    cluster = _select("Which server?", damaged)
    name = get_short_name(cluster.name)
    config = run_with_client(context, lambda client: get_config(client, name))
    steps = list_repair_steps(cluster, config, situation.nodes)
    if has_quorum([node for node in situation.nodes if node.cluster == cluster.name]):
        lost = _select(
            "Which node?", [(node, node) for node in choices.list_failed_nodes(situation.nodes, cluster.name)]
        )
        return choices.build_server_restore(lost, {"--with": _ask_host(_NEW_SERVER_QUESTION, "")})
    choice = _select_choice("Run these steps in order. Which is next?", choices.list_repair_choices(steps, name))
    return _fill_placeholder(context, choice, name)


def _fill_placeholder(context: typer.Context, choice: Choice, cluster: str) -> Choice:
    """Prompt for the value that a repair step is missing, and return the complete command."""
    if choice.placeholder is None:
        return choice
    if choice.placeholder is Placeholder.SNAPSHOT:
        return replace(_choose_snapshot(context, cluster), next_steps=choice.next_steps)
    server = _ask_host("SSH destination of the new server ([USER@]HOST)")
    return replace(choice, command=[server if word == NEW else word for word in choice.command], placeholder=None)


def _choose_takeover(context: typer.Context, situation: Situation) -> Choice:
    if not situation.outage:
        raise Refused(
            "The controller responds, so it needs no takeover.",
            "To restore an earlier database, run `fairlead fleet controller --host HOST restore --from FILE|URL`.",
        )
    if situation.survivors:
        print_err(f"These servers respond: {', '.join(situation.survivors)}.")
    host = _ask_host("SSH destination of a surviving server ([USER@]HOST)", next(iter(situation.survivors), None))
    key = "" if situation.key_path else _ask_path("Path of your seal.key (empty if the server has the key)", "")
    if len(situation.failed) == 1 and len(situation.survivors) > 1:
        options = {"--host": host, "--key-file": key, "--with": _ask_host(_NEW_SERVER_QUESTION, "")}
        return choices.build_server_restore(situation.failed[0], options)
    takeover = choices.build_takeover(host)
    return replace(takeover, command=(*takeover.command, "--key-file", key)) if key else takeover


def _choose_rebuild(context: typer.Context, situation: Situation) -> Choice:
    if not situation.outage:
        if candidates := choices.list_rebuild_choices(situation):
            return _select_choice("Which cluster?", candidates)
        raise Refused(
            "The controller responds, and no cluster has lost all of its servers.",
            "Run `fairlead restore` again, and choose a server or Kubernetes objects.",
        )
    if situation.survivors:
        print_err(f"Warning: These servers still respond: {', '.join(situation.survivors)}. A takeover loses less.")
    host = _ask_host("SSH destination of the controller's new server ([USER@]HOST)")
    origin = _ask_path("Backup of the controller (s3://BUCKET/PREFIX or a file)")
    options = {"--key-file": _ask_path("Path of your seal.key", situation.key_path or None)}
    if origin.startswith("s3://"):
        options["--s3-credentials-file"] = _ask_path("Path of the S3 credentials file")
        options["--s3-endpoint"] = _ask("URL of the S3 server (empty for Amazon S3)", "")
        options["--s3-region"] = _ask("Region of the bucket (empty for us-east-1)", "")
    options["--address"] = _ask("Address at which nodes reach the new server (empty for the previous address)", "")
    return choices.build_controller_restore(host, origin, options)


def _run_choice(context: typer.Context, choice: Choice) -> None:
    """Run a command as if the user had typed it, and exit with its code."""
    options = get_global_options(context)
    print_err(f"\nRunning: {options.program} {shlex.join(choice.command)}\n")
    arguments = [f"--context={options.context}", *choice.command]
    code = context.find_root().command.main(args=arguments, prog_name="fairlead", standalone_mode=False)
    if code:
        raise typer.Exit(code)
    if choice.next_steps:
        print_err(f"\nNext steps:\n{_format_steps(context, choice.next_steps)}")


def _format_steps(context: typer.Context, steps: Sequence[Step]) -> str:
    program = get_global_options(context).program
    return "\n".join(f"  {step.format(program)}" for step in steps)


def _select_cluster(situation: Situation) -> str:
    names = [get_short_name(cluster.name) for cluster in situation.clusters]
    if not names:
        raise Missing(
            "No clusters found.", "Run `fairlead user context ls` to check that you use the right controller."
        )
    return _select("Which cluster?", [(name, name) for name in names])


def _select_choice(question: str, candidates: Sequence[Choice]) -> Choice:
    return _select(question, [(choice.label, choice) for choice in candidates])


def _select(question: str, entries: Sequence[tuple[str, T]]) -> T:
    """Prompt for one of the labeled entries, unless there is only one."""
    if len(entries) == 1:
        return entries[0][1]
    numbered = {str(number): entry for number, entry in enumerate(entries, 1)}
    print_err("\n".join((question, *(f"{number:>4}. {label}" for number, (label, _) in numbered.items()))))
    while (answer := _ask(f"Number (1-{len(entries)})")) not in numbered:
        print_err("Enter one of the numbers, or press Ctrl-C to cancel.")
    return numbered[answer][1]


def _ask_path(question: str, default: str | None = None) -> str:
    """Prompt for a path. No shell expands the answer."""
    return os.path.expanduser(_ask(question, default))  # noqa: PTH111 - `Path` would change s3://


def _ask_host(question: str, default: str | None = None) -> str:
    while (answer := _ask(question, default)).isdecimal():  # SSH would read a number as an IP address
        print_err("Enter the server's name or IP address, not the number of a choice.")
    return answer


def _ask(question: str, default: str | None = None) -> str:
    """Prompt for a line, which must not be empty unless there is a default. Raises `Invalid` if the input ends."""
    while True:
        line = run_prompt(lambda: str(typer.prompt(question, default, show_default=bool(default), err=True)), None)
        if line is None:
            raise Invalid("No answer was entered. Nothing was changed.")
        answer = line.strip()
        if answer.startswith("-"):  # it would become an option, such as -y
            print_err("The answer must not start with a dash.")
        elif answer or default == "":
            return answer
