"""`fairlead agents`: upgrades the agents on the fleet's nodes."""

from __future__ import annotations

import asyncio
import uuid
from typing import Annotated

import typer

from fairlead.api.v1 import agents_pb2
from fairlead_cli.client import PLAN_TIMEOUT_SECONDS, Client
from fairlead_cli.commands.agents.progress import format_progress_line, format_summary, format_upgrade
from fairlead_cli.framework.operation import handle_interrupt
from fairlead_cli.framework.options import create_group_app, format_examples, get_global_options, run_with_client
from fairlead_cli.framework.output import OutputFormat, OutputOption, print_result
from fairlead_cli.framework.prompts import require_consent
from fairlead_cli.render.console import print_err, print_out
from fairlead_cli.render.plain_values import to_plain
from fairlead_wire.errors import Refused

POLL_SECONDS = 1.0
NODES_SKIPPED = 2
app = create_group_app("agents", "Upgrade the agents on the fleet's nodes.")


@app.command(
    "upgrade",
    epilog=format_examples(
        "fairlead agents upgrade --dry-run",
        "fairlead agents upgrade --cluster prod",
        "fairlead agents upgrade --image fairlead/agent:0.3.0 --node web-1 --yes",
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
    request.validate_only, request.request_id = False, str(uuid.uuid4())
    upgrade = _send_request(context, request)
    if no_wait:
        hint = f"Run `{get_global_options(context).program} agents status --wait` to follow the upgrade."
        print_result(output, to_plain(upgrade), lambda: f"{format_summary(upgrade)}\n{hint}")
    else:
        _wait_and_exit(context, upgrade, output)


@app.command("status", epilog=format_examples("fairlead agents status", "fairlead agents status --wait -o json"))
def show_status(
    context: typer.Context,
    wait: Annotated[
        bool, typer.Option("--wait", help="Wait until the upgrade finishes, and exit like `agents upgrade`.")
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


@app.command("cancel", epilog=format_examples("fairlead agents cancel"))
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
    with handle_interrupt(f"{program} agents status --wait", f"{program} agents cancel"):
        upgrade = run_with_client(context, lambda client: _follow(client, started, output is OutputFormat.TABLE))
    print_result(output, to_plain(upgrade), lambda: format_summary(upgrade))
    raise typer.Exit(_get_exit_code(upgrade))


async def _follow(client: Client, upgrade: agents_pb2.AgentUpgrade, shows_progress: bool) -> agents_pb2.AgentUpgrade:
    """Print each node's steps until the upgrade finishes. The controller limits the duration of every step."""
    while upgrade.state == agents_pb2.AGENT_UPGRADE_STATE_RUNNING:
        await asyncio.sleep(POLL_SECONDS)
        shown, latest = set(map(format_progress_line, upgrade.nodes)), await _fetch_upgrade(client)
        if latest.id != upgrade.id:
            raise Refused("Another agent upgrade has started.", "Run `fairlead agents status` to see its progress.")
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
