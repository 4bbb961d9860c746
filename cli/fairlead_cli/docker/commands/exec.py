"""`fairlead docker exec`: runs a command in a running container."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from threading import Lock
from typing import Annotated

import typer

from fairlead.api.v1 import docker_pb2
from fairlead_cli.connection.client import Client
from fairlead_cli.connection.node_selection import (
    AllNodes,
    ClusterName,
    NodeNames,
    build_selector,
    resolve_nodes,
    to_node_resource,
)
from fairlead_cli.docker.arguments import passthrough_command, read_option_files
from fairlead_cli.docker.attach_stream import AttachSession
from fairlead_cli.docker.commands.attach import check_terminal, report_attach_result
from fairlead_cli.docker.container_spec import build_environment, get_failure_exit_code
from fairlead_cli.docker.fanout import LinePrefixer, NodePrefix, add_node_to_error
from fairlead_cli.docker.streams import OutputSink
from fairlead_cli.docker.terminal import get_window_size
from fairlead_cli.framework.options import create_command_app, run_with_client
from fairlead_cli.render.errors import print_error
from fairlead_wire.errors import FairleadError, Invalid

app = create_command_app()


@passthrough_command(
    app,
    "fairlead docker exec -it --node web-1 shop sh",
    "fairlead docker exec --all shop cat /etc/hostname",
    "tar c data | fairlead docker exec -i --node web-1 shop tar x -C /srv",
)
def execute(
    context: typer.Context,
    container: Annotated[str, typer.Argument(metavar="CONTAINER", help="Container name or ID.")],
    command: Annotated[list[str], typer.Argument(metavar="COMMAND", help="Command to run, and its arguments.")],
    interactive: Annotated[bool, typer.Option("--interactive", "-i", help="Send stdin to the command.")] = False,
    terminal: Annotated[bool, typer.Option("--tty", "-t", help="Allocate a terminal (TTY).")] = False,
    detach: Annotated[bool, typer.Option("--detach", "-d", help="Run the command in the background.")] = False,
    env: Annotated[
        list[str] | None,
        typer.Option("--env", "-e", metavar="NAME=VALUE", help="Set an environment variable. Repeatable."),
    ] = None,
    env_file: Annotated[
        list[Path] | None,
        typer.Option("--env-file", metavar="FILE", help="Read environment variables from a file. Repeatable."),
    ] = None,
    user: Annotated[
        str, typer.Option("--user", "-u", metavar="USER[:GROUP]", help="Run as this user and group (name or ID).")
    ] = "",
    workdir: Annotated[
        str, typer.Option("--workdir", "-w", metavar="PATH", help="Working directory for the command.")
    ] = "",
    privileged: Annotated[bool, typer.Option("--privileged", help="Run the command in privileged mode.")] = False,
    allow_managed: Annotated[
        bool,
        typer.Option(
            "--fairlead",
            "--force",
            help="Allow running the command in a container managed by Fairlead. Requires the admin role.",
        ),
    ] = False,
    node: NodeNames = None,
    cluster: ClusterName = "",
    all_nodes: AllNodes = False,
) -> None:
    """Run a command in a running container.

    Exits with the command's exit code.

    If you select more than one node, -i and -t are not allowed. Each output line then starts with the node name, and
    the exit code is 1 if the command fails on any node.
    """
    check_terminal(terminal, interactive)
    target = docker_pb2.ExecTarget(
        container=container,
        command=command,
        terminal=terminal,
        stdin=interactive and not detach,
        detach=detach,
        environment=build_environment(env or (), read_option_files(env_file or ()), os.environ),
        user=user,
        working_directory=workdir,
        privileged=privileged,
        size=get_window_size() if terminal else None,
        force=allow_managed,
    )

    async def exec_on_selected_nodes(client: Client) -> int:
        nodes = await resolve_nodes(client, build_selector(node, cluster, all_nodes))
        if len(nodes) > 1 and (interactive or terminal):
            raise Invalid(
                "Cannot run an interactive command on more than one node.",
                "Omit -i and -t, or select one node with --node.",
            )
        return await _exec_on_nodes(client, target, nodes)

    raise typer.Exit(run_with_client(context, exec_on_selected_nodes))


@dataclass(frozen=True)
class PrefixedOutput:
    """Writes the stdout and stderr of one node's command line by line, prefixed with the node name."""

    stdout: LinePrefixer
    stderr: LinePrefixer

    @classmethod
    def create(cls, prefix: bytes, lock: Lock) -> PrefixedOutput:
        """Create a writer that prefixes each output line and prints it to stdout or stderr while holding `lock`."""

        def write(stream: int, lines: bytes) -> None:
            with lock:
                OutputSink.from_stdio().write(stream, lines)

        return cls(LinePrefixer(prefix, partial(write, 1)), LinePrefixer(prefix, partial(write, 2)))

    def write(self, stream: int, data: bytes) -> None:
        """Write data to stream 1 (stdout) or 2 (stderr)."""
        target = self.stdout if stream == 1 else self.stderr
        target.feed(data)

    def close(self) -> None:
        """Write the unterminated last lines of a command's stdout and stderr, with the node prefix."""
        self.stdout.close()
        self.stderr.close()


async def _exec_on_nodes(client: Client, target: docker_pb2.ExecTarget, nodes: Sequence[str]) -> int:
    """Run a `docker exec` command on the nodes concurrently and return the exit code.

    With several nodes, the code is 1 if any of them failed.
    """
    if len(nodes) == 1:
        return await _exec_on_node(client, target, nodes[0], None)
    prefix = NodePrefix(nodes)
    lock = Lock()

    async def exec_with_prefix(node: str) -> int:
        writer = PrefixedOutput.create(prefix(node).encode(), lock)
        try:
            return await _exec_on_node(client, target, node, writer.write)
        finally:
            writer.close()

    return int(any(await asyncio.gather(*(exec_with_prefix(node) for node in nodes))))


async def _exec_on_node(
    client: Client, target: docker_pb2.ExecTarget, node: str, write: Callable[[int, bytes], None] | None
) -> int:
    """Run the command on one node and return its exit code."""
    node_target = docker_pb2.ExecTarget()
    node_target.MergeFrom(target)
    node_target.node = to_node_resource(node)
    try:
        return report_attach_result(await AttachSession(client, node_target, write).run())
    except FairleadError as error:
        print_error(add_node_to_error(error, node))
        failure_code = get_failure_exit_code(error)
        return failure_code if failure_code != 125 else 1
