"""`fairlead node`: ls, show, check, cordon, uncordon, drain, remove, replace, forget; waiting, accept, refuse."""

from __future__ import annotations

import time
from typing import Annotated

import typer

from fairlead.api.v1 import nodes_pb2
from fairlead_cli.commands import node_check, node_drain, node_forget, node_remove, node_replace, node_waiting, printing
from fairlead_cli.commands.options import examples, group, run
from fairlead_cli.commands.printing import As, AsList, Form, ListForm, show_list
from fairlead_cli.lookup import list_nodes
from fairlead_cli.render.nodes import node_text, nodes_table
from fairlead_cli.render.plain import plain
from fairlead_wire.words import last_part

app = group("node", "Nodes, the servers whose agents have enrolled: ls, show, check, drain, remove, accept.")
app.command("check", epilog=node_check.EXAMPLES)(node_check.check)
app.command("cordon", epilog=node_drain.CORDON)(node_drain.cordon)
app.command("uncordon", epilog=node_drain.UNCORDON)(node_drain.uncordon)
app.command("drain", epilog=node_drain.DRAIN)(node_drain.drain)
app.command("remove", epilog=node_remove.EXAMPLES)(node_remove.remove)
app.command("replace", epilog=node_replace.EXAMPLES)(node_replace.replace)
app.command("forget", epilog=node_forget.EXAMPLES)(node_forget.forget)
app.command("waiting", epilog=node_waiting.LISTING)(node_waiting.waiting)
app.command("accept", epilog=node_waiting.ACCEPTING)(node_waiting.accept)
app.command("refuse", epilog=node_waiting.REFUSING)(node_waiting.refuse)


@app.command("ls", epilog=examples("fairlead node ls", "fairlead node ls --cluster lab -o wide"))
def ls(
    context: typer.Context,
    cluster: Annotated[str, typer.Option("--cluster", metavar="CLUSTER", help="Only this cluster's nodes.")] = "",
    output: AsList = ListForm.TABLE,
) -> None:
    """List nodes."""
    nodes = run(context, lambda client: list_nodes(client, cluster))
    names = (last_part(node.name) for node in nodes)
    show_list(output, [plain(node) for node in nodes], names, lambda wide: nodes_table(nodes, time.time(), wide))


@app.command(epilog=examples("fairlead node show lab-1", "fairlead node show lab-1 -o json"))
def show(
    context: typer.Context,
    name: Annotated[str, typer.Argument(metavar="NODE", help="The node's name.")],
    output: As = Form.TABLE,
) -> None:
    """Show what is known of a node."""
    request = nodes_pb2.GetNodeRequest(name=f"nodes/{name}")
    node = run(context, lambda client: client.call(client.nodes.GetNode, request)).node
    printing.show(output, plain(node), lambda: node_text(node, time.time()))
