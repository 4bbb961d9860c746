"""The interface to the controller's database. It exposes frozen `model` values, never table rows.

Each repository is declared once, in `repositories`. Repositories are synchronous and exist for one transaction. `Store`
runs a function over them in a worker thread or, in tests, inline. Keys and assignments are encrypted at rest, and
callers see them decrypted.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol, TypeVar

from fairlead_controller.model.node import Node
from fairlead_controller.store.repositories.transaction import Repositories

__all__ = ["Repositories", "Store"]

T = TypeVar("T")


class Store(Protocol):
    """Runs functions over the repositories in database transactions."""

    async def read(self, work: Callable[[Repositories], T]) -> T:
        """Run `work` in a read-only transaction with a consistent view, and return its result."""
        ...

    async def get_node(self, node_id: str) -> Node | None:
        """Return a node by ID, usually from memory without a transaction. Every agent call starts with this lookup."""
        ...

    async def write(self, work: Callable[[Repositories], T]) -> T:
        """Run `work` in an exclusive write transaction and return its result. An exception rolls back all changes."""
        ...

    async def write_relaxed(self, work: Callable[[Repositories], T]) -> T:
        """Run `work` in a cheaper write transaction that a power failure may lose.

        Use this for data that agents report again anyway.
        """
        ...

    async def compact(self) -> None:
        """Return the space of deleted rows to the file system, if there is much of it. Writes wait for this."""

    async def close(self) -> None: ...
