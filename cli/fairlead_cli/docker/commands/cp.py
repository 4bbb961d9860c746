"""`fairlead docker cp`: copies files into or out of a container."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncGenerator, Iterator
from contextlib import aclosing
from pathlib import Path
from typing import Annotated, Any

import typer

from fairlead.api.v1 import docker_pb2
from fairlead.client.duplex import Duplex
from fairlead_cli.connection.client import Client
from fairlead_cli.connection.node_selection import (
    AllNodes,
    ClusterName,
    NodeNames,
    build_selector,
    resolve_single_node,
    to_node_resource,
)
from fairlead_cli.docker.command import docker_command
from fairlead_cli.docker.error_reasons import get_reason
from fairlead_cli.docker.fanout import add_node_to_error
from fairlead_cli.docker.files.build_context import stream_path_archive
from fairlead_cli.docker.files.copy_paths import (
    ArchiveExtractor,
    CopyLocation,
    FileKind,
    detect_location,
    parse_location,
)
from fairlead_cli.docker.formatting.units import format_decimal_size
from fairlead_cli.framework.options import create_command_app, run_with_client
from fairlead_cli.render.console import is_terminal, print_err
from fairlead_wire.errors import FairleadError, Invalid, Missing
from fairlead_wire.protocol.docker_calls import BLOCK_BYTES
from fairlead_wire.reasons import Reason

STDIO = "-"
MAX_SYMLINK_DEPTH = 20

app = create_command_app()


@docker_command(
    app,
    "fairlead docker cp --node web-1 shop:/var/log/shop.log .",
    "fairlead docker cp --node web-1 ./site shop:/srv",
    "fairlead docker cp --node web-1 shop:/data - | tar t",
)
def cp(
    context: typer.Context,
    source: Annotated[
        str,
        typer.Argument(
            metavar="[CONTAINER:]SOURCE|-", help="File or directory to copy, or - to read a tar archive from stdin."
        ),
    ],
    target: Annotated[
        str,
        typer.Argument(metavar="[CONTAINER:]TARGET|-", help="Destination path, or - to write a tar archive to stdout."),
    ],
    archive: Annotated[bool, typer.Option("--archive", "-a", help="Preserve file ownership (UID and GID).")] = False,
    follow: Annotated[
        bool, typer.Option("--follow-link", "-L", help="If SOURCE is a symlink, copy its target instead of the link.")
    ] = False,
    quiet: Annotated[bool, typer.Option("--quiet", "-q", help="Do not print a summary after copying.")] = False,
    node: NodeNames = None,
    cluster: ClusterName = "",
    all_nodes: AllNodes = False,
) -> None:
    """Copy files between a container and this machine.

    If TARGET is an existing directory, SOURCE is copied into it. If TARGET does not exist, the copy is created under
    that name. Use SOURCE/. to copy only the contents of a directory.
    """
    source_location = parse_location(source)
    target_location = parse_location(target)
    if bool(source_location.container) == bool(target_location.container):
        raise Invalid(
            "Exactly one of SOURCE and TARGET must be in a container.",
            "Use CONTAINER:PATH for one and a local path for the other.",
        )

    async def copy_on_node(client: Client) -> None:
        node_name = await resolve_single_node(client, build_selector(node, cluster, all_nodes))
        try:
            if source_location.container:
                files = ContainerFiles(client, node_name, source_location.container)
                byte_count = await files.copy_out(source_location.path, target, archive, follow)
            else:
                files = ContainerFiles(client, node_name, target_location.container)
                byte_count = await files.copy_in(source, target_location.path, archive, follow)
        except FairleadError as error:
            raise add_node_to_error(error, node_name) from None
        if not quiet and target != STDIO and is_terminal():
            print_err(f"Successfully copied {format_decimal_size(byte_count)} to {target}")

    run_with_client(context, copy_on_node)


class ContainerFiles:
    """Copies files into or out of one container."""

    def __init__(self, client: Client, node: str, container: str) -> None:
        self._client = client
        self._node = node
        self._container = container

    async def copy_out(self, path: str, target: str, keep_owners: bool, follow: bool) -> int:
        """Copy a container path to a local path or to stdout, and return the number of bytes transferred."""
        if follow:
            path = (await self._resolve_symlinks(path)).path
        if target == STDIO:
            return await self._copy_to_stdout(path)
        extractor = ArchiveExtractor(path, target, keep_owners)
        async with aclosing(self._read_archive(path)) as blocks:
            return await extractor.run(blocks)

    async def copy_in(self, source: str, path: str, keep_owners: bool, follow: bool) -> int:
        """Copy a local path or a tar archive on stdin into the container, and return the number of bytes sent."""
        location = await self._resolve_symlinks(path)
        if source == STDIO:
            if location.kind is not FileKind.FOLDER:
                raise Invalid(
                    f"{path} is not a directory in container {self._container}.",
                    "Specify an existing directory to extract the archive into.",
                )
            return await self._upload_archive(
                location.path, iter(lambda: sys.stdin.buffer.read(BLOCK_BYTES), b""), keep_owners
            )
        root, is_directory = _resolve_local_source(source, follow)
        directory, name = location.resolve_destination(source, is_directory)
        return await self._upload_archive(directory, stream_path_archive(root, name, keep_owners), keep_owners)

    async def _resolve_symlinks(self, path: str) -> CopyLocation:
        """Follow symlinks in the container, and return the final path and its file type."""
        for _ in range(MAX_SYMLINK_DEPTH):
            try:
                async with aclosing(self._read_archive(path)) as blocks:
                    location = await detect_location(blocks, path)
            except Missing as error:
                if get_reason(error) in (Reason.CONTAINER_NOT_FOUND, Reason.NODE_NOT_FOUND):
                    raise
                return CopyLocation(path)
            if location.kind is not FileKind.LINK:
                return location
            path = location.path
        raise Invalid(
            f"Cannot resolve {path}: too many levels of symbolic links.", "Specify the link's target instead."
        )

    async def _read_archive(self, path: str) -> AsyncGenerator[bytes]:
        """Yield the blocks of a tar archive of a container path."""
        request = docker_pb2.ReadFilesRequest(node=to_node_resource(self._node), container=self._container, path=path)
        async with aclosing(self._client.stream(self._client.docker.ReadFiles, request)) as responses:
            async for response in responses:
                yield response.data

    async def _copy_to_stdout(self, path: str) -> int:
        """Write a tar archive of a container path to stdout, and return the number of bytes written."""
        byte_count = 0
        async with aclosing(self._read_archive(path)) as blocks:
            async for block in blocks:
                await asyncio.to_thread(sys.stdout.buffer.write, block)
                byte_count += len(block)
        sys.stdout.buffer.flush()
        return byte_count

    async def _upload_archive(self, directory: str, blocks: Iterator[bytes], keep_owners: bool) -> int:
        """Extract a tar archive into a container directory, and return the number of bytes sent."""
        call = Duplex(self._client, self._client.docker.WriteFiles())
        target = docker_pb2.FilesTarget(
            node=to_node_resource(self._node), container=self._container, folder=directory, keep_owners=keep_owners
        )
        send_task = asyncio.create_task(_send_blocks(call, target, blocks))
        try:
            async for _ in call.answers():
                pass
            return await send_task
        finally:
            call.cancel()
            send_task.cancel()
            await asyncio.gather(send_task, return_exceptions=True)


def _resolve_local_source(source: str, follow: bool) -> tuple[Path, bool]:
    """Return the local source path and whether it is a directory.

    Raises Missing if it does not exist.
    """
    path = Path(source)
    if not path.exists() and not path.is_symlink():
        raise Missing(f"{source} does not exist on this machine.", "Check the source path for typos.")
    if follow or source.endswith(("/", "/.")):
        path = path.resolve()
    return path, path.is_dir() and not path.is_symlink()


async def _send_blocks(call: Duplex, target: docker_pb2.FilesTarget, blocks: Iterator[bytes]) -> int:
    """Upload a tar archive in blocks to a container path, and return the number of bytes sent."""
    is_open: Any = await call.send(docker_pb2.WriteFilesRequest(target=target))
    byte_count = 0
    while is_open and (block := await asyncio.to_thread(next, blocks, b"")):
        is_open = await call.send(docker_pb2.WriteFilesRequest(data=block))
        byte_count += len(block)
    await call.end()
    return byte_count
