"""`fairlead fleet rejoin`: lets a node that missed a fleet CA rotation connect again."""

from __future__ import annotations

from typing import Annotated

import typer

from fairlead.api.v1 import fleet_ca_pb2 as pb
from fairlead_cli.framework.options import run_with_client
from fairlead_cli.framework.output import OutputFormat, OutputOption, print_result
from fairlead_cli.render.console import print_err
from fairlead_cli.render.plain_values import to_plain
from fairlead_wire.display.formatting import format_local_time

EXAMPLES = ("fairlead fleet rejoin web-3", "fairlead fleet rejoin web-3 | ssh root@web-3 sh")


def rejoin_node(
    context: typer.Context,
    node: Annotated[str, typer.Argument(metavar="NODE", help="Name of the node that is locked out.")],
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Reconnect a node that missed a CA rotation.

    Prints a command with a single-use join token for this node. Run the command as root on the node. The agent then
    trusts the current fleet CA and gets a new certificate. The node keeps its ID and role, and nothing restarts.
    """
    request = pb.CreateRejoinTokenRequest(node=f"nodes/{node}")
    response = run_with_client(context, lambda client: client.call(client.fleet_ca.CreateRejoinToken, request))
    if output is OutputFormat.TABLE:
        expiry = format_local_time(response.expire_time)
        print_err(f"Run this command as root on {node} before {expiry}. The agent connects within a minute.")
    print_result(output, to_plain(response), lambda: str(response.command))
