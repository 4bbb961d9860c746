"""Moves the leadership of etcd away from an overloaded server.

Every request to etcd needs the leader, so a slow one delays the API servers of all nodes. Its heartbeats still arrive
in time, and etcd therefore elects no other.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress

from fairlead_agent.components.etcd_members import EtcdMembershipClient
from fairlead_agent.effects import HostFailure
from fairlead_agent.timeouts import is_overloaded

CHECK_INTERVAL_SECONDS = 5.0
SLOW_READ_SECONDS = 0.5
SLOW_READ_COUNT = 3
"""A transfer can fail the writes in progress, so a brief overload, or one that etcd withstands, causes none."""
PAUSE_SECONDS = 60.0
"""Limits the transfers if all control plane nodes are overloaded."""


async def relieve_slow_leader_forever(members: EtcdMembershipClient) -> None:
    """Transfer the leadership whenever this server is overloaded and its member has been slow repeatedly."""
    slow_reads = 0
    while True:
        await asyncio.sleep(CHECK_INTERVAL_SECONDS)
        is_slow = is_overloaded() and await _measure_read(members) > SLOW_READ_SECONDS
        slow_reads = slow_reads + 1 if is_slow else 0
        if slow_reads == SLOW_READ_COUNT:
            await members.transfer_leadership()
            await asyncio.sleep(PAUSE_SECONDS)
            slow_reads = 0


async def _measure_read(members: EtcdMembershipClient) -> float:
    """Return the duration of a request that needs the leader. A failed one counts too, because it may be a timeout."""
    clock = asyncio.get_running_loop().time
    started_at = clock()
    with suppress(HostFailure):
        await members.list_members()
    return clock() - started_at
