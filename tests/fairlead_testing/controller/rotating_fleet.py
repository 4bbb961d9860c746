"""Fake agents that take part in rotations of certificates, CAs and keys."""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from fairlead_controller.model.security.keys import KeyName, KeyRing
from fairlead_controller.pki.key_rings import read_rings
from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.fake_agent import FakeAgent, report_all_healthy
from fairlead_testing.planner.snapshot_records import build_snapshot_record
from fairlead_wire.protocol.assignment import Assignment, Observation, Subject
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.task import TaskState

DAY_SECONDS = 86_400


@dataclass
class RotatingFleet:
    """The agents of cluster lab. They complete everything at once, and their actions fail with `action_error`.

    `expiries` has the expiry that a node reports for all its certificates. 0 imitates an older agent. While `frozen` is
    set, the agents report nothing.
    """

    server: ThreadedServer
    agents: dict[str, FakeAgent] = field(default_factory=dict)
    expiries: dict[str, int] = field(default_factory=dict)
    action_error: str = ""
    frozen: bool = False
    serial_suffixes: defaultdict[str, set[str]] = field(default_factory=lambda: defaultdict(set))
    _task_hashes: defaultdict[tuple[str, str], list[str]] = field(default_factory=lambda: defaultdict(list))

    def add(self, name: str) -> None:
        """Connect a current agent."""
        self.expiries.setdefault(name, int(time.time()) + 365 * DAY_SECONDS)
        self.agents[name] = self.server.agent(name, report=self._report, wanted_cluster="lab")
        self.set_capabilities(name, tuple(Capability))

    def set_capabilities(self, name: str, capabilities: tuple[str, ...]) -> None:
        """Change the features that the controller has on record for an agent."""
        node = self.server.store(lambda repositories: repositories.nodes.get_by_name(name))
        assert node is not None
        changed = replace(node, facts=replace(node.facts, capabilities=capabilities))
        self.server.store(lambda repositories: repositories.nodes.put(changed))

    def read_rings(self) -> dict[KeyName, KeyRing]:
        """Return the cluster's stored keys."""
        return self.server.store(lambda repositories: read_rings(repositories, "lab"))

    def count_replacements(self, name: str) -> dict[str, int]:
        """Return how often each component of a node has been replaced, without those that never were."""
        counts = {component: len(hashes) - 1 for (node, component), hashes in self._task_hashes.items() if node == name}
        return {component: count for component, count in counts.items() if count}

    def add_snapshot(self, created_at: float, key_ids: tuple[str, ...] | None) -> str:
        """Store the record of a snapshot that needs these encryption keys, and return its name."""
        record = replace(build_snapshot_record(created_at), secret_key_ids=key_ids)
        self.server.store(lambda repositories: repositories.snapshots.put(record))
        return record.name

    def _report(self, assignment: Assignment) -> Iterable[Observation]:
        if self.frozen:
            return
        for task in assignment.tasks:
            hashes = self._task_hashes[assignment.node, task.component]
            hashes += [] if hashes[-1:] == [task.hash] else [task.hash]
        self.serial_suffixes[assignment.node].update(spec.serial_suffix for spec in assignment.certificates)
        paths = {spec.path for spec in assignment.certificates}
        for report in report_all_healthy(assignment):
            yield replace(report, expires_at=self.expiries[assignment.node]) if report.name in paths else report
        for action in assignment.actions:
            state = TaskState.FAILED if self.action_error else TaskState.COMPLETED
            yield Observation(Subject.ACTION, action.kind.value, action.digest, state, self.action_error)
