"""Keeps the channels of a connection pointed at the active controller."""

from __future__ import annotations

import asyncio
import time
from dataclasses import replace
from typing import Any

import grpc

from fairlead.client.channels import Channels, dial, find_leader
from fairlead.client.contexts import Context
from fairlead.client.endpoints import list_candidates, list_takeover_candidates
from fairlead.client.failures import NoController, unreachable
from fairlead_wire.errors import Unreachable
from fairlead_wire.security.failover import check_health
from fairlead_wire.util.cancellation import is_cancelled

STALL_SECONDS = 1.0
"""After a call has waited this long, the client checks whether another controller has taken over."""
# Calls that follow a failed search this closely report its error instead of searching again.
_FAILED_SEARCH_SECONDS = 0.1
_YEAR_SECONDS = 365 * 86_400.0
_READY = grpc.ChannelConnectivity.READY


class LeaderChannels:
    """The current channels of a context. They are replaced after a failover and after a certificate renewal."""

    def __init__(self, context: Context, channels: Channels) -> None:
        self.context, self.current, self.is_closed = context, channels, False
        self._retired: dict[grpc.aio.Channel, asyncio.Task[None]] = {}
        self._search: asyncio.Task[str] | None = None
        self._search_failed_at, self._failovers = 0.0, 0
        self._is_suspect = False
        """Whether a call got no response, and no search has succeeded since."""

    @property
    def can_fail_over(self) -> bool:
        """Whether the context has another address than the one in use."""
        addresses = (*list_candidates(self.context), *list_takeover_candidates(self.context))
        return not self.is_closed and addresses != (self.current.address,)

    async def close(self) -> None:
        """Close all channels, which cancels their calls."""
        self.is_closed = True
        if self._search is not None:
            self._search.cancel()
            await asyncio.wait([self._search])
        for channel in (self.current.calls, self.current.watches, *self._retired):
            await channel.close(None)
        await asyncio.gather(*self._retired.values(), return_exceptions=True)

    async def set_credentials(self, context: Context) -> None:
        """Switch to the certificate of `context` for new calls, and let running calls finish."""
        channels = await dial(context, self.current.address)
        self.context = context
        self._switch_to(channels)

    async def ensure_leader(self, timeout: float | None = None) -> None:
        """If the context has several addresses and none is connected, connect to the active controller.

        Raises `NoController`.
        """
        if not self.can_fail_over or (not self._is_suspect and self.current.calls.get_state() is _READY):
            return
        search = self._start_search()
        await asyncio.wait([search], timeout=timeout)
        if not self.is_closed and (reason := search.result() if search.done() else "No response."):
            raise self._build_error(reason, sent=False)

    def report_silence(self) -> None:
        """Look for another controller in the background, because a call got no response."""
        if self.can_fail_over:
            self._is_suspect = True
            self._start_search()

    async def wait_for_response(self, call: Any, is_interruptible: bool) -> Any:
        """Return the response of a unary call, and look for a new leader while the call stalls.

        If there is one and the call is interruptible, cancel the call and raise `NoController`.
        """
        if not self.can_fail_over:
            return await call
        monitor = asyncio.create_task(self._wait_for_failover(self._failovers))
        if is_interruptible:
            monitor.add_done_callback(lambda _: monitor.cancelled() or call.cancel())
        try:
            return await call
        except asyncio.CancelledError:
            if is_cancelled() or self.is_closed or not (is_interruptible and monitor.done()):
                raise
            raise self._build_error("Another controller has taken over.", sent=True) from None
        finally:
            monitor.cancel()

    async def _wait_for_failover(self, failovers: int) -> None:
        while self._failovers == failovers:
            await asyncio.sleep(STALL_SECONDS)
            if self.can_fail_over and self._failovers == failovers and not await self._is_current_responding():
                await asyncio.wait([self._start_search()])

    def _start_search(self) -> asyncio.Task[str]:
        """Return the task that looks for the active controller. All calls share it."""
        search = self._search
        if search is None or (search.done() and time.monotonic() - self._search_failed_at > _FAILED_SEARCH_SECONDS):
            search = self._search = asyncio.create_task(self._search_for_leader())
        return search

    async def _search_for_leader(self) -> str:
        """Switch to the active controller, unless the current channels respond. Return why that failed, or ""."""
        context = self.context
        try:
            channels = await find_leader(context)
        except Unreachable as failure:
            self._is_suspect = not await self._is_current_responding()
            self._search_failed_at = time.monotonic()
            return failure.message if self._is_suspect else ""
        try:
            # A frozen controller keeps its connections open. A busy one is equally slow on both connections.
            is_open = self.current.calls.get_state() is _READY
            if not is_open or not (await check_health(channels.calls) or await self._is_current_responding()):
                if (self.context.certificate, self.context.authority) != (context.certificate, context.authority):
                    await channels.close()
                    channels = await dial(self.context, channels.address)
                self._switch_to(channels)
                self._failovers += 1
        finally:
            self._is_suspect = False
            if self.current is not channels:
                await channels.close()
        return ""

    async def _is_current_responding(self) -> bool:
        channel = self.current.calls
        return channel.get_state() is _READY and not await check_health(channel, STALL_SECONDS)

    def _switch_to(self, channels: Channels) -> None:
        """Use other channels for new calls, and close the previous ones once their calls have finished."""
        previous, self.current = self.current, channels
        # `Connection.failure` uses this state to distinguish slow from unreachable
        channels.calls.get_state(try_to_connect=True)
        for channel in {previous.calls, previous.watches}:
            self._close_when_idle(channel)

    def _close_when_idle(self, channel: grpc.aio.Channel) -> None:
        self._retired[channel] = asyncio.create_task(channel.close(grace=_YEAR_SECONDS))
        self._retired[channel].add_done_callback(lambda _: self._retired.pop(channel))

    def _build_error(self, reason: str, sent: bool) -> NoController:
        failure = unreachable(replace(self.context, endpoint=" or ".join(list_candidates(self.context))), reason)
        failure.sent = sent
        return failure
