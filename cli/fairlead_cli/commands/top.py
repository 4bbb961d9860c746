"""`fairlead fleet top`: a live terminal view. Only this command imports Textual, an optional dependency."""

from __future__ import annotations

import sys
from importlib.util import find_spec
from typing import Annotated

import typer

from fairlead_cli.connection.client import Client
from fairlead_cli.framework.options import create_command_app, format_examples, run_with_client
from fairlead_cli.render.console import is_terminal
from fairlead_wire.errors import Missing, Refused

app = create_command_app()


@app.command(
    epilog=format_examples(
        "fairlead fleet top", "fairlead fleet top --find 'zone=b worker'", "fairlead fleet top --unhealthy"
    )
)
def top(
    context: typer.Context,
    find: Annotated[
        str,
        typer.Option(
            metavar="WORDS",
            help="Show only nodes that match this search: part of a name, a state or a label (KEY=VALUE).",
        ),
    ] = "",
    unhealthy: Annotated[
        bool, typer.Option("--unhealthy", "--ill", help="Show only nodes that have a problem (concern).")
    ] = False,
) -> None:
    """Monitor the fleet in a live terminal UI.

    Shows current problems and all nodes, least healthy first. The view is read-only. Press ? for keyboard shortcuts.
    """
    if find_spec("textual") is None:
        raise Missing(
            "`fairlead fleet top` requires the optional `top` extra, which is not installed.",
            "Install it with `pip install '.[top]'`, or use `fairlead status --watch` instead.",
        )
    if not all(map(is_terminal, (sys.stdin, sys.stdout, sys.stderr))):  # Textual draws on stderr
        raise Refused(
            "`fairlead fleet top` requires a terminal.", "To write to a pipe or file, use `fairlead status --watch`."
        )
    from fairlead_cli.top.fleet import TopApp

    async def work(client: Client) -> None:
        screen = TopApp(client, find, unhealthy)
        if failure := await screen.run_async():
            raise failure
        if screen.return_code:
            raise typer.Exit(screen.return_code)

    run_with_client(context, work)
