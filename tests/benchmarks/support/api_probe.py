"""Measures the API's response times from a separate process, whose event loop no fake agent delays."""

from __future__ import annotations

import asyncio
import json
import os
import sys
import time
from collections.abc import AsyncIterator, Awaitable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

from benchmarks.support.measurement import Measurement, format_value
from fairlead.api.v1 import nodes_pb2
from fairlead.api.v1.nodes_pb2_grpc import TokenServiceStub
from fairlead_wire.security.channels import Credentials, open_channel

if TYPE_CHECKING:
    from fairlead_testing.controller.process import ControllerProcess

PAUSE_SECONDS = 0.2
TIMEOUT_SECONDS = 120.0


@dataclass
class ApiLatencies:
    """The response times in seconds of reads (list tokens) and audited writes (create a token)."""

    reads: list[float] = field(default_factory=list)
    writes: list[float] = field(default_factory=list)

    def measure(self, name: str, budget: float) -> Measurement:
        """Return the slowest response as a measurement."""
        read, write = max(self.reads), max(self.writes)
        remark = f"read {format_value(read)} s, write {format_value(write)} s, {len(self.writes)} calls of each"
        return Measurement(name, "s", budget, (max(read, write),), remark)


@asynccontextmanager
async def probe_api(controller: ControllerProcess) -> AsyncIterator[ApiLatencies]:
    """Call a running controller's API during the block. The result is filled in when the block ends."""
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", __name__, str(controller.directory / "admin.json"), str(controller.fleet_port)),
        env={**os.environ, "PYTHONPATH": os.pathsep.join(filter(None, sys.path))},
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
    )
    assert process.stdin is not None
    assert process.stdout is not None
    latencies = ApiLatencies()
    try:
        assert await asyncio.wait_for(process.stdout.readline(), TIMEOUT_SECONDS), "the API probe did not connect"
        yield latencies
        process.stdin.close()
        output = await asyncio.wait_for(process.stdout.read(), TIMEOUT_SECONDS)
        assert await process.wait() == 0, "a call of the API probe failed"
        latencies.reads, latencies.writes = json.loads(output)
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()


async def _call_until_input_ends(credentials: Credentials, port: str) -> None:
    """Print a line once connected, call the API until standard input is closed, and print the response times."""
    latencies, input_end = ApiLatencies(), asyncio.create_task(asyncio.to_thread(sys.stdin.read))
    async with open_channel(f"127.0.0.1:{port}", credentials) as channel:
        tokens = TokenServiceStub(channel)
        await tokens.ListTokens(nodes_pb2.ListTokensRequest(), timeout=TIMEOUT_SECONDS, wait_for_ready=True)
        print("connected", flush=True)
        while not (input_end.done() and latencies.writes):
            list_request, create_request = nodes_pb2.ListTokensRequest(page_size=1), nodes_pb2.CreateTokenRequest()
            latencies.reads.append(await _time_call(tokens.ListTokens(list_request, timeout=TIMEOUT_SECONDS)))
            latencies.writes.append(await _time_call(tokens.CreateToken(create_request, timeout=TIMEOUT_SECONDS)))
            await asyncio.sleep(PAUSE_SECONDS)
    print(json.dumps([latencies.reads, latencies.writes]))


async def _time_call(call: Awaitable[object]) -> float:
    start = time.monotonic()
    await call
    return time.monotonic() - start


if __name__ == "__main__":
    _context = json.loads(Path(sys.argv[1]).read_text())
    _pems = (_context[name].encode() for name in ("authority", "certificate", "key"))
    asyncio.run(_call_until_input_ends(Credentials(_context["fleet_id"], *_pems), sys.argv[2]))
