"""Runs restic as a child process of the controller. It gets a private socket instead of the bucket's credentials."""

from __future__ import annotations

import asyncio
import resource
import shutil
import tempfile
from asyncio.subprocess import PIPE, STDOUT
from collections import deque
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, closing, suppress
from functools import partial
from pathlib import Path

from fairlead_controller.backups.objects.store import CHUNK_BYTES
from fairlead_controller.concurrency.background import BackgroundTasks
from fairlead_controller.volumes.repositories.catalog import derive_password
from fairlead_controller.volumes.repositories.rest_server import Grant, RestConnection
from fairlead_wire.errors import Refused
from fairlead_wire.util.cancellation import run_shielded

MAX_COMMAND_SECONDS = 24 * 3600.0
MAX_MEMORY_BYTES = 2 * 1024**3
"""A node writes the files that restic parses, so restic's memory needs a hard limit."""
MAX_OOM_SCORE = 1000
ERROR_LINES = 4
TROUBLESHOOTING = "See docs/reference/volume-backups.md#troubleshooting."
_OPTIONS = ("--quiet", "--option=rest.connections=3")
_ENVIRONMENT = {"GOMAXPROCS": "1", "GOGC": "50"}


async def run_restic(
    grant: Grant, *arguments: str, cache: Path | None = None, on_line: Callable[[bytes], None] = lambda _: None
) -> None:
    """Run a restic command in a grant's repository. Raises `FairleadError` unless it succeeds.

    The caller must limit the size of the `cache` directory, which could fill the disk of the controller's database.
    """
    program = shutil.which("restic")
    if program is None:
        raise Refused(
            "restic is not installed on the controller's server.",
            "Install restic 0.17 or later in the controller's PATH, or use the controller's image.",
        )
    cache_option = f"--cache-dir={cache}" if cache else "--no-cache"
    last_lines: deque[bytes] = deque(maxlen=ERROR_LINES)

    def handle_line(line: bytes) -> None:
        last_lines.append(line)
        on_line(line)

    try:
        async with asyncio.timeout(MAX_COMMAND_SECONDS), _serve_repository(grant) as socket:
            command = (program, f"--repo=rest:http+unix://{socket}:/", *_OPTIONS, cache_option, *arguments)
            password = derive_password(grant.bucket, grant.repository)
            code = await _run_process(command, password, socket.parent, handle_line)
    except (OSError, ValueError) as error:  # includes a timeout and an overlong line
        raise Refused(f"Cannot run `restic {arguments[0]}` on the controller: {error!r}.", TROUBLESHOOTING) from None
    if grant.error:
        raise grant.error
    if code:
        detail = " ".join(b"".join(last_lines).decode(errors="replace").split())[-500:].rstrip(".")
        raise Refused(f"`restic {arguments[0]}` exited with code {code} on the controller: {detail}.", TROUBLESHOOTING)


async def _run_process(command: Sequence[str], password: str, directory: Path, on_line: Callable[[bytes], None]) -> int:
    environment = {**_ENVIRONMENT, "TMPDIR": str(directory)}
    process = await asyncio.create_subprocess_exec(*command, stdin=PIPE, stdout=PIPE, stderr=STDOUT, env=environment)
    assert process.stdin is not None
    assert process.stdout is not None
    try:
        # restic parses no file before it has the password, so the limits apply in time.
        with suppress(ProcessLookupError):
            _limit_resources(process.pid)
        process.stdin.write(password.encode())
        process.stdin.close()
        async for line in process.stdout:
            on_line(line)
        return await process.wait()
    finally:
        if process.returncode is None:
            process.kill()
            await run_shielded(process.communicate())


def _limit_resources(pid: int) -> None:
    resource.prlimit(pid, resource.RLIMIT_DATA, (MAX_MEMORY_BYTES, MAX_MEMORY_BYTES))
    with suppress(OSError):
        Path(f"/proc/{pid}/oom_score_adj").write_text(str(MAX_OOM_SCORE))


@asynccontextmanager
async def _serve_repository(grant: Grant) -> AsyncIterator[Path]:
    """Provide a Unix socket that only the controller's user can open."""
    connections = BackgroundTasks()

    def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connections.start(_serve_connection(grant, reader, writer), "serve a repository to restic")

    with tempfile.TemporaryDirectory(prefix="fairlead-restic-") as directory:
        socket = Path(directory, "socket")
        server = await asyncio.start_unix_server(accept, socket, limit=CHUNK_BYTES)
        try:
            yield socket
        finally:
            server.close()
            await run_shielded(connections.close())


async def _serve_connection(grant: Grant, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    async def send(chunk: bytes) -> None:
        writer.write(chunk)
        await writer.drain()

    with closing(writer), suppress(ConnectionError):
        await RestConnection(grant, partial(reader.read, CHUNK_BYTES), send).serve()
