"""Limits how many applies and deletions of Kubernetes objects are in flight.

An instruction's timeout includes its wait for a thread of the HTTP client. If all objects started at once, a slow API
server would let nearly all of them time out, again and again. Objects therefore wait here, where no timeout runs.

Each queue has its own HTTP client and its own limit, so a user's manifests cannot delay a Node patch or a drain. The
limit follows the API server's speed. A small fixed limit would be slow for thousands of objects, because each refill
costs one round of the agent's loop.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from heapq import nsmallest
from math import ceil
from operator import itemgetter

from fairlead_agent.machine.copies import copy_view
from fairlead_agent.machine.instructions import ApplyObject, ObjectInstruction, Queue, RemoveObject, Slot
from fairlead_agent.machine.view import Moment, View
from fairlead_wire.kubernetes.annotations import get_object_policy
from fairlead_wire.kubernetes.prune_rules import REMOVED_FROM_MANIFESTS
from fairlead_wire.protocol.assignment import ObjectSpec, Removal
from fairlead_wire.protocol.object_targets import EtcdMembership, HelmTarget, NodeDrain, WorkloadReadiness

TARGET_SECONDS = ObjectInstruction.deadline / 3
"""How long the last instruction in a full queue should take."""
MAX_IN_FLIGHT = 64
MIN_IN_FLIGHT: Mapping[Queue, int] = {Queue.CORE: 4, Queue.SPEC: 4, Queue.DRAINS: 1}
"""The limits that keep the four threads of each HTTP client busy. One drain sends all its evictions at once."""

Waiting = tuple[float, ObjectSpec | Removal]
"""The monotonic time since which an object or a removal has been due, and that object or removal."""


def admit(view: View, waiting: Iterable[Waiting], now: Moment) -> Iterator[ObjectInstruction]:
    """Yield the instructions for the objects and removals that have waited longest, up to each queue's limit."""
    by_queue: defaultdict[Queue | None, list[Waiting]] = defaultdict(list)
    for entry in waiting:
        by_queue[_choose_queue(entry[1])].append(entry)
    for queue, entries in by_queue.items():
        if queue is None:
            yield from (_build_instruction(item, None) for _, item in entries)
            continue
        running = _count_in_flight(view)[queue]
        admitted = nsmallest(_get_limit(view, queue) - running, entries, key=itemgetter(0))
        for position, (_, item) in enumerate(admitted, running + 1):
            yield _build_instruction(item, Slot(queue, position, now.monotonic))


def adjust_limit(view: View, slot: Slot, now: Moment) -> View:
    """Set a queue's limit to the work that fits in `TARGET_SECONDS`, judged by an instruction that has just ended.

    The limit grows by at most one, because a single fast response says little about the other objects.
    """
    previous = _get_limit(view, slot.queue)
    seconds = now.monotonic - slot.started_at
    fitting = ceil(slot.position * TARGET_SECONDS / seconds) if seconds > 0 else MAX_IN_FLIGHT
    limit = max(MIN_IN_FLIGHT[slot.queue], min(fitting, previous + 1, MAX_IN_FLIGHT))
    return view if limit == previous else copy_view(view, queue_limits={**view.queue_limits, slot.queue: limit})


def is_in_long_queue(instruction: ObjectInstruction) -> bool:
    """Return whether an instruction started behind many others."""
    return instruction.slot is not None and instruction.slot.position > MAX_IN_FLIGHT // 2


def _choose_queue(item: ObjectSpec | Removal) -> Queue | None:
    """Return the queue of an object or a removal, or None for a pseudo-object that never waits."""
    if isinstance(item.target, (EtcdMembership, HelmTarget, WorkloadReadiness)):
        return None
    if isinstance(item.target, NodeDrain):
        return Queue.DRAINS
    if isinstance(item, Removal):
        return Queue.SPEC if item.reason == REMOVED_FROM_MANIFESTS else Queue.CORE
    return Queue.SPEC if get_object_policy(item).owner else Queue.CORE


def _get_limit(view: View, queue: Queue) -> int:
    return view.queue_limits.get(queue, MIN_IN_FLIGHT[queue])


def _count_in_flight(view: View) -> Counter[Queue]:
    slots = (item.slot for item in view.in_flight.values() if isinstance(item, ObjectInstruction))
    return Counter(slot.queue for slot in slots if slot is not None)


def _build_instruction(item: ObjectSpec | Removal, slot: Slot | None) -> ObjectInstruction:
    return RemoveObject(item, slot=slot) if isinstance(item, Removal) else ApplyObject(item, slot=slot)
