"""Finds a controller that has taken over on a node. Only a server with the controller's certificate can respond."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

import grpc

from fairlead.agent.v1 import enrollment_pb2
from fairlead.agent.v1.enrollment_pb2_grpc import EnrollmentServiceStub
from fairlead_wire.protocol.endpoints import Endpoint
from fairlead_wire.security.channels import Credentials, open_channel

PROBE_TIMEOUT_SECONDS = 5.0


async def find_takeover(
    holders: Iterable[Endpoint], trust: Credentials, generation: int, host: str = ""
) -> Endpoint | None:
    """Return the holder with the newest controller that took over, if its generation is at least `generation`.

    Two takeovers from the same backup have the same generation. The one with the higher address then counts as newer.
    A controller passes its own takeover's `host`. That host is skipped, because its generation can rise at any time.
    """
    others = [holder for holder in holders if holder.host != host]
    ranks = {
        holder: (response.generation, response.takeover_host)
        for holder, response in (await query_controllers(others, trust)).items()
        if response.takeover_host == holder.host  # and not a drill that runs on a node
    }
    newer = [holder for holder, rank in ranks.items() if rank > (generation, host)]
    return max(newer, key=lambda holder: ranks[holder], default=None)


async def query_controllers(
    endpoints: Iterable[Endpoint], trust: Credentials
) -> dict[Endpoint, enrollment_pb2.GetTakeoverResponse]:
    """Return the response of each endpoint at which a controller of this fleet is serving."""
    responses = {}

    async def query(endpoint: Endpoint) -> None:
        async with open_channel(endpoint.enrollment, trust) as channel:
            request = enrollment_pb2.GetTakeoverRequest()
            try:
                response = await EnrollmentServiceStub(channel).GetTakeover(request, timeout=PROBE_TIMEOUT_SECONDS)
            except grpc.aio.AioRpcError as error:
                if error.code() is not grpc.StatusCode.UNIMPLEMENTED:
                    return
                response = enrollment_pb2.GetTakeoverResponse()  # from an older version
            responses[endpoint] = response

    await asyncio.gather(*map(query, set(endpoints)))
    return responses
