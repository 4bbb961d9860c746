"""Fake agents that take part in restores, and a cluster of them with a snapshot."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field, replace

from fairlead.agent.v1 import session_pb2, verification_pb2
from fairlead_controller.model.backups.snapshot import (
    CopyLocation,
    SnapshotCopy,
    SnapshotKind,
    SnapshotRecord,
    Verification,
)
from fairlead_testing.controller.api_server import add_ready_node, open_user_channel, wait_on_feed
from fairlead_testing.controller.cluster_client import SPEC, AdminClient
from fairlead_testing.controller.fake_agent import FakeAgent, report_failed_checks
from fairlead_testing.controller.fleet_server import FleetServer
from fairlead_wire.protocol.actions import ActionKind
from fairlead_wire.protocol.assignment import Assignment, Observation, Subject
from fairlead_wire.protocol.codec import to_message
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.snapshots import Snapshot
from fairlead_wire.protocol.task import TaskState
from fairlead_wire.protocol.verification import SnapshotComparison

SNAPSHOT = "lab-20260724-101500"


@dataclass
class RestoreAgent(FakeAgent):
    """A fake agent that stops components and completes actions at once, unless `action_states` has another state."""

    action_states: dict[ActionKind, TaskState] = field(default_factory=dict)
    comparison: SnapshotComparison = field(default_factory=lambda: SnapshotComparison(is_complete=True))
    comparison_count: int = 0
    image_repositories: list[str] = field(default_factory=list)
    """Those of the last comparison."""
    failed_checks: tuple[str, ...] = ()
    has_data: bool = True
    has_quorum: bool = True
    """If false, etcd is unhealthy until its data has been switched."""

    def report(self, assignment: Assignment) -> Iterator[Observation]:
        """Yield the observations for an assignment."""
        self.has_quorum |= any(action.kind is ActionKind.SWITCH_ETCD_DATA for action in assignment.actions)
        for observation in report_failed_checks(*self.failed_checks)(assignment):
            if observation.subject is Subject.TASK and observation.name in assignment.stopped:
                yield replace(observation, state=TaskState.STOPPED)
            elif observation.identity == (Subject.TASK, "etcd") and not self.has_quorum:
                yield replace(observation, state=TaskState.UNHEALTHY, observed_ms=round(time.time() * 1000))
            else:
                yield observation
        for action in assignment.actions:
            state = self.action_states.get(action.kind, TaskState.COMPLETED)
            has_result = self.has_data and action.kind in (ActionKind.INSPECT_ETCD_DATA, ActionKind.SAVE_ETCD_DATA)
            snapshots = (Snapshot(action.etcd.snapshot, "b" * 64, 1, 900, 10, 4096, 1),) if has_result else ()
            message = "No space left on device." if state is TaskState.FAILED else ""
            yield Observation(Subject.ACTION, action.kind.value, action.digest, state, message, snapshots=snapshots)

    def _build_result(self, instruction: session_pb2.Instruction) -> session_pb2.SessionRequest:
        request = super()._build_result(instruction)
        if instruction.HasField("list_snapshots"):  # An empty list would delete the records of the node's snapshots.
            request.instruction_result.error = "This agent stores no files."
        if instruction.HasField("compare_snapshot"):
            self.comparison_count += 1
            self.image_repositories = list(instruction.compare_snapshot.image_repositories)
            comparison = to_message(self.comparison, verification_pb2.SnapshotComparison)
            request.instruction_result.comparison.CopyFrom(comparison)
        return request


class RestorableCluster:
    """The cluster `lab`, whose nodes are `lab-1` to `lab-N`, and its snapshot `SNAPSHOT`."""

    def __init__(self, server: FleetServer) -> None:
        self.server = server
        self.agents: dict[str, RestoreAgent] = {}
        self._sessions: dict[str, asyncio.Task[None]] = {}

    async def connect(self, name: str, cluster: str = "lab") -> None:
        """Start the session of a node's agent, and add the node first if it is new."""
        if name not in self.agents:
            node, credentials = add_ready_node(self.server, name, wanted_cluster=cluster)
            facts = replace(node.facts, capabilities=tuple(capability.value for capability in Capability))
            self.server.store.now(lambda repositories: repositories.nodes.put(replace(node, facts=facts)))
            self.agents[name] = RestoreAgent(self.server.fleet_endpoint, credentials, facts, has_data=bool(cluster))
        self._sessions[name] = asyncio.create_task(self.agents[name].run_session(self.agents[name].report))
        await wait_on_feed(self.server.feed, "events", lambda: self._is_reachable(name))

    async def disconnect(self, *names: str) -> None:
        """End the sessions of these nodes, and mark the nodes as unreachable without waiting for heartbeats."""
        for name in names:
            self._sessions[name].cancel()
            await asyncio.wait([self._sessions.pop(name)])
            self.server.dispatch.sessions.forget(f"id-{name}")
        self.server.reconciler.wake("lab")

    async def lose_quorum(self) -> None:
        """Disconnect `lab-2` and `lab-3` for long enough to count as lost, and let etcd on `lab-1` become unhealthy."""
        await self.disconnect(*self._sessions)
        self.agents["lab-1"].has_quorum = False
        self.server.ahead += 61
        await self.connect("lab-1")
        observations = self.server.dispatch.observations
        await wait_on_feed(self.server.feed, "events", lambda: bool(observations.get_for_node("id-lab-1")))

    def set_action_state(self, kind: ActionKind, state: TaskState) -> None:
        """Make all agents report this state for an action."""
        for agent in self.agents.values():
            agent.action_states[kind] = state

    def store_snapshot(self, verification: Verification | None = None) -> None:
        """Store the record of `SNAPSHOT`."""
        snapshot = Snapshot(SNAPSHOT, "a" * 64, 1, 500, 10, 4096, round((time.time() - 7200) * 1000))
        copies = (SnapshotCopy(CopyLocation.NODE, "id-lab-1", "lab-1"),)
        record = SnapshotRecord(
            snapshot, "lab", SnapshotKind.MANUAL, "lab-1", 1, copies=copies, verification=verification
        )
        self.server.store.now(lambda repositories: repositories.snapshots.put(record))

    async def close(self) -> None:
        """End all sessions."""
        await self.disconnect(*self._sessions)

    def _is_reachable(self, name: str) -> bool:
        return f"id-{name}" in self.server.dispatch.sessions.get_reachable_ids()


def build_spec(size: int) -> str:
    """Return the spec of `lab` with this number of control plane nodes."""
    return f"{SPEC}  controlPlane: {{count: {size}}}\n"


@asynccontextmanager
async def run_restorable_cluster(
    server: FleetServer, size: int = 1, spec: str = ""
) -> AsyncIterator[RestorableCluster]:
    """Create the cluster with `size` control plane nodes and a verified snapshot, and run its agents."""
    cluster = RestorableCluster(server)
    async with AsyncExitStack() as stack:
        stack.push_async_callback(cluster.close)
        for number in range(1, size + 1):
            await cluster.connect(f"lab-{number}")
        async with open_user_channel(server) as channel:
            await AdminClient(channel).apply_and_wait(spec or build_spec(size))
        cluster.store_snapshot(Verification(time.time() - 3600, objects=5000))
        yield cluster
