"""`fairlead version`: shows the versions of the client and the controller."""

from __future__ import annotations

from importlib.metadata import version as get_installed_version
from typing import Annotated

import typer

from fairlead.api.v1 import tenants_pb2
from fairlead_cli.commands.fleet import get_fleet
from fairlead_cli.connection.client import Client
from fairlead_cli.framework.options import create_command_app, format_examples, get_global_options, run_with_client
from fairlead_cli.framework.output import OutputFormat, OutputOption, format_document
from fairlead_cli.local_state import contexts
from fairlead_cli.local_state.own_tenant import find_own_tenant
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
        controller_version = run_with_client(context, _get_controller_version) or "unknown"
    if output is not OutputFormat.TABLE:
        print_out(format_document(output, {"client": client_version, "controller": controller_version or None}))
    elif controller_version:
        print_out(f"Controller  {controller_version}")


async def _get_controller_version(client: Client) -> str:
    if find_own_tenant(client.context) is None:
        return (await get_fleet(client)).controller_version
    response: tenants_pb2.ListTenantsResponse = await client.call(
        client.tenants.ListTenants, tenants_pb2.ListTenantsRequest()
    )
    return response.controller_version
