"""`fairlead node remove`: takes a living server out of its cluster and out of the fleet."""

from __future__ import annotations

import time
from types import TracebackType
from typing import Annotated

import typer

from fairlead.api.v1 import events_pb2, nodes_pb2, operations_pb2
from fairlead_cli.client import Client
from fairlead_cli.commands.asking import check_name
from fairlead_cli.commands.follow import follow
from fairlead_cli.commands.node_drain import INTERRUPTED, Deadline
from fairlead_cli.commands.options import examples, run, settings
from fairlead_cli.commands.tokens import duration
from fairlead_cli.lookup import list_nodes
from fairlead_cli.render.console import note, paint, say
from fairlead_cli.render.progress import Operation, display
from fairlead_wire.errors import FairleadError, Refused
from fairlead_wire.words import span

EXAMPLES = examples(
    "fairlead node remove web-3                     says what follows, and asks for the name",
    "fairlead node remove web-3 --yes web-3         without a question",
    "fairlead node remove web-3 --deadline 30m      its pods have half an hour to move elsewhere",
    "fairlead node remove web-3 --no-drain          its pods end with it, whatever their budgets say",
)
REMOVED = "node-removed"
LAST_OF_IT = "docker rm -f fairlead-agent && rm -r /var/lib/fairlead"


def remove(
    context: typer.Context,
    name: Annotated[str, typer.Argument(metavar="NODE", help="The node's name.")],
    yes: Annotated[str, typer.Option("--yes", metavar="NAME", help="The node's name again, to be sure.")] = "",
    deadline: Deadline = "5m",
    no_drain: Annotated[bool, typer.Option("--no-drain", help="Do not move its pods elsewhere first.")] = False,
    wait: Annotated[bool, typer.Option("--wait/--no-wait", help="Follow it to its end.")] = True,
) -> None:
    """Take a living server out of its cluster and out of the fleet, and Fairlead off it.

    Its pods begin elsewhere first. Ctrl-C only ends the following. If something holds the pods until the deadline, the
    command says what, and the removal goes on once nothing does; `fairlead node uncordon` takes it back until then. For
    a server that is gone, there is `fairlead node forget`.
    """
    asked = nodes_pb2.RemoveNodeRequest(name=f"nodes/{name}", no_drain=no_drain, drain_seconds=duration(deadline))
    asked.validate_only = True
    found = run(context, lambda client: client.call(client.nodes.RemoveNode, asked))
    # Between two runs, because Ctrl-C does not get through to a question inside of one.
    if not yes:
        note("\n".join((f"This removes {name}:", *(f"  - {each}" for each in found.consequences))))
    check_name("node", name, yes, "removed")
    asked.id, asked.validate_only = found.node.id, False
    program = settings(context).program
    again = f"{program} node remove {name}"
    try:
        run(context, lambda client: _remove(client, name, asked, wait, again))
    except KeyboardInterrupt:
        note(
            f"\nStopped following. The removal goes on; `{again}` again follows it. While its pods are still moving, "
            f"`{program} node uncordon {name}` takes it back."
        )
        raise typer.Exit(INTERRUPTED) from None


async def _remove(client: Client, name: str, request: nodes_pb2.RemoveNodeRequest, wait: bool, again: str) -> None:
    begun = time.monotonic()
    while True:
        answer = await client.call(client.nodes.RemoveNode, request)
        if not answer.HasField("operation"):
            break
        if not wait:
            say(f"The removal is accepted and being carried out; `{again}` follows it.")
            return
        shown = OneNode(name)
        operation = await follow(client, answer.operation, shown, shown.is_gone)
        node = next((node for node in await list_nodes(client) if node.id == request.id), None)
        if node is None:
            break
        if not node.leaving:
            raise Refused(f"{name} stays: somebody has taken its removal back.", f"`{again}` begins it anew.")
        if operation.state == operations_pb2.OPERATION_STATE_FAILED:
            raise FairleadError(f"{operation.error.rstrip('.')}.", f"`{again}` follows it again.")
    say(paint(f"==> {name} is removed after {span(time.monotonic() - begun)}.", "green"))
    if stays := await _what_stays(client, name):
        say(stays)
    say(f"Its agent still runs. To take it off that server with all that it remembers, run this there:\n  {LAST_OF_IT}")
    say("Docker there keeps the images; `docker image prune --all` removes all that no container uses, yours too.")


async def _what_stays(client: Client, name: str) -> str:
    """What the controller told of the server in the end, without its first sentence; empty for nothing."""
    request = events_pb2.ListEventsRequest(node=name, page_size=50)
    events = (await client.call(client.events.ListEvents, request)).events
    said = next((event.message for event in reversed(events) if event.kind == REMOVED), "")
    return said.partition(". ")[2]


class OneNode:
    """Shows the steps of one node alone."""

    def __init__(self, node: str) -> None:
        self._node, self._display = node, display(time.time)

    def is_gone(self, operation: Operation) -> bool:
        """Whether nothing is left to do on it."""
        return all(step.node != self._node for step in operation.steps)

    def show(self, operation: Operation) -> None:
        own = Operation()
        own.CopyFrom(operation)
        del own.steps[:]
        own.steps.extend(step for step in operation.steps if step.node == self._node)
        self._display.show(own)

    def __enter__(self) -> OneNode:
        self._display.__enter__()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._display.__exit__(kind, error, trace)
