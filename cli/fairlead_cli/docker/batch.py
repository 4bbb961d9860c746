"""Applies one change to several containers or images on several nodes concurrently."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from itertools import chain
from typing import Any

import typer

from fairlead_cli.connection.client import Client
from fairlead_cli.connection.node_selection import NodeSelector, resolve_nodes
from fairlead_cli.docker.error_reasons import get_reason
from fairlead_cli.docker.fanout import NodePrefix, add_node_to_error, error_to_json, exit_if_failed
from fairlead_cli.framework.options import BasicFormat, run_with_client
from fairlead_cli.render.console import print_out
from fairlead_cli.render.errors import print_error
from fairlead_cli.render.plain_values import format_json
from fairlead_wire.errors import FairleadError
from fairlead_wire.reasons import Reason

Change = Callable[[Client, str, str], Awaitable[str | None]]
"""Changes a container or image on a node. Returns the text to print, or None to print the object's name."""


@dataclass(frozen=True)
class ChangeResult:
    """The result of a Docker command such as `stop` or `rmi` for one container or image on one node.

    `text` is the output to print. It is empty if the object did not exist and that was allowed.
    """

    node: str
    name: str
    text: str = ""
    error: FairleadError | None = None


def run_batch_change(
    context: typer.Context,
    selector: NodeSelector,
    names: Sequence[str],
    change: Change,
    output: BasicFormat,
    ignore_missing: bool = False,
    kind: str = "container",
    sequential: bool = False,
) -> None:
    """Run a command that changes each named container or image on each selected node, and print the results.

    Raises typer.Exit(1) if any change fails. `kind` is the JSON key of the object's name. With `sequential`, each node
    changes one object at a time, because the objects may depend on each other.
    """

    async def change_object(client: Client, node: str, name: str, semaphore: asyncio.Semaphore) -> ChangeResult:
        try:
            async with semaphore:
                return ChangeResult(node, name, await change(client, node, name) or name)
        except FairleadError as error:
            not_found = get_reason(error) in (Reason.CONTAINER_NOT_FOUND, Reason.IMAGE_NOT_FOUND)
            return ChangeResult(
                node, name, error=None if not_found and ignore_missing else add_node_to_error(error, node)
            )

    async def change_on_node(client: Client, node: str, prefix: NodePrefix) -> list[ChangeResult]:
        semaphore = asyncio.Semaphore(1 if sequential else len(names))
        tasks = [asyncio.create_task(change_object(client, node, name, semaphore)) for name in names]
        results: list[ChangeResult] = []
        for task in tasks:  # print in argument order, as early as possible
            results.append(await task)
            _print_last_result(results, prefix, output)
        return results

    async def change_on_all_nodes(client: Client) -> list[ChangeResult]:
        nodes = await resolve_nodes(client, selector)
        prefix = NodePrefix(nodes)
        results_by_node = await asyncio.gather(*(change_on_node(client, node, prefix) for node in nodes))
        return list(chain.from_iterable(results_by_node))

    results = run_with_client(context, change_on_all_nodes)
    if output is BasicFormat.JSON:
        print_out(format_json([_result_to_json(result, kind) for result in results]))
    exit_if_failed(any(result.error for result in results))


def _result_to_json(change_result: ChangeResult, kind: str) -> dict[str, Any]:
    """Convert a Docker command's result for one container or image to a dict for `-o json`."""
    result = {} if change_result.text in ("", change_result.name) else {"result": change_result.text}
    return {"node": change_result.node, kind: change_result.name, **result, "error": error_to_json(change_result.error)}


def _print_last_result(results: Sequence[ChangeResult], prefix: NodePrefix, output: BasicFormat) -> None:
    """Print the output or error for the container or image that a node processed most recently.

    An error that affects the whole node is printed only once.
    """
    *earlier, last = results
    if last.error is None:
        if output is BasicFormat.TABLE and last.text:
            print_out(prefix.prepend(last.node, last.text))
    elif last.error.message not in [result.error.message for result in earlier if result.error]:
        print_error(last.error)
