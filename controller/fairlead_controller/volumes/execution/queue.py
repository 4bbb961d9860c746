"""Limits how many volume operations transfer data at the same time.

A phase waits in a few lanes, which admit phases in the order of arrival. All phases enter their lanes in the same
order, and before they lock a repository, so they cannot deadlock. No phase waits here while pods are stopped. The lanes
exist only in memory: after a restart, the resumed phases enter them again.

A full lane of backups still admits another backup when its newest one has run for a long time. Small volumes thus pass
huge ones. That time doubles with each extra backup, so that a slow bucket does not cause all backups to run at once.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from weakref import WeakValueDictionary

from fairlead_controller.model.backups.volumes import VolumeAction, VolumeOperation, VolumePhase

MAX_BACKUPS = 2
"""The number of concurrent backups in a cluster, and of verifications. All their data passes through the controller."""
MAX_RESTORES_PER_NODE = 2
OVERTAKE_SECONDS = 600.0


@dataclass(frozen=True)
class _Limit:
    """Identifies a lane within a cluster. `subject` names the work in it."""

    subject: str
    slots: int
    allows_overtaking: bool = True


def _list_limits(operation: VolumeOperation) -> list[_Limit]:
    if operation.blocks_release and operation.phase is VolumePhase.BACK_UP:
        # A release must not wait for the hourly copies of other projects.
        return [_Limit(f"releases of {operation.tenant or operation.target.namespace}", 1, allows_overtaking=False)]
    limits = _list_shared_limits(operation)
    if operation.tenant and operation.action is VolumeAction.BACKUP:
        # However many backups a tenant's members request, only one at a time uses or waits for the shared slots.
        return [_Limit(f"backups of tenant {operation.tenant}", 1, allows_overtaking=False), *limits]
    return limits


def _list_shared_limits(operation: VolumeOperation) -> list[_Limit]:
    match operation.phase:
        case VolumePhase.BACK_UP:
            # A namespace gets one slot, because its pre-backup commands can be slow.
            return [_Limit(f"backups in namespace {operation.target.namespace}", 1), _Limit("backups", MAX_BACKUPS)]
        case VolumePhase.VERIFY:
            return [_Limit("verifications", MAX_BACKUPS)]
        case VolumePhase.STAGE:
            reads_source = operation.backup is None
            nodes = sorted(operation.nodes) if reads_source else [operation.node]
            return [_Limit(f"restores on {node}", MAX_RESTORES_PER_NODE, allows_overtaking=False) for node in nodes]
    return []


class _Lane:
    def __init__(self, limit: _Limit) -> None:
        self._limit = limit
        self._start_times: list[float] = []
        self._first_in_line = asyncio.Lock()
        self._slot_released = asyncio.Event()

    @asynccontextmanager
    async def hold_slot(self) -> AsyncIterator[None]:
        async with self._first_in_line:
            with suppress(TimeoutError):
                while len(self._start_times) >= self._limit.slots:
                    self._slot_released.clear()
                    async with asyncio.timeout_at(self._compute_overtake_time()):
                        await self._slot_released.wait()
            started_at = asyncio.get_running_loop().time()
            self._start_times.append(started_at)
        try:
            yield
        finally:
            self._start_times.remove(started_at)
            self._slot_released.set()

    def _compute_overtake_time(self) -> float | None:
        if not self._limit.allows_overtaking:
            return None
        extra_slots = len(self._start_times) - self._limit.slots
        return max(self._start_times) + OVERTAKE_SECONDS * 2.0**extra_slots


class VolumeQueue:
    """The lanes of all clusters."""

    def __init__(self) -> None:
        self._lanes: WeakValueDictionary[tuple[str, _Limit], _Lane] = WeakValueDictionary()

    @asynccontextmanager
    async def wait_for_turn(self, operation: VolumeOperation, report: Callable[[str], None]) -> AsyncIterator[float]:
        """Hold the slots for an operation's phase, and provide the seconds spent waiting, which no deadline may count.

        A group of operations waits once, with its first operation. `report` receives the reason for a wait.
        """
        now = asyncio.get_running_loop().time
        arrived_at = now()
        async with AsyncExitStack() as slots:
            for limit in _list_limits(operation):
                report(f"Waiting for other {limit.subject}.")
                lane = self._lanes.setdefault((operation.cluster, limit), _Lane(limit))
                await slots.enter_async_context(lane.hold_slot())
                report("")
            yield now() - arrived_at
