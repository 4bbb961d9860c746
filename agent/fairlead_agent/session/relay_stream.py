"""Runs a relay that forwards bytes between the controller and a local target, in both directions with backpressure.

The agent's first frame identifies the relay, and an empty frame then confirms that the target is connected. An empty
frame from the controller means end of input. The agent closes its side when the target does. `relay_frames` handles
relays that exchange whole frames.
"""

from __future__ import annotations

import asyncio
from typing import Any

import grpc

from fairlead.agent.v1 import session_pb2
from fairlead.agent.v1.session_pb2_grpc import RelayServiceStub
from fairlead_agent.effects import HostFailure, RelayTargets
from fairlead_agent.timeouts import timeout_unless_overloaded

FRAME_BYTES = 256 * 1024
CONNECT_TIMEOUT_SECONDS = 10.0


async def run_stream_relay(channel: grpc.aio.Channel, relay_id: str, target: str, targets: RelayTargets) -> None:
    """Connect a relay to a local target and forward bytes until both directions have ended.

    Raises `grpc.RpcError` or `OSError` if either direction breaks.
    """
    stream = RelayServiceStub(channel).Relay()
    try:
        await stream.write(session_pb2.RelayRequest(relay_id=relay_id))
        try:
            async with timeout_unless_overloaded(CONNECT_TIMEOUT_SECONDS):
                reader, writer = await targets.connect(target)
        except (HostFailure, OSError) as error:
            await _reject_relay(
                stream, str(error) or f"{target} did not respond within {CONNECT_TIMEOUT_SECONDS:.0f} s"
            )
            return
        try:
            await stream.write(session_pb2.RelayRequest(data=b""))
            async with asyncio.TaskGroup() as directions:
                directions.create_task(_forward_to_controller(reader, stream))
                directions.create_task(_forward_to_target(stream, writer))
        finally:
            writer.close()
    finally:
        stream.cancel()


async def _reject_relay(stream: Any, reason: str) -> None:
    """Send an error to the controller and wait for it to close the relay."""
    await stream.write(session_pb2.RelayRequest(error=reason))
    await stream.done_writing()
    async with timeout_unless_overloaded(CONNECT_TIMEOUT_SECONDS):
        while await stream.read() is not grpc.aio.EOF:
            pass


async def _forward_to_controller(reader: asyncio.StreamReader, stream: Any) -> None:
    """Copy the target's output to the relay, and close the relay's sending side at the end."""
    while data := await reader.read(FRAME_BYTES):
        await stream.write(session_pb2.RelayRequest(data=data))
    await stream.done_writing()


async def _forward_to_target(stream: Any, writer: asyncio.StreamWriter) -> None:
    """Copy data from the controller's relay stream to the connection with a local service.

    An empty frame half-closes the target's connection.
    """
    while (frame := await stream.read()) is not grpc.aio.EOF:
        if not frame.data:
            if writer.can_write_eof():
                writer.write_eof()
            continue
        writer.write(frame.data)
        await writer.drain()
