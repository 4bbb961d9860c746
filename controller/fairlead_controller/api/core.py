"""The dependencies that every service and worker has."""

from __future__ import annotations

from dataclasses import dataclass

from fairlead_controller.concurrency.feed import ChangeFeed
from fairlead_controller.store.port import Store
from fairlead_controller.wiring.ports import Clock


@dataclass(frozen=True)
class Core:
    """The database, the clock, and the feed that announces changes."""

    store: Store
    clock: Clock
    feed: ChangeFeed
