"""Lets long-running work wait for an S3 server that is temporarily unavailable.

Within `use_patience`, `S3Store` repeats each failed request in place, so its callers need no retries. The setting is a
context variable, because interactive requests share the store and must fail quickly. Each request waits separately.
Once a request has waited in vain, all later requests fail at once, so that cleanup does not wait a second time.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from math import inf
from typing import TypeVar

from fairlead_wire.display.formatting import format_duration
from fairlead_wire.errors import Refused

T = TypeVar("T")
FIRST_DELAY_SECONDS = 0.5
MAX_DELAY_SECONDS = 10.0


class TemporaryFailure(Refused):
    """A request failed for a reason that usually passes, such as a reset connection or an overloaded server."""


@dataclass
class Patience:
    """How long requests are repeated. `show_wait` receives the reason for a wait, and an empty string at its end."""

    seconds: float
    show_wait: Callable[[str], None] = lambda _: None
    _waiting: int = 0
    _final_error: Refused | None = None

    async def retry(self, send: Callable[[], Awaitable[T]], before_retry: Callable[[], None]) -> T:
        """Send a request until it raises no `TemporaryFailure`. Raises `Refused` when the time is over."""
        now = asyncio.get_running_loop().time
        deadline = inf
        delay = FIRST_DELAY_SECONDS
        try:
            while self._final_error is None:
                try:
                    return await send()
                except TemporaryFailure as error:
                    if deadline == inf:
                        deadline = now() + self.seconds
                        self._waiting += 1
                    limit = format_duration(self.seconds)
                    if now() >= deadline:
                        message = f"{error.message} The request was retried for {limit}."
                        self._final_error = Refused(message, error.next_step, reason=error.reason)
                        break
                    self.show_wait(f"Waiting up to {limit} for the S3 storage. {error.message}")
                await asyncio.sleep(delay)
                delay = min(2 * delay, MAX_DELAY_SECONDS)
                before_retry()
            raise self._final_error
        finally:
            if deadline != inf:
                self._waiting -= 1
                if not self._waiting:
                    self.show_wait("")


_current: ContextVar[Patience | None] = ContextVar("s3_patience", default=None)


def get_patience() -> Patience | None:
    """Return the current task's patience, or None if its requests fail quickly."""
    return _current.get()


@contextmanager
def use_patience(patience: Patience | None) -> Iterator[None]:
    """Apply a patience to the S3 requests of this task, and of the tasks that it starts."""
    token = _current.set(patience)
    try:
        yield
    finally:
        _current.reset(token)
