"""Runs blocking network lookups in parallel, within one deadline.

A socket's timeout limits neither DNS nor a slow response. Each lookup therefore has a daemon thread, which is
abandoned at the deadline and does not delay the exit of the process.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Mapping
from concurrent.futures import Future, wait
from typing import TypeVar

from fairlead_wire.errors import FairleadError

T = TypeVar("T")
MAX_RETRY_WAIT_SECONDS = 2


def run_lookups(
    lookups: Mapping[str, Callable[[], T]], seconds: float, timeout_error: FairleadError
) -> tuple[dict[str, T], dict[str, FairleadError]]:
    """Return the results and the failures by name. A failure is a lookup's `FairleadError`, or `timeout_error`."""
    futures: dict[str, Future[T]] = {name: Future() for name in lookups}
    for name, lookup in lookups.items():
        threading.Thread(target=_run_lookup, args=(lookup, futures[name]), name=f"lookup-{name}", daemon=True).start()
    finished = wait(futures.values(), seconds).done
    results: dict[str, T] = {}
    failures: dict[str, FairleadError] = {}
    for name, future in futures.items():
        if future not in finished:
            failures[name] = timeout_error
        elif isinstance(error := future.exception(), FairleadError):
            failures[name] = error
        else:
            results[name] = future.result()
    return results, failures


def wait_for_retry(retry_after: str, deadline: float) -> bool:
    """Wait as a Retry-After header requests, and return True. Return False at once unless the wait is short."""
    is_number = retry_after.isascii() and retry_after.isdigit() and len(retry_after) < 10
    if not is_number or int(retry_after) > min(MAX_RETRY_WAIT_SECONDS, deadline - time.monotonic()):
        return False
    time.sleep(int(retry_after))
    return True


def _run_lookup(lookup: Callable[[], T], future: Future[T]) -> None:
    try:
        future.set_result(lookup())
    except Exception as error:  # `run_lookups` reports or raises it
        future.set_exception(error)
