"""When the agents of a fleet reach a new leader, on a virtual clock."""

from __future__ import annotations

import asyncio
from collections import Counter
from random import Random
from typing import Any

import grpc
import pytest

from fairlead_agent.identity.endpoint_book import EndpointBook
from fairlead_agent.identity.known_endpoints import KnownEndpoints
from fairlead_agent.session.failover import ControllerFailover
from fairlead_testing.virtual_time import run_virtual
from fairlead_wire.errors import Unreachable
from fairlead_wire.protocol.endpoints import Endpoint
from fairlead_wire.util.backoff import ReconnectBackoff, compute_reconnect_spread

pytestmark = pytest.mark.slow
LEADER, SILENT, STANDBY = (Endpoint(f"{host}:7071", f"{host}:7070") for host in ("leader", "silent", "standby"))
SAMPLE = 200


class _Channel:
    """A channel that is ready, is refused, or hangs."""

    def __init__(self, is_serving: bool, hangs: bool = False) -> None:
        self._is_serving, self._hangs = is_serving, hangs

    def get_state(self, try_to_connect: bool) -> grpc.ChannelConnectivity:
        return grpc.ChannelConnectivity.READY if self._is_serving else grpc.ChannelConnectivity.CONNECTING

    async def wait_for_state_change(self, state: object) -> None:
        if self._hangs:
            await asyncio.Future()
        raise Unreachable("Connection refused.")

    async def close(self, grace: None) -> None:
        pass


async def _time_reconnect(seed: int, agents: int, takeover: float, is_frozen: bool) -> float:
    """Return the seconds from the end of an agent's session until the agent has reached the standby."""
    book, random, time = EndpointBook(), Random(seed).random, asyncio.get_running_loop().time
    book.known, backoff, started_at = KnownEndpoints((LEADER, SILENT, STANDBY)), ReconnectBackoff(random), time()
    failover = ControllerFailover(book, backoff, random)

    def open_channel(address: str) -> Any:
        if address == STANDBY.fleet:
            return _Channel(time() - started_at >= takeover)
        return _Channel(False, hangs=is_frozen or address == SILENT.fleet)

    failover.addresses = (LEADER.fleet,)
    failover.on_welcome()
    await asyncio.sleep(backoff.get_delay_after_session(3600, compute_reconnect_spread(agents)))
    while True:
        try:
            await failover.connect(open_channel, 10 + backoff.extra_timeout)
            return time() - started_at
        except Unreachable:
            await asyncio.sleep(backoff.get_delay_after_failure())


async def _time_fleet(agents: int, takeover: float, is_frozen: bool) -> list[float]:
    return await asyncio.gather(*(_time_reconnect(seed, agents, takeover, is_frozen) for seed in range(SAMPLE)))


@pytest.mark.parametrize(("takeover", "is_frozen"), [(3.0, False), (0.0, True), (15.0, True)])
def test_200_agents_reach_the_new_leader_within_seconds(takeover: float, is_frozen: bool) -> None:
    assert max(run_virtual(_time_fleet(200, takeover, is_frozen))) < takeover + 5


@pytest.mark.parametrize("is_frozen", [False, True])
def test_5000_agents_spread_out_although_the_new_leader_is_already_serving(is_frozen: bool) -> None:
    seconds = run_virtual(_time_fleet(5000, 0.0, is_frozen))
    busiest = max(Counter(int(second // 5) for second in seconds).values())
    assert busiest < 0.3 * SAMPLE
    assert max(seconds) < 35
