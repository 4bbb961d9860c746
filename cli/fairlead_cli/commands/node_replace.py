"""`fairlead node replace`: gives the place of a node in its cluster to another server."""

from __future__ import annotations

from typing import Annotated

import typer

from fairlead.api.v1 import nodes_pb2
from fairlead_cli.client import Client
from fairlead_cli.commands.asking import check_name
from fairlead_cli.commands.follow import check_succeeded, follow
from fairlead_cli.commands.node_drain import INTERRUPTED
from fairlead_cli.commands.options import examples, run, settings
from fairlead_cli.render.console import note, paint, say
from fairlead_wire.words import last_part

EXAMPLES = examples(
    "fairlead node replace lab-2                         by a server that is free, or a worker",
    "fairlead node replace lab-2 --with lab-5            by this one",
    "fairlead node replace lab-2 --yes lab-2 --no-wait   without a question, and without following it",
)


def replace(
    context: typer.Context,
    name: Annotated[str, typer.Argument(metavar="NODE", help="The node that goes, whether its server lives or not.")],
    successor: Annotated[str, typer.Option("--with", metavar="NODE", help="The node that takes its place.")] = "",
    yes: Annotated[str, typer.Option("--yes", metavar="NAME", help="The node's name again, to be sure.")] = "",
    wait: Annotated[bool, typer.Option("--wait/--no-wait", help="Follow it to its end.")] = True,
) -> None:
    """Give the place of a node in its cluster to another server.

    It does all that the loss of a control plane needs: the members of etcd let the old one go and the new one in, while
    the cluster goes on. A server that lives is emptied and leaves the fleet; one that is dead is forgotten. Ctrl-C only
    ends the following.
    """
    asked = nodes_pb2.ReplaceNodeRequest(name=f"nodes/{name}", successor=successor and f"nodes/{successor}")
    asked.validate_only = True
    found = run(context, lambda client: client.call(client.nodes.ReplaceNode, asked))
    # Between two runs, because Ctrl-C does not get through to a question inside of one.
    if not yes:
        note("\n".join((f"This replaces {name}:", *(f"  - {each}" for each in found.consequences))))
    check_name("node", name, yes, "replaced")
    asked.id, asked.successor, asked.validate_only = found.node.id, found.successor, False
    try:
        run(context, lambda client: _replace(client, name, asked, wait, settings(context).program))
    except KeyboardInterrupt:
        note("\nStopped following. The replacement goes on; `fairlead status --watch` shows it.")
        raise typer.Exit(INTERRUPTED) from None


async def _replace(client: Client, name: str, request: nodes_pb2.ReplaceNodeRequest, wait: bool, program: str) -> None:
    answer = await client.call(client.nodes.ReplaceNode, request)
    successor = last_part(answer.successor)
    if not wait:
        say(f"{successor} is taking the place of {name}; `{program} status --watch` shows it.")
        return
    check_succeeded(await follow(client, answer.operation), f"{program} status --watch")
    say(paint(f"==> {successor} has taken the place of {name}.", "green"))
