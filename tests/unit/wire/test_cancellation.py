"""Shielded work finishes after its caller is canceled."""

import asyncio

import pytest

from fairlead_wire.util.cancellation import run_shielded


async def test_an_error_after_the_cancellation_is_logged(caplog):
    error = KeyError("bug")

    async def work():
        caller.cancel()
        await asyncio.sleep(0)
        raise error

    caller = asyncio.create_task(run_shielded(work()))
    with pytest.raises(asyncio.CancelledError):
        await caller
    assert [record.exc_info[1] for record in caplog.records] == [error]
