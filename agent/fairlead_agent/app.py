"""The commands and options of `fairlead-agent`."""

from __future__ import annotations

from typing import Annotated

import typer

from fairlead_agent import service
from fairlead_agent.config import get_agent_version

app = typer.Typer(rich_markup_mode=None, pretty_exceptions_enable=False, add_completion=False, no_args_is_help=True)


@app.command("run")
def run_agent(
    controller: Annotated[
        list[str],
        typer.Option(
            metavar="<str>",
            help="Address of the controller's enrollment port, as HOST:PORT. For several controllers, repeat the "
            "option or separate the addresses with commas. After the node has joined, it uses the addresses that the "
            "controller sends, unless you change this option.",
        ),
    ],
    state: Annotated[
        str, typer.Option(metavar="<path>", help="Directory for the agent's identity, node policy and state.")
    ] = service.DEFAULT_STATE,
    host_root: Annotated[
        str, typer.Option(help="Mount point of the host's root file system.")
    ] = service.DEFAULT_HOST_ROOT,
    docker: Annotated[str, typer.Option(help="URL of the Docker Engine socket.")] = service.DEFAULT_DOCKER,
    address: Annotated[
        str, typer.Option(help="IPv4 address that other nodes use to reach this node. Default: detected automatically.")
    ] = "",
    *,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Check that the agent can read its state and reach Docker, then exit.")
    ] = False,
) -> None:
    """Join this server to the fleet and manage it as a node."""
    service.run_agent(controller, state, host_root, docker, address, dry_run=dry_run)


@app.command("update", hidden=True)
def run_updater(
    state: Annotated[str, typer.Option(help="The agent's state directory.")],
    docker: Annotated[str, typer.Option(help="URL of the Docker Engine socket.")],
) -> None:
    """Replace the agent's container, as the agent has recorded for `fairlead fleet agents upgrade`."""
    service.run_updater(state, docker)


@app.command("version")
def show_version() -> None:
    """Print the agent's version."""
    typer.echo(f"fairlead-agent {get_agent_version()}")
