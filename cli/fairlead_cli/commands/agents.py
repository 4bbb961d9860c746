"""`fairlead fleet agents`: upgrades the agents on the fleet's nodes."""

from __future__ import annotations

import asyncio
import uuid
from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import Annotated

import typer

from fairlead.api.v1 import agents_pb2
from fairlead_cli.connection.client import PLAN_TIMEOUT_SECONDS, Client
from fairlead_cli.framework.operation import handle_interrupt
from fairlead_cli.framework.options import create_group_app, format_examples, get_global_options, run_with_client
from fairlead_cli.framework.output import OutputFormat, OutputOption, print_result
from fairlead_cli.framework.prompts import require_consent
from fairlead_cli.render.console import print_err, print_out
from fairlead_cli.render.plain_values import to_plain
from fairlead_cli.render.tables import format_table
from fairlead_wire.display.formatting import format_enum_value, get_short_name
from fairlead_wire.errors import Refused

_FAILED_STATES = (agents_pb2.NODE_UPGRADE_STATE_FAILED, agents_pb2.NODE_UPGRADE_STATE_ROLLED_BACK)

POLL_SECONDS = 1.0
NODES_SKIPPED = 2
app = create_group_app("agents", "Upgrade the agents on the fleet's nodes.")


@app.command(
    "upgrade",
    epilog=format_examples(
        "fairlead fleet agents upgrade --dry-run",
        "fairlead fleet agents upgrade --cluster main",
        "fairlead fleet agents upgrade --image fairlead/agent:0.7.0 --node web-1 --yes",
    ),
)
def upgrade_agents(
    context: typer.Context,
    *,
    image: Annotated[
        str,
        typer.Option(metavar="REF", help="Agent image in the fleet registry. Default: the controller's version."),
    ] = "",
    node: Annotated[
        list[str] | None,
        typer.Option("--node", metavar="NODE", help="Node to upgrade. Repeatable. Default: all nodes."),
    ] = None,
    cluster: Annotated[str, typer.Option(metavar="NAME", help="Upgrade only the nodes of this cluster.")] = "",
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Show the waves without changing anything.")] = False,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Do not prompt for confirmation.")] = False,
    no_wait: Annotated[bool, typer.Option("--no-wait", help="Exit as soon as the upgrade has started.")] = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Upgrade agents in waves, with automatic rollback.

    One canary node goes first, then the other free nodes and workers, then control plane nodes one at a time. The
    upgrade stops at the first failure. Components and pods keep running. Exits with code 1 if the upgrade fails or is
    canceled, and with code 2 if it succeeds but skips nodes.
    """
    request = agents_pb2.UpgradeAgentsRequest(
        image=image,
        names=[f"nodes/{name}" for name in node or ()],
        cluster=f"clusters/{cluster}" if cluster else "",
        validate_only=True,
    )
    if dry_run or not yes:
        plan = _send_request(context, request)
        if dry_run:
            print_result(output, to_plain(plan), lambda: format_upgrade(plan))
            return
        if not any(item.state == agents_pb2.NODE_UPGRADE_STATE_PENDING for item in plan.nodes):
            print_result(output, to_plain(plan), lambda: f"{format_upgrade(plan)}\nNo agent needs to be replaced.")
            raise typer.Exit(_get_exit_code(plan))
        print_err(format_upgrade(plan))
        require_consent("Start the upgrade?")
    request.validate_only = False
    request.request_id = str(uuid.uuid4())
    upgrade = _send_request(context, request)
    if no_wait:
        hint = f"Run `{get_global_options(context).program} fleet agents status --wait` to follow the upgrade."
        print_result(output, to_plain(upgrade), lambda: f"{format_summary(upgrade)}\n{hint}")
    else:
        _wait_and_exit(context, upgrade, output)


@app.command(
    "status", epilog=format_examples("fairlead fleet agents status", "fairlead fleet agents status --wait -o json")
)
def show_status(
    context: typer.Context,
    wait: Annotated[
        bool, typer.Option("--wait", help="Wait until the upgrade finishes, and exit like `fleet agents upgrade`.")
    ] = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Show the progress of the latest agent upgrade."""
    upgrade = run_with_client(context, _fetch_upgrade)
    if not upgrade.id:
        print_result(output, None, lambda: "No agent upgrade has been started.")
    elif wait:
        _wait_and_exit(context, upgrade, output)
    else:
        print_result(output, to_plain(upgrade), lambda: format_upgrade(upgrade))


@app.command("cancel", epilog=format_examples("fairlead fleet agents cancel"))
def cancel_upgrade(context: typer.Context, output: OutputOption = OutputFormat.TABLE) -> None:
    """Stop the agent upgrade after its current wave.

    Nodes that have started either finish or roll back. Upgraded agents keep the new image.
    """
    request = agents_pb2.CancelAgentUpgradeRequest()
    upgrade = run_with_client(context, lambda client: client.call(client.agents.CancelAgentUpgrade, request)).upgrade
    print_result(output, to_plain(upgrade), lambda: format_summary(upgrade))


def _send_request(context: typer.Context, request: agents_pb2.UpgradeAgentsRequest) -> agents_pb2.AgentUpgrade:
    response: agents_pb2.UpgradeAgentsResponse = run_with_client(
        context, lambda client: client.call_again(client.agents.UpgradeAgents, request, PLAN_TIMEOUT_SECONDS)
    )
    return response.upgrade


async def _fetch_upgrade(client: Client) -> agents_pb2.AgentUpgrade:
    request = agents_pb2.GetAgentUpgradeRequest()
    response: agents_pb2.GetAgentUpgradeResponse = await client.call_again(client.agents.GetAgentUpgrade, request)
    return response.upgrade


def _wait_and_exit(context: typer.Context, started: agents_pb2.AgentUpgrade, output: OutputFormat) -> None:
    """Follow an upgrade until it finishes, print the result, and exit with its code."""
    program = get_global_options(context).program
    with handle_interrupt(f"{program} fleet agents status --wait", f"{program} fleet agents cancel"):
        upgrade = run_with_client(context, lambda client: _follow(client, started, output is OutputFormat.TABLE))
    print_result(output, to_plain(upgrade), lambda: format_summary(upgrade))
    raise typer.Exit(_get_exit_code(upgrade))


async def _follow(client: Client, upgrade: agents_pb2.AgentUpgrade, shows_progress: bool) -> agents_pb2.AgentUpgrade:
    """Print each node's steps until the upgrade finishes. The controller limits the duration of every step."""
    while upgrade.state == agents_pb2.AGENT_UPGRADE_STATE_RUNNING:
        await asyncio.sleep(POLL_SECONDS)
        shown = set(map(format_progress_line, upgrade.nodes))
        latest = await _fetch_upgrade(client)
        if latest.id != upgrade.id:
            raise Refused(
                "Another agent upgrade has started.", "Run `fairlead fleet agents status` to see its progress."
            )
        upgrade = latest
        for node in upgrade.nodes:
            is_queued = node.state == agents_pb2.NODE_UPGRADE_STATE_PENDING and not node.message
            if shows_progress and not is_queued and (line := format_progress_line(node)) not in shown:
                print_out(line)
    return upgrade


def _get_exit_code(upgrade: agents_pb2.AgentUpgrade) -> int:
    if upgrade.state in (agents_pb2.AGENT_UPGRADE_STATE_FAILED, agents_pb2.AGENT_UPGRADE_STATE_CANCELED):
        return 1
    return NODES_SKIPPED if any(node.state == agents_pb2.NODE_UPGRADE_STATE_SKIPPED for node in upgrade.nodes) else 0


def format_node_state(node: agents_pb2.NodeUpgrade) -> str:
    """Return a node's state as words, such as "rolled back"."""
    name = format_enum_value(agents_pb2.NodeUpgradeState.Name(node.state), "NodeUpgradeState")
    return name.replace("_", " ").replace("-", " ")


def format_progress_line(node: agents_pb2.NodeUpgrade) -> str:
    """Return the line that shows a node's latest step. The summary has the reason for a final state."""
    is_unfinished = node.state in (agents_pb2.NODE_UPGRADE_STATE_PENDING, agents_pb2.NODE_UPGRADE_STATE_UPGRADING)
    step = node.message if is_unfinished and node.message else f"{format_node_state(node).capitalize()}."
    return f"{get_short_name(node.node)}: {step}"


def format_upgrade(upgrade: agents_pb2.AgentUpgrade) -> str:
    """Return a table of the nodes, followed by the summary."""
    rows = [(get_short_name(node.node), str(node.wave or "-"), format_node_state(node)) for node in upgrade.nodes]
    return f"{format_table(('NODE', 'WAVE', 'STATE'), rows)}\n\n{format_summary(upgrade)}"


def format_summary(upgrade: agents_pb2.AgentUpgrade) -> str:
    """Return the nodes that need attention with their reasons, and the state of the upgrade."""
    state = format_enum_value(agents_pb2.AgentUpgradeState.Name(upgrade.state), "AgentUpgradeState")
    if upgrade.cancel_requested and upgrade.state == agents_pb2.AGENT_UPGRADE_STATE_RUNNING:
        state = "stopping after the current wave"
    counts = Counter(map(format_node_state, upgrade.nodes))
    totals = ", ".join(f"{count} {name}" for name, count in counts.items()) or "no nodes"
    lines = [*_list_details(upgrade), f"Agent upgrade to {upgrade.image}: {state} ({totals})."]
    if upgrade.state == agents_pb2.AGENT_UPGRADE_STATE_FAILED:
        lines.append(
            "  → Fix the cause, then run `fairlead fleet agents upgrade` again. Upgraded nodes are not repeated."
        )
    return "\n".join(lines)


def _list_details(upgrade: agents_pb2.AgentUpgrade) -> Iterator[str]:
    """Yield each message once with all nodes that have it, and the log of each failed agent."""
    names: dict[tuple[str, str, str], list[str]] = defaultdict(list)
    for node in upgrade.nodes:
        if node.message:
            log = node.log if node.state in _FAILED_STATES else ""
            names[format_node_state(node), node.message, log].append(get_short_name(node.node))
    for (state, message, log), nodes in names.items():
        yield f"{', '.join(nodes)} ({state}): {message}"
        if log:
            yield "  Last log lines of the new agent:"
            yield from (f"    {line}" for line in log.splitlines())
