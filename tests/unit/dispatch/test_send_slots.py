"""Assignments are sent in slices, and a slow agent does not delay the others for long."""

from __future__ import annotations

import asyncio

from fairlead_controller.dispatch.session import SendSlots


async def test_senders_beyond_the_limit_wait_for_a_slot() -> None:
    slots, sending, counts = SendSlots(3, max_seconds=60), set[int](), []

    async def send(number: int) -> None:
        async with slots.take():
            sending.add(number)
            counts.append(len(sending))
            await asyncio.sleep(0)
            sending.remove(number)

    await asyncio.gather(*map(send, range(10)))
    assert (len(counts), max(counts)) == (10, 3)


async def test_slow_sender_loses_its_slot_only_once() -> None:
    slots = SendSlots(1, max_seconds=0)
    async with asyncio.timeout(5), slots.take(), slots.take():
        pass
    entered: list[int] = []

    async def send(number: int) -> None:
        async with slots.take():
            entered.append(number)
            await asyncio.sleep(0)
            entered.append(number)

    first, second = asyncio.create_task(send(1)), asyncio.create_task(send(2))
    await asyncio.gather(first, second)
    assert entered == [1, 1, 2, 2]


async def test_canceled_sender_frees_its_slot() -> None:
    slots, is_sending = SendSlots(1, max_seconds=60), asyncio.Event()

    async def send() -> None:
        async with slots.take():
            is_sending.set()
            await asyncio.Event().wait()

    task = asyncio.create_task(send())
    await is_sending.wait()
    task.cancel()
    async with asyncio.timeout(5), slots.take():
        assert task.cancelled()
