"""Agents and clients detect a controller that is frozen while its kernel keeps the connections open."""

from __future__ import annotations

import asyncio
import os
import signal
from contextlib import closing
from pathlib import Path

import grpc
import pytest

from fairlead.api.v1 import fleet_pb2, fleet_pb2_grpc
from fairlead.client.contexts import Context
from fairlead.client.failures import NoController
from fairlead_cli.connection.client import connect
from fairlead_testing.controller.process import ControllerProcess

pytestmark = pytest.mark.slow
DEADLINE_SECONDS = 55.0
"""Shorter than gRPC's default ping timeout, and well above the 30 s in which the freeze is detected."""


async def test_streams_end_when_the_controller_freezes(tmp_path: Path) -> None:
    with closing(await asyncio.to_thread(ControllerProcess, tmp_path)) as controller:
        controller.start()
        await asyncio.to_thread(controller.wait_for_log, "serving")
        admin = controller.credentials()
        pems = {"authority": admin.authority, "certificate": admin.chain, "key": admin.key}
        context = Context(
            name="test",
            endpoint=f"127.0.0.1:{controller.fleet_port}",
            fleet_id=admin.fleet_id,
            **{name: pem.decode() for name, pem in pems.items()},
        )
        async with controller.channel() as session_channel, connect(context) as client:
            agent_stream = fleet_pb2_grpc.FleetServiceStub(session_channel).WatchFleet(fleet_pb2.WatchFleetRequest())
            watch = client.stream(client.fleet.WatchFleet, fleet_pb2.WatchFleetRequest())
            await asyncio.gather(agent_stream.read(), anext(watch))

            os.kill(controller.pid, signal.SIGSTOP)

            async with asyncio.timeout(DEADLINE_SECONDS):
                assert await agent_stream.code() is grpc.StatusCode.UNAVAILABLE
                with pytest.raises(NoController):
                    [response async for response in watch]
