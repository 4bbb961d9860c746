"""`fairlead node`: the commands that list, check, drain, reboot, remove and approve nodes."""

from __future__ import annotations

import time
from typing import Annotated

import typer

from fairlead.api.v1 import nodes_pb2
from fairlead_cli.commands import install
from fairlead_cli.commands.node import approval, check, drain, forget, label, reboot, remove, replace
from fairlead_cli.connection.lookup import list_nodes
from fairlead_cli.framework import output as printing
from fairlead_cli.framework.options import ClusterFilter, create_group_app, format_examples, run_with_client
from fairlead_cli.framework.output import ListFormat, ListOutputOption, OutputFormat, OutputOption, print_list
from fairlead_cli.render.nodes import format_node, format_nodes_table
from fairlead_cli.render.plain_values import to_plain
from fairlead_wire.display.formatting import get_short_name

app = create_group_app("node", "Manage nodes and join tokens.")
app.command("add", epilog=install.NODE_ADD_EXAMPLES)(install.add_nodes)
app.command("reconnect", epilog=install.NODE_RECONNECT_EXAMPLES)(install.reconnect_nodes)
app.command("check", epilog=check.EXAMPLES)(check.check)
app.command("label", epilog=label.EXAMPLES)(label.label)
app.command("cordon", epilog=drain.CORDON_EXAMPLES)(drain.cordon)
app.command("uncordon", epilog=drain.UNCORDON_EXAMPLES)(drain.uncordon)
app.command("drain", epilog=drain.DRAIN_EXAMPLES)(drain.drain)
app.command("reboot", epilog=reboot.EXAMPLES)(reboot.reboot)
app.command("remove", epilog=remove.EXAMPLES)(remove.remove)
app.command("replace", epilog=replace.EXAMPLES)(replace.replace)
app.command("forget", epilog=forget.EXAMPLES)(forget.forget)
app.command("pending", epilog=approval.PENDING_EXAMPLES)(approval.pending)
app.command("approve", epilog=approval.APPROVE_EXAMPLES)(approval.approve)
app.command("reject", epilog=approval.REJECT_EXAMPLES)(approval.reject)
app.command("waiting", epilog=approval.PENDING_EXAMPLES, hidden=True)(approval.pending)
app.command("accept", epilog=approval.APPROVE_EXAMPLES, hidden=True)(approval.approve)
app.command("refuse", epilog=approval.REJECT_EXAMPLES, hidden=True)(approval.reject)


@app.command("ls", epilog=format_examples("fairlead node ls", "fairlead node ls --cluster main -o wide"))
def ls(
    context: typer.Context,
    cluster: ClusterFilter = "",
    output: ListOutputOption = ListFormat.TABLE,
) -> None:
    """List nodes."""
    nodes = run_with_client(context, lambda client: list_nodes(client, cluster))
    names = (get_short_name(node.name) for node in nodes)
    print_list(
        output, [to_plain(node) for node in nodes], names, lambda wide: format_nodes_table(nodes, time.time(), wide)
    )


@app.command(epilog=format_examples("fairlead node show web-1", "fairlead node show web-1 -o json"))
def show(
    context: typer.Context,
    name: Annotated[str, typer.Argument(metavar="NODE", help="Node name.")],
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Show the details of a node."""
    request = nodes_pb2.GetNodeRequest(name=f"nodes/{name}")
    node = run_with_client(context, lambda client: client.call(client.nodes.GetNode, request)).node
    printing.print_result(output, to_plain(node), lambda: format_node(node, time.time()))
