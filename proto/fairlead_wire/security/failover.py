"""Finds the active controller among several addresses.

Attempts start one after another and overlap, as in Happy Eyeballs (RFC 8305). A standby refuses connections, which
starts the next attempt at once. A frozen controller or a black hole delays the next attempt only briefly.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import TypeVar

import grpc

from fairlead_wire.errors import FairleadError, Unreachable

STAGGER_SECONDS = 0.15
_HEALTH_METHOD = "/grpc.health.v1.Health/Check"
_UNANSWERED = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED)

T = TypeVar("T")


async def try_addresses(
    addresses: Sequence[str],
    attempt: Callable[[str], Awaitable[T]],
    *,
    timeout: float,
    stagger: float = STAGGER_SECONDS,
    get_retry_delay: Callable[[], float] | None = None,
    patience: float = 0.0,
    discard: Callable[[T], Awaitable[object]] | None = None,
) -> tuple[str, T]:
    """Return the first address at which `attempt` succeeds, and its result. `discard` releases any further results.

    With `get_retry_delay`, failed attempts are repeated while another address has not responded yet, and for at least
    `patience` seconds. Raises the first error if every server refused, or else `Unreachable` with the reason for each
    address.
    """
    loop = asyncio.get_running_loop()
    started_at, outcome = loop.time(), asyncio.Event()
    results: list[tuple[str, T]] = []
    errors: dict[str, FairleadError] = {}
    turns = [asyncio.Event() for _ in range(len(addresses) + 1)]

    async def run(index: int, address: str) -> None:
        await turns[index].wait()
        timer = loop.call_later(stagger, turns[index + 1].set)
        try:
            while True:
                try:
                    results.append((address, await attempt(address)))
                    break
                except FairleadError as error:
                    errors[address] = error
                turns[index + 1].set()
                if len(errors) == len(turns) - 1 and loop.time() - started_at >= patience:
                    break
                await (asyncio.sleep(get_retry_delay()) if get_retry_delay else outcome.wait())
                if outcome.is_set():
                    break
        finally:
            timer.cancel()
            outcome.set()

    turns[0].set()
    tasks = [asyncio.create_task(run(*item)) for item in enumerate(addresses)]
    winner: tuple[str, T] | None = None
    try:
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout):
                await outcome.wait()
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
        for task in tasks:
            if not task.cancelled():
                task.result()
        winner = results[0] if results else None
    finally:
        for task in tasks:
            task.cancel()
        for result in results:
            if discard is not None and result is not winner:
                await discard(result[1])
    if winner is None:
        raise _combine_errors(addresses, errors, timeout)
    return winner


def _combine_errors(addresses: Sequence[str], errors: dict[str, FairleadError], timeout: float) -> FairleadError:
    """Return the error for a search in which no address worked."""
    silent = Unreachable(f"No response within {timeout:.0f} s.")
    ordered = [errors.get(address, silent) for address in addresses]
    if len(ordered) == 1:
        return ordered[0]
    if not any(isinstance(error, Unreachable) for error in ordered):
        return ordered[0]
    reasons = (
        error.message if address in error.message else f"{address}: {error.message}"
        for address, error in zip(addresses, ordered, strict=True)
    )
    return Unreachable(
        " ".join(f"{reason.rstrip('.')}." for reason in reasons),
        "Check that a controller is running and that no firewall blocks its ports.",
    )


async def connect_to_first(
    addresses: Sequence[str],
    open_channel: Callable[[str], grpc.aio.Channel],
    *,
    timeout: float,
    stagger: float = STAGGER_SECONDS,
    get_retry_delay: Callable[[], float] | None = None,
) -> tuple[str, grpc.aio.Channel]:
    """Return the first address that completes a TLS handshake, and its channel. Raises `Unreachable`."""
    return await try_addresses(
        addresses,
        lambda address: wait_until_connected(open_channel(address)),
        timeout=timeout,
        stagger=stagger,
        get_retry_delay=get_retry_delay,
        discard=lambda channel: channel.close(None),
    )


async def find_address(
    addresses: Sequence[str], open_channel: Callable[[str], grpc.aio.Channel], timeout: float
) -> str:
    """Return the first address that completes a TLS handshake, or the only address. Raises `Unreachable`."""
    if len(addresses) == 1:
        return addresses[0]
    address, channel = await connect_to_first(addresses, open_channel, timeout=timeout)
    await channel.close(None)
    return address


async def wait_until_connected(channel: grpc.aio.Channel) -> grpc.aio.Channel:
    """Connect a channel and return it. Closes the channel if that fails or is canceled. Raises `Unreachable`."""
    try:
        while (state := channel.get_state(try_to_connect=True)) is not grpc.ChannelConnectivity.READY:
            if state is not grpc.ChannelConnectivity.TRANSIENT_FAILURE:
                await channel.wait_for_state_change(state)
            elif reason := await check_health(channel):  # only a call reveals why the connection failed
                raise Unreachable(reason)
            else:
                break
    except BaseException:
        await channel.close(None)
        raise
    return channel


async def check_health(channel: grpc.aio.Channel, timeout: float = 2.0) -> str:
    """Return why the server of a channel does not respond, or "" if it responds, even with an error."""
    check: grpc.aio.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(_HEALTH_METHOD)
    try:
        await check(b"", timeout=timeout)
    except grpc.aio.AioRpcError as error:
        if error.code() in _UNANSWERED:
            return error.details() or error.code().name
    return ""
