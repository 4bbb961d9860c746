"""Runs an action on several nodes concurrently, so that an unreachable node does not delay the other results."""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

import typer

from fairlead_cli.connection.client import Client, NoController
from fairlead_cli.connection.node_selection import NodeSelector, resolve_nodes
from fairlead_cli.framework.options import BasicFormat, run_with_client
from fairlead_cli.render.console import print_out
from fairlead_cli.render.errors import print_error
from fairlead_cli.render.plain_values import format_json
from fairlead_wire.errors import FairleadError

# Responsive nodes need a fraction of this time. Slower results are shown as they arrive.
GRACE_SECONDS = 2.0
MAX_LINE_BYTES = 1024 * 1024

T = TypeVar("T")


@dataclass(frozen=True)
class NodeOutcome(Generic[T]):
    """The result of an action on one node: a value or an error."""

    node: str
    value: T | None = None
    error: FairleadError | None = None


async def stream_outcomes(
    nodes: Sequence[str], work: Callable[[str], Awaitable[T]], grace: float | None = None
) -> AsyncIterator[list[NodeOutcome[T]]]:
    """Run `work` on all nodes concurrently and yield the outcomes in batches.

    The first batch has all outcomes that finish within `grace` seconds (default `GRACE_SECONDS`), in node order. The
    others follow as they finish.
    """
    grace = GRACE_SECONDS if grace is None else grace
    return_when = asyncio.ALL_COMPLETED if grace else asyncio.FIRST_COMPLETED
    tasks = [asyncio.create_task(_capture_outcome(node, work)) for node in nodes]
    try:
        done, pending = await asyncio.wait(tasks, timeout=grace or None, return_when=return_when)
        while True:
            if done:
                yield [task.result() for task in tasks if task in done]
            if not pending:
                return
            done, pending = await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def gather_outcomes(nodes: Sequence[str], work: Callable[[str], Awaitable[T]]) -> list[NodeOutcome[T]]:
    """Run `work` on all nodes concurrently and return all outcomes in node order."""
    return list(await asyncio.gather(*(_capture_outcome(node, work) for node in nodes)))


async def _capture_outcome(node: str, work: Callable[[str], Awaitable[T]]) -> NodeOutcome[T]:
    """Run `work` on one node and return its value or its FairleadError as an outcome."""
    try:
        return NodeOutcome(node, await work(node))
    except FairleadError as error:
        return NodeOutcome(node, error=add_node_to_error(error, node))


def add_node_to_error(error: FairleadError, node: str) -> FairleadError:
    """Prefix an error's message with the node name and return the error.

    The message is unchanged if it already names the node or if the controller is unreachable.
    """
    if isinstance(error, NoController) or re.search(rf"\b{re.escape(node)}(?![\w-])", error.message):
        return error
    error.message = f"{node}: {error.message}"
    return error


def show_failures(outcomes: Sequence[NodeOutcome[Any]]) -> bool:
    """Print the errors among the outcomes and return whether there were any."""
    errors = [outcome.error for outcome in outcomes if outcome.error is not None]
    for error in errors:
        print_error(error)
    return bool(errors)


def exit_if_failed(failed: bool) -> None:
    """Exit with code 1 if the command failed.

    The errors must already have been printed.
    """
    if failed:
        raise typer.Exit(1)


def error_to_json(error: FairleadError | None) -> dict[str, str] | None:
    """Convert an error to its `-o json` representation."""
    if error is None:
        return None
    return {"code": error.code, "message": error.message, "next_step": error.next_step}


class NodePrefix:
    """Builds the node name prefix for output lines, which is empty if there is only one node."""

    def __init__(self, nodes: Sequence[str]) -> None:
        self._width = max(map(len, nodes)) if len(nodes) > 1 else 0

    def __call__(self, node: str) -> str:
        return f"{node:<{self._width}}  " if self._width else ""

    def prepend(self, node: str, text: str) -> str:
        """Prepend the node's prefix to each line of `text`."""
        prefix = self(node)
        return "\n".join(prefix + line for line in text.split("\n")) if prefix else text


class LinePrefixer:
    """Adds a prefix to each line of a byte stream that arrives in arbitrary blocks.

    A line longer than `MAX_LINE_BYTES` is split, so that data without newlines cannot exhaust memory.
    """

    def __init__(self, prefix: bytes, write: Callable[[bytes], None]) -> None:
        self._prefix = prefix
        self._write = write
        self._partial_line = b""

    def feed(self, block: bytes) -> None:
        """Write each complete line in a block of output with the prefix, and buffer the rest.

        The buffering keeps the lines of several streams from mixing.
        """
        head, newline, tail = block.rpartition(b"\n")
        if not newline:
            self._partial_line += block
            if len(self._partial_line) > MAX_LINE_BYTES:
                self.close()
            return
        lines = (self._partial_line + head).split(b"\n")
        self._partial_line = tail
        self._write(self._prefix + (b"\n" + self._prefix).join(lines) + b"\n")

    def close(self) -> None:
        """Write the buffered unterminated line of output, with the prefix and a newline."""
        if self._partial_line:
            self._write(self._prefix + self._partial_line + b"\n")
            self._partial_line = b""


def run_on_nodes(
    context: typer.Context, selector: NodeSelector, work: Callable[[Client, str], Awaitable[str]], output: BasicFormat
) -> None:
    """Run a command's `work` on each selected node and print the text that it returns.

    Raises typer.Exit(1) if it fails on any node.
    """

    async def run_and_print(client: Client) -> bool:
        nodes = await resolve_nodes(client, selector)
        if output is BasicFormat.JSON:
            outcomes = await gather_outcomes(nodes, lambda node: work(client, node))
            entries = [
                {"node": outcome.node, "result": outcome.value, "error": error_to_json(outcome.error)}
                for outcome in outcomes
            ]
            print_out(format_json(entries))
            return show_failures(outcomes)
        failed = False
        prefix = NodePrefix(nodes)
        async for batch in stream_outcomes(nodes, lambda node: work(client, node)):
            for outcome in batch:
                if outcome.value:
                    print_out(prefix.prepend(outcome.node, outcome.value))
            failed |= show_failures(batch)
        return failed

    exit_if_failed(run_with_client(context, run_and_print))
