"""Connects the local terminal to an attached container or exec process, in both directions.

Three tasks forward the output, the input and the signals. The session ends with the process's exit code, the detach
keys or a termination signal. The end of the input does not end it, because the process may still write. If several
tasks finish together, the exit code takes precedence.
"""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Any

from fairlead.api.v1 import docker_pb2
from fairlead.client.duplex import Duplex
from fairlead_cli.connection.client import Client
from fairlead_cli.docker.streams import OutputSink
from fairlead_cli.docker.terminal import STDIN, get_window_size, handle_signals, read_input_blocks, use_raw_mode
from fairlead_wire.errors import Unreachable
from fairlead_wire.protocol.docker_frames import OutputDecoder

DETACH_SEQUENCE = b"\x10\x11"

Target = docker_pb2.AttachTarget | docker_pb2.ExecTarget
_HANDLED_SIGNALS = tuple(
    signum for signum in signal.Signals if signum.name in ("SIGINT", "SIGTERM", "SIGQUIT", "SIGHUP", "SIGWINCH")
)
"""The termination signals and the window size signal. Windows has only the first two."""


@dataclass(frozen=True)
class AttachResult:
    """The result of an attach session: the process's exit code, or that the user detached with Ctrl-P Ctrl-Q."""

    code: int = 0
    detached: bool = False


class AttachSession:
    """Streams input, output and signals for one AttachContainer or ExecContainer call.

    Without a terminal, Ctrl-C is not passed to the process as a key. The first Ctrl-C then calls `on_interrupt`. The
    second one, or the first if there is no `on_interrupt`, ends the session and leaves the process running.
    """

    def __init__(
        self,
        client: Client,
        target: Target,
        write: Callable[[int, bytes], None] | None = None,
        on_interrupt: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        self._client = client
        self._target = target
        self._write = write or OutputSink.from_stdio().write
        self._on_interrupt = on_interrupt
        is_attach = isinstance(target, docker_pb2.AttachTarget)
        method = client.docker.AttachContainer if is_attach else client.docker.ExecContainer
        self._request_type: Any = docker_pb2.AttachContainerRequest if is_attach else docker_pb2.ExecContainerRequest
        self._call = Duplex(client, method())
        self._responses = self._call.answers()
        self._signals: asyncio.Queue[signal.Signals] = asyncio.Queue()

    async def run(self) -> AttachResult:
        """Stream until the process exits or the user detaches.

        Raises FairleadError. The terminal settings are always restored.
        """
        try:
            await self._send(target=self._target)
            first_response = await anext(self._responses, None)
            if first_response is None:
                raise _build_disconnect_error()
            return await self._stream_both_ways(first_response.terminal)
        finally:
            self._call.cancel()

    async def _stream_both_ways(self, terminal: bool) -> AttachResult:
        """Forward output, input and signals concurrently until one of them ends the session."""
        output = OutputDecoder(self._write, terminal)
        with ExitStack() as stack:
            if terminal and self._target.stdin and os.isatty(STDIN):
                stack.enter_context(use_raw_mode())
            stack.enter_context(handle_signals(self._signals.put_nowait, *_HANDLED_SIGNALS))
            coroutines = [self._forward_output(output), self._forward_input(terminal), self._handle_signals()]
            return await _wait_for_first_result([asyncio.create_task(coroutine) for coroutine in coroutines])

    async def _forward_output(self, output: OutputDecoder) -> AttachResult:
        """Write the process's output until its exit code arrives."""
        async for response in self._responses:
            if response.HasField("exit_code"):
                return AttachResult(response.exit_code)
            # Write in a thread, so that a slow reader does not block the input.
            await asyncio.to_thread(output.feed, response.data)
        raise _build_disconnect_error()

    async def _forward_input(self, terminal: bool) -> AttachResult | None:
        """Send standard input to the process, and return a result only if the user detaches."""
        if not self._target.stdin:
            return None
        keys = DetachKeyScanner()
        async for block in read_input_blocks():
            block, detached = keys.feed(block) if terminal else (block, False)
            if block:
                await self._send(data=block)
            if detached:
                return AttachResult(detached=True)
        await self._send(end=True)
        return None

    async def _handle_signals(self) -> AttachResult:
        """Forward window size changes, and handle termination signals until one ends the session."""
        already_interrupted = False
        while True:
            signum = await self._signals.get()
            if signum.name == "SIGWINCH":
                await self._send(size=get_window_size())
            elif self._on_interrupt is None or already_interrupted or signum.name == "SIGHUP":
                return AttachResult(128 + signum)
            else:
                already_interrupted = True
                await self._on_interrupt()

    async def _send(self, **frame: Any) -> None:
        """Send one request frame with the given protobuf fields."""
        await self._call.send(self._request_type(**frame))


async def _wait_for_first_result(tasks: list[asyncio.Task[Any]]) -> AttachResult:
    """Return the first task result that is not None, and cancel the other tasks.

    The first task in the list always returns a result.
    """
    try:
        pending = set(tasks)
        while True:
            done, pending = await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
            for task in (task for task in tasks if task in done):
                result: AttachResult | None = task.result()
                if result is not None:
                    return result
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


def _build_disconnect_error() -> Unreachable:
    """Return the error for an attach or exec connection that closed before the container's process exited."""
    return Unreachable(
        "The connection closed before the container's process exited.",
        "Run `fairlead docker ps -a` to check the state of the container.",
    )


class DetachKeyScanner:
    """Scans keyboard input for the detach sequence.

    A Ctrl-P is buffered until the next key shows whether it starts the sequence.
    """

    def __init__(self) -> None:
        self._pending = b""

    def feed(self, data: bytes) -> tuple[bytes, bool]:
        """Return the input to forward to the process, and whether the detach sequence was typed.

        Input after the sequence is dropped.
        """
        before, keys, _ = (self._pending + data).partition(DETACH_SEQUENCE)
        if keys:
            self._pending = b""
            return before, True
        self._pending = DETACH_SEQUENCE[:1] if before.endswith(DETACH_SEQUENCE[:1]) else b""
        return before.removesuffix(self._pending), False
