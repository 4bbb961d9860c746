"""Runs the planning of large clusters on worker threads, so that the event loop keeps serving agents and the API.

A thread alone is not enough. The event loop releases the GIL several times for each message, and each time waits a
full switch interval for a busy thread to return it. A worker therefore pauses regularly until the loop has caught up.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import copy_context
from typing import ParamSpec, TypeVar

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.plan.memo import pause_hook
from fairlead_controller.store.write_priority import wait_for_writer

P = ParamSpec("P")
T = TypeVar("T")

MIN_OFFLOADED_NODES = 50
"""Planning fewer nodes from scratch takes about 0.1 s, and a usual round less than the switch to a thread."""
WORKER_COUNT = 4
"""More threads add no speed. They let a status request pass a plan that takes seconds."""
SLICE_SECONDS = 0.02
MAX_PAUSE_SECONDS = 0.06
"""Limits a pause, because the loop may be saturated, or may need a lock that the worker holds."""
MAX_WRITER_WAIT_SECONDS = 0.25
_ITERATIONS_PER_PAUSE = 4
"""A message takes several iterations of the event loop from its socket to its response."""

_WORKERS = ThreadPoolExecutor(WORKER_COUNT, "planner")


def count_planned_nodes(state: ClusterState) -> int:
    """Return how many nodes planning a cluster can involve: its members and the free nodes."""
    return len(state.assignments)


async def run_planner(state: ClusterState, work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Call a pure function whose cost grows with the size of the cluster in `state`. See `run_sized`."""
    return await run_sized(count_planned_nodes(state), work, *args, **kwargs)


async def run_sized(node_count: int, work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Call a pure function on a worker thread, or directly without suspending if it involves few nodes.

    The function must read only data that the event loop does not modify.
    """
    if node_count < MIN_OFFLOADED_NODES:
        return work(*args, **kwargs)
    loop = asyncio.get_running_loop()
    context = copy_context()
    context.run(pause_hook.set, _TimeSlicer(loop).pause_if_due)
    return await loop.run_in_executor(_WORKERS, lambda: context.run(work, *args, **kwargs))


class _TimeSlicer:
    """Pauses one worker thread after each time slice, until the writer and the event loop have caught up."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._pause_at = time.monotonic() + SLICE_SECONDS

    def pause_if_due(self) -> None:
        """Block the calling thread briefly if its time slice has ended."""
        if time.monotonic() < self._pause_at:
            return
        wait_for_writer(MAX_WRITER_WAIT_SECONDS)
        caught_up = threading.Event()
        with suppress(RuntimeError):  # the loop was closed
            self._loop.call_soon_threadsafe(self._count_down, _ITERATIONS_PER_PAUSE, caught_up)
            caught_up.wait(MAX_PAUSE_SECONDS)
        self._pause_at = time.monotonic() + SLICE_SECONDS

    def _count_down(self, iterations: int, caught_up: threading.Event) -> None:
        if iterations:
            self._loop.call_soon(self._count_down, iterations - 1, caught_up)
        else:
            caught_up.set()
