"""The connection to a controller, with deadlines, failover, safe retries and resumable streams."""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterator
from contextlib import aclosing, asynccontextmanager, contextmanager, nullcontext, suppress
from dataclasses import replace
from typing import Any, Self, TypeVar

import grpc

from fairlead.client.channels import RETRY_SECONDS, TAKEOVER_SECONDS, Channels
from fairlead.client.contexts import Context
from fairlead.client.endpoints import Announcement, apply_announcement, read_announcement
from fairlead.client.failover import LeaderChannels
from fairlead.client.failures import NoController, SlowController, meaning, slow_controller
from fairlead.client.numbered import NumberedChannel
from fairlead_wire.errors import FairleadError, Refused, Unreachable
from fairlead_wire.reasons import Reason
from fairlead_wire.security.channels import REISSUE_METADATA, WAIT_METADATA
from fairlead_wire.security.failover import check_health
from fairlead_wire.util.backoff import generate_delays
from fairlead_wire.util.cancellation import is_cancelled

# Reads take milliseconds. A longer wait means that the controller is unreachable or stuck.
CALL_SECONDS = 10.0
# The controller waits for an agent's report about a site, and then explains why there is none.
EXPLAIN_CALL_SECONDS = 30.0
# For calls in which the controller waits for nodes. Those waits have their own limits, whose errors are more specific.
NODE_CALL_SECONDS = 1800.0
# Longer than the 70 minutes that the controller allows a slow node for a snapshot.
SNAPSHOT_CALL_SECONDS = 4500.0
# Such a call fails sooner if health checks get no response for `HUNG_SECONDS`. Keepalive pings do not detect a blocked
# event loop in the controller, because gRPC's own threads respond to them.
HEALTH_CHECK_SECONDS = 10.0
HUNG_SECONDS = 90.0
# A controller restarts within seconds, and its machine reboots within a minute or two.
PATIENCE_SECONDS = 120.0
_MAX_RETRY_DELAY_SECONDS = 4.0
# A stream that lasted this long had reached a controller, even if it received no messages.
_ESTABLISHED_STREAM_SECONDS = 1.0
# A larger request can delay the health check of its own connection on a slow link.
_MAX_INTERRUPTIBLE_BYTES = 64 * 1024
# Relays and uploads use the channels directly, so opening a connection waits briefly for the active controller.
_OPEN_SECONDS = 1.0
_DOWNLOAD_METHODS = ("/ExportSnapshot", "/GetRunningLayer", "/ReadFiles")

T = TypeVar("T")


def closed() -> Refused:
    """Return the error for a call on a closed client."""
    return Refused("This client is closed.", "Use the client inside its `with` block, or create a new client.")


def _is_unanswered(failure: FairleadError) -> bool:
    """Return whether a call failed because the controller was unreachable or too slow."""
    return isinstance(failure, NoController | SlowController)


async def _read_notice_and_response(call: Any, on_wait: Callable[[str], None]) -> Any:
    """Return the response of a unary method that was called as a stream, after reporting its wait notice."""
    try:
        metadata = await call.initial_metadata()
        if metadata and (notice := metadata.get(WAIT_METADATA)):
            on_wait(notice.decode(errors="replace"))
        [response] = [message async for message in call]
        return response
    finally:
        call.cancel()


class Connection:
    """A connection to the fleet's active controller that converts gRPC errors to `FairleadError`.

    `patience` is how many seconds to keep retrying after the controller becomes unreachable.
    """

    def __init__(
        self, context: Context, channel: Channels | grpc.aio.Channel, patience: float = PATIENCE_SECONDS
    ) -> None:
        channels = channel if isinstance(channel, Channels) else Channels(channel, channel, context.endpoint)
        self._leader, self._patience = LeaderChannels(context, channels), patience
        self._has_connected = self._has_answered = False
        self.is_reissue_due = False
        """Whether a response has requested a certificate from another fleet CA."""
        self.on_reissue_due: Callable[[], None] = lambda: None
        self.on_wait: Callable[[str], None] | None = None
        """Called with a sentence about what the controller is waiting for in a long call."""
        self.on_endpoints: Callable[[Announcement, str], None] = lambda announcement, connected: None
        """Called with the controller's addresses and the address in use, when they change the context."""

    @property
    def context(self) -> Context:
        """The context with the current certificate and the latest addresses."""
        return self._leader.context

    @property
    def has_only_streamed(self) -> bool:
        """Whether the controller has responded, but never to a unary call."""
        return self._has_connected and not self._has_answered

    async def __aenter__(self) -> Self:
        try:
            with suppress(NoController):  # the first call waits for the rest of the search, within its own timeout
                await self._leader.ensure_leader(_OPEN_SECONDS)
        except BaseException:
            await self._leader.close()
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._leader.close()

    async def go_on_as(self, context: Context) -> None:
        """Switch to the certificate of `context` for new calls, and let running calls finish."""
        await self._leader.set_credentials(context)

    async def ensure_leader(self) -> None:
        """Connect to the active controller if the context has several addresses. Raises `NoController`."""
        await self._leader.ensure_leader()

    def _select_channel(self, kind: str, path: str) -> grpc.aio.Channel:
        """Return the channel for a method: `watches` for server streams other than downloads, and `calls` otherwise."""
        is_watch = kind == "unary_stream" and not path.endswith(_DOWNLOAD_METHODS)
        return self._leader.current.watches if is_watch else self._leader.current.calls

    def numbered(self, number: str) -> NumberedChannel:
        """Return a channel for stubs that sends `number` as the request ID of each call."""
        return NumberedChannel(self._select_channel, number)

    async def call(
        self,
        method: Callable[..., Awaitable[T]],
        request: Any,
        timeout: float = CALL_SECONDS,
        *,
        is_repeatable: bool = False,
    ) -> T:
        """Send a unary request and return its response. It is repeated only if it has had no effect.

        Raises `FairleadError`, which is `Unreachable` if the controller does not respond. If `is_repeatable` is set,
        the call fails with `NoController` as soon as another controller has taken over.
        """
        deadline = time.monotonic() + min(timeout, TAKEOVER_SECONDS)
        limit_deadline = time.monotonic() + min(timeout, self._patience)
        retry_delays = _generate_retry_delays()
        on_limited = self.on_wait
        while True:
            try:
                return await self._send(method, request, timeout, is_repeatable)
            except NoController as failure:
                # A load balancer has no backend while a standby takes over.
                if failure.sent or not failure.was_dropped or time.monotonic() >= deadline:
                    raise
                pause = RETRY_SECONDS
            except Unreachable as failure:
                pause = next(retry_delays)
                if failure.reason != Reason.RATE_LIMITED or time.monotonic() + pause >= limit_deadline:
                    raise
                if on_limited:
                    on_limited(f"{failure.message} Retrying.")
                    on_limited = None
            await asyncio.sleep(pause)

    async def _send(self, method: Callable[..., Awaitable[T]], request: Any, timeout: float, is_repeatable: bool) -> T:
        await self._leader.ensure_leader(timeout)
        address = self._leader.current.address
        is_interruptible = (
            is_repeatable and self._leader.can_fail_over and request.ByteSize() <= _MAX_INTERRUPTIBLE_BYTES
        )
        with self.in_our_words(timeout):
            if self.on_wait is not None and timeout >= NODE_CALL_SECONDS:
                call = method(request, timeout=timeout, as_stream=True)
                pending: Awaitable[T] = asyncio.create_task(_read_notice_and_response(call, self.on_wait))
            else:
                pending = call = method(request, timeout=timeout)
            async with self._fail_if_hung(address) if timeout >= NODE_CALL_SECONDS else nullcontext():
                response: T = await self._leader.wait_for_response(pending, is_interruptible)
        self._has_connected = self._has_answered = True
        if isinstance(call, grpc.aio.Call):
            self._read_metadata(await call.trailing_metadata(), address)
        return response

    @asynccontextmanager
    async def _fail_if_hung(self, address: str) -> AsyncIterator[None]:
        """Cancel the block and raise `SlowController` if the controller stops responding to health checks."""
        try:
            async with asyncio.timeout(HUNG_SECONDS) as deadline:
                monitor = asyncio.create_task(self._extend_while_responding(deadline, address))
                try:
                    yield
                finally:
                    monitor.cancel()
        except TimeoutError:
            self._leader.report_silence()
            raise slow_controller(replace(self.context, endpoint=address), HUNG_SECONDS) from None

    async def _extend_while_responding(self, deadline: asyncio.Timeout, address: str) -> None:
        """Restart a timeout after each health check. A check that fails at once also shows that nothing hangs."""
        while True:
            await asyncio.sleep(HEALTH_CHECK_SECONDS)
            has_failed_over = self._leader.current.address != address  # the call stays with the previous controller
            if self._leader.is_closed or has_failed_over:
                return
            await check_health(self._leader.current.calls, NODE_CALL_SECONDS)
            if not deadline.expired():
                deadline.reschedule(asyncio.get_running_loop().time() + HUNG_SECONDS)

    def _read_metadata(self, metadata: Any, address: str) -> None:
        """Learn the controller's addresses from a response that came from `address`, and note a due reissue."""
        if announcement := read_announcement(metadata):
            context = apply_announcement(self.context, announcement, address)
            if context != self.context:
                self._leader.context = context
                self.on_endpoints(announcement, address)
        if metadata.get(REISSUE_METADATA):
            self.is_reissue_due = True
            self.on_reissue_due()

    async def call_again(
        self,
        method: Callable[..., Awaitable[T]],
        request: Any,
        timeout: float = CALL_SECONDS,
        rest: Callable[[float], Awaitable[None]] = asyncio.sleep,
        after: Callable[[FairleadError], bool] = _is_unanswered,
        is_repeatable: bool = True,
    ) -> T:
        """Send a unary request, and retry it with backoff for up to `patience` seconds.

        Use this only for reads and for requests with a `request_id`, or else clear `is_repeatable`. `after` decides
        which errors are retried. By default these are the calls that got no response. `rest` sleeps between attempts.
        If the controller has never responded on this connection, the first error is raised immediately.
        """
        retry_delays, deadline, sent = _generate_retry_delays(), None, False
        while True:
            try:
                return await self.call(method, request, timeout, is_repeatable=is_repeatable)
            except FairleadError as failure:
                deadline = deadline or time.monotonic() + self._patience
                if isinstance(failure, NoController):
                    failure.sent = sent = sent or failure.sent
                    self._has_connected = self._has_connected or sent
                if not (self._has_connected and after(failure)) or time.monotonic() >= deadline:
                    raise
            await rest(next(retry_delays))

    async def stream(self, method: Callable[..., Any], request: Any) -> AsyncGenerator[Any]:
        """Yield the responses of a server stream until it ends. Keepalive pings detect a lost controller."""
        await self.ensure_leader()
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
        calls, watches, address = self._leader.current
        connected = any(channel.get_state() is grpc.ChannelConnectivity.READY for channel in (calls, watches))
        converted = meaning(error, replace(self.context, endpoint=address), connected, seconds)
        if _is_unanswered(converted):
            self._leader.report_silence()
        self._has_connected = self._has_connected or not isinstance(converted, NoController) or converted.sent
        return converted

    @contextmanager
    def in_our_words(self, seconds: float = 0.0) -> Iterator[None]:
        """Convert gRPC errors in the block to `FairleadError`. Raises `Refused` if the connection is closed."""
        if self._leader.is_closed:
            raise closed()
        try:
            yield
        except grpc.RpcError as error:
            raise self.failure(error, seconds) from None
        except asyncio.CancelledError:
            if self._leader.is_closed and not is_cancelled():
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
