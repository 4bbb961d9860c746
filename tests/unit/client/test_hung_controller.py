"""A long call notices that its controller hangs."""

from __future__ import annotations

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from fairlead.client import connection
from fairlead.client.channels import Channels
from fairlead.client.contexts import Context
from fairlead.client.failures import SlowController


async def test_responses_of_a_new_leader_do_not_keep_a_call_to_the_old_one_waiting(monkeypatch):
    monkeypatch.setattr(connection, "HEALTH_CHECK_SECONDS", 0.001)
    monkeypatch.setattr(connection, "HUNG_SECONDS", 0.2)
    monkeypatch.setattr(connection, "check_health", AsyncMock(return_value=""))
    monkeypatch.setattr(connection.LeaderChannels, "can_fail_over", False)
    context = Context("test", "old:7070", "fleet", "", "", "")
    client = connection.Connection(context, Channels(Mock(), Mock(), context.endpoint))

    async def hang_until_failover(request, timeout):
        client._leader.current = Channels(Mock(), Mock(), "new:7070")
        await asyncio.Event().wait()

    with pytest.raises(SlowController, match="old:7070"):
        await asyncio.wait_for(client.call(hang_until_failover, None, connection.NODE_CALL_SECONDS), 5)
