"""Runs changes that users request. Each change records an event with the user's name in the same transaction."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextvars import copy_context
from typing import TypeVar

from fairlead_controller.api.access import get_caller
from fairlead_controller.api.core import Core
from fairlead_controller.model.event import Event
from fairlead_controller.store.port import Repositories
from fairlead_wire.util.cancellation import run_shielded

T = TypeVar("T")


def record_event(
    repositories: Repositories, at: float, kind: str, message: str, cluster: str = "", node: str = ""
) -> Event:
    """Append an event to the event log, attributed to the current caller."""
    event = Event(kind, message, cluster=cluster, node=node, principal=get_caller().name)
    return repositories.events.append(event, at)


async def commit_change(
    core: Core,
    transaction: Callable[[Repositories], T],
    on_commit: Callable[[T], Awaitable[None]] | None = None,
) -> T:
    """Run a write transaction that records events, notify event watchers, and then run `on_commit`.

    A client that disconnects does not cancel these steps. Otherwise a change could be stored without waking the
    reconciler.
    """
    # The store may run the transaction in another thread, which lacks the caller's context variables.
    context = copy_context()

    async def commit_and_notify() -> T:
        result = await core.store.write(lambda repositories: context.run(transaction, repositories))
        core.feed.publish("events")
        if on_commit is not None:
            await on_commit(result)
        return result

    return await run_shielded(commit_and_notify())


async def commit_event(core: Core, kind: str, message: str, cluster: str = "") -> None:
    """Record the event of a change that is stored outside the database."""
    at = core.clock.now()
    await commit_change(core, lambda repositories: record_event(repositories, at, kind, message, cluster))
