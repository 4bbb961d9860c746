"""The simulated controller database, which survives controller restarts, has latency and can run out of space."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Protocol, TypeVar

from fairlead_controller.model.node import Node
from fairlead_controller.model.operation import Operation, OperationState
from fairlead_controller.store.errors import StorageFault
from fairlead_controller.store.port import Repositories
from fairlead_testing.simulation.process import SimulatedProcess
from fairlead_testing.simulation.tables import TableRepositories, Tables
from fairlead_wire.protocol.assignment import Assignment

T = TypeVar("T")


class TransactionalStorage(Protocol):
    """Storage that runs synchronous transactions. `MemoryStore` also implements it."""

    def now(self, work: Callable[[Repositories], T]) -> T:
        """Run `work` in one transaction. An exception rolls it back."""
        ...


class TableStore:
    """Transactional storage backed by dictionaries."""

    def __init__(self) -> None:
        self._tables = Tables()

    def now(self, work: Callable[[Repositories], T]) -> T:
        draft = self._tables.copy()
        result = work(TableRepositories(draft))
        self._tables = draft
        return result


@dataclass
class SimulatedDatabase:
    """A database that serializes transactions and reports changes. `full` makes writes fail.

    `on_assignment` is called for each assignment that a commit changes, and `on_operation_end` for each operation that
    it ends.
    """

    disk: TransactionalStorage
    full: bool = False
    commits: int = 0
    on_assignment: Callable[[str, Assignment], None] = lambda node_id, assignment: None
    on_operation_end: Callable[[Operation], None] = lambda operation: None
    on_commit: Callable[[int], None] = lambda number: None
    _ended_operations: set[str] = field(default_factory=set)
    _reported_assignments: dict[str, Assignment] = field(default_factory=dict)
    _busy_until: float = 0.0

    def reserve_turn(self, delay: float) -> float:
        """Queue a transaction with the given latency and return the seconds until it runs.

        Transactions run in call order.
        """
        now = asyncio.get_running_loop().time()
        self._busy_until = max(self._busy_until + 1e-6, now + delay)
        return self._busy_until - now

    def now(self, work: Callable[[Repositories], T]) -> T:
        """Run a transaction immediately, for code outside the simulation."""
        return self.disk.now(work)

    def commit(self, work: Callable[[Repositories], T]) -> T:
        if self.full:
            raise StorageFault("The disk of the controller is full: nothing was changed.", "Free some space there.")
        result = self.disk.now(work)
        self.commits += 1
        self._report_changes()
        self.on_commit(self.commits)
        return result

    def _report_changes(self) -> None:
        assignments, operations = self.disk.now(_read_assignments_and_operations)
        for node_id, assignment in assignments.items():
            if self._reported_assignments.get(node_id) != assignment:
                self._reported_assignments[node_id] = assignment
                self.on_assignment(node_id, assignment)
        for operation in operations:
            if operation.state is not OperationState.RUNNING and operation.id not in self._ended_operations:
                self._ended_operations.add(operation.id)
                self.on_operation_end(operation)


def _read_assignments_and_operations(repositories: Repositories) -> tuple[dict[str, Assignment], tuple[Operation, ...]]:
    assignments = {node.id: repositories.assignments.get(node.id) for node in repositories.nodes.all()}
    return assignments, repositories.operations.all()


@dataclass(frozen=True)
class StoreHandle:
    """One controller process's `Store`. The process can be killed before or after a commit."""

    database: SimulatedDatabase
    process: SimulatedProcess
    delay: Callable[[], float]

    async def read(self, work: Callable[[Repositories], T]) -> T:
        await asyncio.sleep(self.database.reserve_turn(self.delay()))
        self.process.check()
        return self.database.now(work)

    async def get_node(self, node_id: str) -> Node | None:
        return await self.read(lambda repositories: repositories.nodes.get(node_id))

    async def write(self, work: Callable[[Repositories], T]) -> T:
        await asyncio.sleep(self.database.reserve_turn(self.delay()))
        self.process.check()
        result = self.database.commit(work)
        await asyncio.sleep(self.delay())
        return result

    async def write_relaxed(self, work: Callable[[Repositories], T]) -> T:
        return await self.write(work)

    async def close(self) -> None:
        pass
