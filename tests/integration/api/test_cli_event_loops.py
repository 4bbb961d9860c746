"""A command such as `apply` runs several event loops, one after the other."""

import subprocess
import sys

COMMAND = """
import asyncio, socket, grpc
from fairlead.api.v1 import fleet_pb2
from fairlead_cli.connection.client import run_with_client

silent_server = socket.create_server(("127.0.0.1", 0))

async def leave_call_unfinished(client):
    channel = grpc.aio.insecure_channel(f"127.0.0.1:{silent_server.getsockname()[1]}")
    channel.get_state(try_to_connect=True)
    connection, _ = silent_server.accept()
    change = asyncio.ensure_future(channel.wait_for_state_change(grpc.ChannelConnectivity.CONNECTING))
    await asyncio.sleep(0)
    assert not change.done()
    return channel, connection

async def finish_call(client):
    connection.close()
    while channel.get_state() is grpc.ChannelConnectivity.CONNECTING:
        await asyncio.sleep(0.01)
    await client.call(client.fleet.GetFleet, fleet_pb2.GetFleetRequest())

channel, connection = run_with_client("", leave_call_unfinished)
run_with_client("", finish_call)
"""


def test_a_late_result_of_an_earlier_loop_prints_no_traceback(beside):
    result = subprocess.run([sys.executable, "-c", COMMAND], capture_output=True, text=True, timeout=60, check=False)
    assert (result.returncode, result.stderr) == (0, "")
