"""Extends the agent's timeouts while its server is overloaded, and for an inspection that the controller repeats.

The settings are context variables, so they apply to all tasks that a block starts, and to `asyncio.to_thread`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractAsyncContextManager, contextmanager
from contextvars import ContextVar

from fairlead_wire.protocol.flexible_timeout import timeout_unless_slow
from fairlead_wire.protocol.slowness import extend_timeout

_FACTOR = ContextVar("timeout_factor", default=1)
_IS_OVERLOADED: ContextVar[Callable[[], bool]] = ContextVar("is_overloaded", default=lambda: False)


@contextmanager
def extend_timeouts(factor: int) -> Iterator[None]:
    """Multiply the results of `scale_timeout` in this block. 0 means 1."""
    token = _FACTOR.set(max(1, factor))
    try:
        yield
    finally:
        _FACTOR.reset(token)


@contextmanager
def extend_timeouts_while(is_server_overloaded: Callable[[], bool]) -> Iterator[None]:
    """Extend the timeouts in this block whenever the server is overloaded."""
    token = _IS_OVERLOADED.set(is_server_overloaded)
    try:
        yield
    finally:
        _IS_OVERLOADED.reset(token)


def is_overloaded() -> bool:
    """Return whether the server is short of CPU, memory or disk I/O."""
    return _IS_OVERLOADED.get()()


def scale_timeout(seconds: float) -> float:
    """Return the current length of a timeout that must be known in advance, such as that of a socket."""
    return max(seconds * _FACTOR.get(), extend_timeout(seconds) if is_overloaded() else seconds)


def timeout_unless_overloaded(seconds: float) -> AbstractAsyncContextManager[None]:
    """Return a timeout that is extended if the server is overloaded when it would expire."""
    return timeout_unless_slow(seconds, _IS_OVERLOADED.get())
