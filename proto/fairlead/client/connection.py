"""The connection to a controller, with deadlines, safe retries and resumable streams."""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator
from contextlib import aclosing, contextmanager
from typing import Any, NamedTuple, Self, TypeVar

import grpc

from fairlead.client.contexts import Context
from fairlead.client.failures import NEW_CONTEXT, NoController, SlowController, meaning
from fairlead.client.numbered import NumberedChannel
from fairlead.client.proxy import host_and_port, needs_proxy
from fairlead_wire.errors import FairleadError, Invalid, Refused, Unreachable
from fairlead_wire.security.channels import REISSUE_METADATA, Credentials, open_channel
from fairlead_wire.util.backoff import generate_delays
from fairlead_wire.util.cancellation import is_cancelled

# Reads take milliseconds. A longer wait means that the controller is unreachable or stuck.
CALL_SECONDS = 10.0
# A controller restarts within seconds, and its machine reboots within a minute or two.
PATIENCE_SECONDS = 120.0
_MAX_RETRY_DELAY_SECONDS = 4.0
# A stream that lasted this long had reached a controller, even if it received no messages.
_ESTABLISHED_STREAM_SECONDS = 1.0
_YEAR_SECONDS = 365 * 86_400.0
_DOWNLOAD_METHODS = ("/ExportSnapshot", "/ReadFiles")

T = TypeVar("T")


class Channels(NamedTuple):
    """The two gRPC channels to one controller: one for watches and one for all other calls.

    Each connects on first use. `watches` carries server streams, which have no deadline, so it detects a frozen
    controller quickly. `calls` carries everything else and tolerates large transfers on slow links.
    """

    calls: grpc.aio.Channel
    watches: grpc.aio.Channel


async def dial(context: Context) -> Channels:
    """Create the two gRPC channels to the controller, with the address and credentials in `context`.

    Raises `Invalid` if the context's PEM data is malformed.
    """
    credentials = Credentials(
        context.fleet_id, context.authority.encode(), context.certificate.encode(), context.key.encode()
    )
    try:
        by_proxy = await needs_proxy(*host_and_port(context.endpoint))
        calls = open_channel(context.endpoint, credentials, by_proxy, bulk=True)
        return Channels(calls, watches=open_channel(context.endpoint, credentials, by_proxy))
    except (ValueError, TypeError) as error:
        raise Invalid(f"Context {context.name} is invalid: {error}.", NEW_CONTEXT) from None


def closed() -> Refused:
    """Return the error for a call on a closed client."""
    return Refused("This client is closed.", "Use the client inside its `with` block, or create a new client.")


def _is_unanswered(failure: FairleadError) -> bool:
    """Return whether a call failed because the controller was unreachable or too slow."""
    return isinstance(failure, NoController | SlowController)


class Connection:
    """A connection to one controller that converts gRPC errors to `FairleadError`.

    `patience` is how many seconds to keep retrying after the controller becomes unreachable.
    """

    def __init__(
        self, context: Context, channel: Channels | grpc.aio.Channel, patience: float = PATIENCE_SECONDS
    ) -> None:
        self.context = context
        self._channels = channel if isinstance(channel, Channels) else Channels(channel, channel)
        self._patience = patience
        self._retired_channels: dict[grpc.aio.Channel, asyncio.Task[None]] = {}
        self._has_connected = self._closed = False
        self.is_reissue_due = False
        """Whether a response has requested a certificate from another fleet CA."""
        self.on_reissue_due: Callable[[], None] = lambda: None

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self._closed = True
        for channel in (*self._channels, *self._retired_channels):
            await channel.close(None)
        await asyncio.gather(*self._retired_channels.values(), return_exceptions=True)

    async def go_on_as(self, context: Context) -> None:
        """Switch to the certificate of `context` for new calls, and let running calls finish."""
        channels = await dial(context)
        previous, self._channels, self.context = self._channels, channels, context
        # `failure` uses this state to distinguish slow from unreachable
        channels.calls.get_state(try_to_connect=True)
        for channel in set(previous):
            self._close_when_idle(channel)

    def _close_when_idle(self, channel: grpc.aio.Channel) -> None:
        """Close a replaced channel in the background once its running calls have finished."""
        self._retired_channels[channel] = asyncio.create_task(channel.close(grace=_YEAR_SECONDS))
        self._retired_channels[channel].add_done_callback(lambda _: self._retired_channels.pop(channel))

    def _select_channel(self, kind: str, path: str) -> grpc.aio.Channel:
        """Return the channel for a method: `watches` for server streams other than downloads, and `calls` otherwise."""
        is_watch = kind == "unary_stream" and not path.endswith(_DOWNLOAD_METHODS)
        return self._channels.watches if is_watch else self._channels.calls

    def numbered(self, number: str) -> NumberedChannel:
        """Return a channel for stubs that sends `number` as the request ID of each call."""
        return NumberedChannel(self._select_channel, number)

    async def call(self, method: Callable[..., Awaitable[T]], request: Any, timeout: float = CALL_SECONDS) -> T:
        """Send a unary request once and return its response.

        Raises `FairleadError`, which is `Unreachable` if the controller does not respond.
        """
        with self.in_our_words(timeout):
            call = method(request, timeout=timeout)
            response = await call
        self._has_connected = True
        if isinstance(call, grpc.aio.Call) and (await call.trailing_metadata()).get(REISSUE_METADATA):
            self.is_reissue_due = True
            self.on_reissue_due()
        return response

    async def call_again(
        self,
        method: Callable[..., Awaitable[T]],
        request: Any,
        timeout: float = CALL_SECONDS,
        rest: Callable[[float], Awaitable[None]] = asyncio.sleep,
        after: Callable[[FairleadError], bool] = _is_unanswered,
    ) -> T:
        """Send a unary request, and retry it with backoff for up to `patience` seconds.

        Use this only for reads and for requests with a `request_id`. `after` decides which errors are retried. By
        default these are the calls that got no response. `rest` sleeps between attempts. If the controller has never
        responded on this connection, the first error is raised immediately.
        """
        retry_delays, deadline, sent = _generate_retry_delays(), None, False
        while True:
            try:
                return await self.call(method, request, timeout)
            except FairleadError as failure:
                deadline = deadline or time.monotonic() + self._patience
                if isinstance(failure, NoController):
                    failure.sent = sent = sent or failure.sent
                if not (self._has_connected and after(failure)) or time.monotonic() >= deadline:
                    raise
            await rest(next(retry_delays))

    async def stream(self, method: Callable[..., Any], request: Any) -> AsyncGenerator[Any]:
        """Yield the responses of a server stream until it ends. Keepalive pings detect a lost controller."""
        with self.in_our_words():
            call = method(request)
            try:
                async for message in call:
                    self._has_connected = True
                    yield message
            finally:
                call.cancel()

    async def following(
        self,
        method: Callable[..., Any],
        request: Any,
        advance: Callable[[Any, Any], None] = lambda request, response: None,
    ) -> AsyncGenerator[Any]:
        """Yield the responses of a server stream, and resume the stream after controller restarts.

        `advance` updates the request after each response, so that a resumed stream continues from there. Raises
        `Unreachable` if the controller stays unreachable for `patience` seconds.
        """
        retry_delays, last_contact = _generate_retry_delays(), time.monotonic()
        while True:
            started, context = time.monotonic(), self.context
            try:
                async with aclosing(self.stream(method, request)) as responses:
                    async for response in responses:
                        advance(request, response)
                        retry_delays, last_contact = _generate_retry_delays(), time.monotonic()
                        yield response
                return
            except Unreachable as failure:
                was_established = (
                    isinstance(failure, NoController)
                    and failure.sent
                    and time.monotonic() - started > _ESTABLISHED_STREAM_SECONDS
                )
                if was_established or self.context is not context:  # a stream also ends when its certificate expires
                    retry_delays, last_contact = _generate_retry_delays(), time.monotonic()
                if time.monotonic() - last_contact >= self._patience:
                    raise
            await asyncio.sleep(next(retry_delays))

    async def pages(self, method: Callable[..., Any], request: Any, field: str) -> list[Any]:
        """Return the entries in `field` from all pages of a list method."""
        return [entry for page in await all_pages(lambda: self.call(method, request), request, field) for entry in page]

    def failure(self, error: grpc.RpcError, seconds: float = 0.0) -> FairleadError:
        """Convert the gRPC error of a call to a `FairleadError`. `seconds` is the call's timeout."""
        connected = any(channel.get_state() is grpc.ChannelConnectivity.READY for channel in self._channels)
        converted = meaning(error, self.context, connected, seconds)
        self._has_connected = self._has_connected or not isinstance(converted, NoController) or converted.sent
        return converted

    @contextmanager
    def in_our_words(self, seconds: float = 0.0) -> Iterator[None]:
        """Convert gRPC errors in the block to `FairleadError`. Raises `Refused` if the connection is closed."""
        if self._closed:
            raise closed()
        try:
            yield
        except grpc.RpcError as error:
            raise self.failure(error, seconds) from None
        except asyncio.CancelledError:
            if self._closed and not is_cancelled():
                raise closed() from None
            raise


async def all_pages(ask: Callable[[], Awaitable[Any]], request: Any, field: str) -> list[Any]:
    """Fetch all pages of a list and return the value of `field` from each.

    `ask` sends `request`, whose page token is updated between calls.
    """
    pages = []
    while True:
        response = await ask()
        pages.append(getattr(response, field))
        if not response.next_page_token:
            return pages
        request.page_token = response.next_page_token


def _generate_retry_delays() -> Iterator[float]:
    """Return an endless series of randomized backoff delays in seconds, for retrying calls to the controller."""
    return generate_delays(random.random, maximum=_MAX_RETRY_DELAY_SECONDS)
