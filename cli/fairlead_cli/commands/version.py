"""`fairlead version`: shows the versions of the client and the controller."""

from __future__ import annotations

from importlib.metadata import version as get_installed_version
from typing import Annotated

import typer

from fairlead_cli.commands.fleet import get_fleet
from fairlead_cli.framework.options import create_command_app, format_examples, get_global_options, run_with_client
from fairlead_cli.framework.output import OutputFormat, OutputOption, format_document
from fairlead_cli.local_state import contexts
from fairlead_cli.render.console import print_out

app = create_command_app()


@app.command(epilog=format_examples("fairlead version", "fairlead version --client", "fairlead version -o json"))
def version(
    context: typer.Context,
    client: Annotated[
        bool, typer.Option("--client", help="Show only the client version, without contacting the controller.")
    ] = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Show the client and controller versions."""
    client_version = get_installed_version("fairlead")
    controller_version = ""
    if output is OutputFormat.TABLE:
        print_out(f"Client      {client_version}")  # printed even if the controller is unreachable
    if not client and (get_global_options(context).context or contexts.names()):
        controller_version = run_with_client(context, get_fleet).controller_version or "unknown"
    if output is not OutputFormat.TABLE:
        print_out(format_document(output, {"client": client_version, "controller": controller_version or None}))
    elif controller_version:
        print_out(f"Controller  {controller_version}")
