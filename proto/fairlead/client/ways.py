"""The two ways in which programs get what a `Caller` does: they await it, or they block while a thread does."""

from __future__ import annotations

import asyncio
import sys
import threading
from collections.abc import AsyncGenerator, AsyncIterable, AsyncIterator, Coroutine, Generator, Iterable
from dataclasses import dataclass
from functools import cache
from typing import Any, TypeVar

from fairlead.client.caller import Caller

T = TypeVar("T")
_starting = threading.Lock()


@dataclass(frozen=True)
class Awaited:
    """`seconds`: the deadline of each call with one answer, None for the usual one."""

    caller: Caller
    seconds: float | None

    def one(self, work: Coroutine[Any, Any, T]) -> Coroutine[Any, Any, T]:
        return work

    def many(self, answers: AsyncGenerator[T]) -> AsyncGenerator[T]:
        return answers


@dataclass(frozen=True)
class Blocking:
    """The same for plain code, in any thread."""

    caller: Caller
    seconds: float | None

    def one(self, work: Coroutine[Any, Any, T]) -> T:
        with _starting:
            future = asyncio.run_coroutine_threadsafe(work, _loop())
        try:
            return future.result()
        finally:
            future.cancel()  # after Ctrl-C

    def many(self, answers: AsyncGenerator[T]) -> Generator[T]:
        try:
            while (answer := self.one(_next(answers))) is not None:
                yield answer
        finally:
            # Not waited for: the collector may bring us here in the loop's own thread.
            if not sys.is_finalizing():
                _loop().call_soon_threadsafe(_end, answers)


async def one_by_one(requests: Iterable[T] | AsyncIterable[T]) -> AsyncIterator[T]:
    """Plain ones are fetched in a thread: they may read a file, or wait for an answer."""
    if isinstance(requests, AsyncIterable):
        async for request in requests:
            yield request
        return
    left = iter(requests)
    while (fetched := await asyncio.to_thread(lambda: next(left, None))) is not None:
        yield fetched


async def _next(answers: AsyncGenerator[T]) -> T | None:
    return await anext(answers, None)


def _end(answers: Any) -> None:
    if not answers.ag_running:  # else it is being cancelled
        asyncio.ensure_future(answers.aclose())  # noqa: RUF006 — it waits for nothing


@cache
def _loop() -> asyncio.AbstractEventLoop:
    """One for all plain clients of a process: gRPC does not bear several well."""
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, name="fairlead-calls", daemon=True).start()
    return loop
