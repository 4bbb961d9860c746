"""The buffer for one direction of a relay."""

from __future__ import annotations

import asyncio

import pytest

from fairlead_controller.dispatch.relay_pipe import MAX_FRAMES, FrameBuffer
from fairlead_wire.errors import Unreachable


async def create_full_buffer() -> FrameBuffer:
    buffer = FrameBuffer()
    for number in range(MAX_FRAMES):
        await buffer.put(bytes([number]))
    return buffer


async def test_full_buffer_blocks_writer_until_read() -> None:
    buffer = await create_full_buffer()
    writing = asyncio.create_task(buffer.put(b"last"))
    await asyncio.sleep(0)
    assert not writing.done()
    assert await buffer.get() == b"\0"
    await writing


async def test_buffered_frames_are_delivered_before_eof() -> None:
    buffer = await create_full_buffer()
    buffer.mark_eof()
    assert [await buffer.get() for _ in range(MAX_FRAMES + 2)] == [b"\0", b"\1", b"\2", b"\3", b"", b""]


async def test_waiting_reader_receives_eof() -> None:
    buffer = FrameBuffer()
    reading = asyncio.create_task(buffer.get())
    await asyncio.sleep(0)
    buffer.mark_eof()
    assert await reading == b""


async def test_broken_buffer_fails_reader_and_writer() -> None:
    buffer = await create_full_buffer()
    writing = asyncio.create_task(buffer.put(b"more"))
    await asyncio.sleep(0)
    buffer.stop(Unreachable("The agent is gone."))
    with pytest.raises(Unreachable, match="gone"):
        await writing
    for _ in range(MAX_FRAMES):
        await buffer.get()
    with pytest.raises(Unreachable, match="gone"):
        await buffer.get()


async def test_write_after_eof_fails() -> None:
    buffer = FrameBuffer()
    buffer.mark_eof()
    with pytest.raises(Unreachable, match="closed"):
        await buffer.put(b"late")
