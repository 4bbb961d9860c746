"""When an agent moves the leadership of etcd away from its server."""

import asyncio
from itertools import cycle
from unittest.mock import AsyncMock, Mock

import pytest

from fairlead_agent.components.slow_leader import relieve_slow_leader_forever
from fairlead_agent.effects import HostFailure
from fairlead_agent.timeouts import extend_timeouts_while
from fairlead_testing.virtual_time import run_virtual


@pytest.mark.parametrize(
    ("is_overloaded", "read_seconds", "error", "transfers"),
    [
        (True, [1], None, 2),
        (True, [10], HostFailure("timed out"), 2),
        (True, [0], HostFailure("Connection refused"), 0),
        (True, [0.01], None, 0),
        (True, [1, 1, 0.01], None, 0),
        (False, [1], None, 0),
    ],
    ids=["slow", "timeout", "worker", "busy but fast", "briefly slow", "another server is slow"],
)
def test_only_a_lasting_overload_that_slows_etcd_causes_transfers(is_overloaded, read_seconds, error, transfers):
    durations = cycle(read_seconds)

    async def list_members():
        await asyncio.sleep(next(durations))
        if error:
            raise error

    async def main():
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(relieve_slow_leader_forever(members), 160)

    members = Mock(list_members=list_members, transfer_leadership=AsyncMock())
    with extend_timeouts_while(lambda: is_overloaded):
        run_virtual(main())
    assert members.transfer_leadership.await_count == transfers
