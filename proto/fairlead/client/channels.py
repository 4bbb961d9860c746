"""Opens the gRPC channels of a context, at whichever of its addresses has the active controller."""

from __future__ import annotations

from typing import NamedTuple

import grpc

from fairlead.client.contexts import Context
from fairlead.client.endpoints import list_candidates
from fairlead.client.failures import NEW_CONTEXT
from fairlead.client.proxy import host_and_port, needs_proxy
from fairlead_wire.errors import Invalid
from fairlead_wire.security.channels import Credentials, open_channel
from fairlead_wire.security.failover import try_addresses, wait_until_connected

SEARCH_SECONDS = 10.0
TAKEOVER_SECONDS = 4.0
"""How long to keep trying if every address refuses connections, as it does while a standby takes over."""
RETRY_SECONDS = 0.2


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

    Raises `Unreachable` if no address does.
    """

    async def connect(address: str) -> Channels:
        channels = await dial(context, address)
        try:
            await wait_until_connected(channels.calls)
        except BaseException:
            await channels.close()
            raise
        return channels

    _, channels = await try_addresses(
        list_candidates(context),
        connect,
        timeout=SEARCH_SECONDS,
        get_retry_delay=lambda: RETRY_SECONDS,
        patience=TAKEOVER_SECONDS,
        discard=Channels.close,
    )
    return channels
