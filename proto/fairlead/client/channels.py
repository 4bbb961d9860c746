"""Opens the gRPC channels of a context, at whichever of its addresses has the active controller."""

from __future__ import annotations

from typing import NamedTuple

import grpc

from fairlead.client.contexts import Context
from fairlead.client.endpoints import list_candidates, list_takeover_candidates
from fairlead.client.failures import NEW_CONTEXT
from fairlead.client.proxy import host_and_port, needs_proxy
from fairlead_wire.errors import Invalid, Unreachable
from fairlead_wire.protocol.endpoints import TAKEOVER_METADATA
from fairlead_wire.security.channels import Credentials, open_channel
from fairlead_wire.security.failover import try_addresses, wait_until_connected

SEARCH_SECONDS = 10.0
TAKEOVER_SECONDS = 4.0
"""How long to keep trying if every address refuses connections, as it does while a standby takes over."""
RETRY_SECONDS = 0.2
HOLDER_SECONDS = 2.0
"""The timeout of one attempt at a holder, whose firewall usually drops the packets until a takeover."""
_ANY_USERS_METHOD = "/fairlead.api.v1.FleetCaService/GetCaBundle"


class Channels(NamedTuple):
    """The two gRPC channels to the controller at `address`: one for watches and one for all other calls.

    Each connects on first use. `watches` carries server streams, which have no deadline, so it detects a frozen
    controller quickly. `calls` carries everything else and tolerates large transfers on slow links.
    """

    calls: grpc.aio.Channel
    watches: grpc.aio.Channel
    address: str

    async def close(self) -> None:
        """Close both channels, which cancels their calls."""
        await self.calls.close(None)
        await self.watches.close(None)


async def dial(context: Context, address: str = "") -> Channels:
    """Create the channels to `address`, by default the context's first, with the credentials in `context`.

    Raises `Invalid` if the context's PEM data is malformed.
    """
    address = address or list_candidates(context)[0]
    credentials = Credentials(
        context.fleet_id, context.authority.encode(), context.certificate.encode(), context.key.encode()
    )
    try:
        by_proxy = await needs_proxy(*host_and_port(address))
        calls = open_channel(address, credentials, by_proxy, bulk=True)
        return Channels(calls, open_channel(address, credentials, by_proxy), address)
    except (ValueError, TypeError) as error:
        raise Invalid(f"Context {context.name} is invalid: {error}.", NEW_CONTEXT) from None


async def find_leader(context: Context) -> Channels:
    """Return connected channels to the first of the context's addresses that completes a TLS handshake.

    The addresses for a takeover come last. Raises `Unreachable` if no address does.
    """
    candidates = list_candidates(context)

    async def connect(address: str) -> Channels:
        channels = await dial(context, address)
        try:
            if address in candidates:
                await wait_until_connected(channels.calls)
            elif not await _has_taken_over(channels.calls):
                raise Unreachable("No controller has taken over.")
        except BaseException:
            await channels.close()
            raise
        return channels

    _, channels = await try_addresses(
        (*candidates, *list_takeover_candidates(context)),
        connect,
        timeout=SEARCH_SECONDS,
        get_retry_delay=lambda: RETRY_SECONDS,
        patience=TAKEOVER_SECONDS if len(candidates) > 1 else 0.0,
        discard=Channels.close,
    )
    return channels


async def _has_taken_over(channel: grpc.aio.Channel) -> bool:
    """Return whether a holder runs a controller that took over. A recovery drill has the same certificate.

    A denial counts too, so that a revoked user learns the reason. Such a user can change nothing in a drill.
    """
    method: grpc.aio.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(_ANY_USERS_METHOD)
    call = method(b"", timeout=HOLDER_SECONDS)
    try:
        await call
    except grpc.aio.AioRpcError as error:
        return error.code() is grpc.StatusCode.PERMISSION_DENIED
    return bool((await call.trailing_metadata()).get(TAKEOVER_METADATA))
