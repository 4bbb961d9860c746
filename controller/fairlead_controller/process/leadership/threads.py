"""Runs blocking database calls that the process must be able to abandon."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import TypeVar

T = TypeVar("T")


def run_in_daemon_thread(name: str, function: Callable[[], T]) -> asyncio.Future[T]:
    """Call a function in a new thread, and return a future for its result.

    Unlike with `asyncio.to_thread`, the process can exit while the call still waits for an unresponsive database.
    """
    result: Future[T] = Future()
    result.set_running_or_notify_cancel()

    def run() -> None:
        try:
            result.set_result(function())
        except BaseException as error:
            result.set_exception(error)

    threading.Thread(target=run, name=name, daemon=True).start()
    return asyncio.wrap_future(result)
