"""Extends the planner's model of a fleet with multi-phase operations and the agents' actions on etcd data."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from typing import Any

from fairlead_controller.model.backups.snapshot import SnapshotKind, SnapshotRecord
from fairlead_controller.model.node import Node
from fairlead_controller.model.phased_operation import PhasedOperation
from fairlead_controller.plan.catalog import APISERVER, ETCD
from fairlead_controller.plan.operations.restore import restore_requests, tables
from fairlead_controller.plan.operations.restore.advance import advance_phase, plan_phase
from fairlead_controller.plan.operations.restore.lost_nodes import plan_cleanup
from fairlead_controller.plan.operations.restore.phase import Transition
from fairlead_controller.plan.operations.restore.stale_nodes import find_stale_nodes
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.protocol.actions import Action, ActionKind
from fairlead_wire.protocol.assignment import Assignment, Observation, Subject
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.snapshots import Snapshot
from fairlead_wire.protocol.task import TaskSpec, TaskState

NOW = 1_800_000_000.0
RECORD = SnapshotRecord(Snapshot("lab-20270101-000000", "ab" * 32, 1, 500, 10, 4096, 0), "lab", SnapshotKind.MANUAL)


def build_capable_node(number: int, **options: Any) -> Node:
    """Build a node whose agent supports restores."""
    return build_node(number, capabilities=(Capability.ETCD_RESTORE,), **options)


@dataclass
class RestoreWorld(World):
    """A `World` that also runs restores.

    - `failing`: the kinds of actions that fail.
    - `revisions`: the revision of each node's etcd data, by name. The default is 1000.
    - `pod_cidrs`: the Node objects in the restored data.
    - `phases`: the phases that have started, in order.
    - `saved`: the snapshots that phases have recorded.
    """

    failing: set[ActionKind] = field(default_factory=set)
    revisions: dict[str, int] = field(default_factory=dict)
    pod_cidrs: dict[str, str] = field(default_factory=dict)
    phases: list[str] = field(default_factory=list)
    saved: list[SnapshotRecord] = field(default_factory=list)
    operations: int = 0
    _results: dict[tuple[str, str], tuple[Snapshot, ...]] = field(default_factory=dict)
    _staged_members: str = ""

    @property
    def phased(self) -> PhasedOperation:
        assert self.cluster.phased is not None
        return self.cluster.phased

    def get_assignment(self, name: str) -> Assignment:
        return self.assignments[f"id-{name}"]

    def list_member_names(self) -> list[str]:
        """Return the names of the nodes whose claim has an etcd member."""
        return sorted(claim.node_id.removeprefix("id-") for claim in self.claims if claim.has_etcd_member)

    def store_phased(self, phased: PhasedOperation | None) -> None:
        self.cluster = replace(self.cluster, phased=phased)
        if phased is not None and self.phases[-1:] != [phased.phase]:
            self.phases.append(phased.phase)

    def restore(self, record: SnapshotRecord = RECORD) -> None:
        self.operations += 1
        self.store_phased(restore_requests.plan_restore(self.snapshot(), record, 0, f"op-{self.operations}", NOW))

    def recover(self) -> None:
        self.operations += 1
        self.store_phased(restore_requests.plan_recovery(self.snapshot(), 0, f"op-{self.operations}", NOW))

    def forget(self, name: str) -> None:
        """Delete a node's records, as `fairlead node forget` does."""
        self.nodes = tuple(node for node in self.nodes if node.name != name)
        self.claims = tuple(claim for claim in self.claims if claim.node_id != f"id-{name}")
        self.away.discard(name)

    def run_until(self, phase: str = "", max_rounds: int = 200) -> None:
        """Run rounds until `phase` has started and its assignments are stored, or else until nothing changes."""
        for _ in range(max_rounds):
            before = (self.cluster, self.nodes, self.claims, dict(self.assignments), self.ticks)
            self._clean_up_lost_nodes()
            state = self.snapshot()
            plan = plan_phase(state)
            self.assignments |= plan.assignments
            if state.cluster.phased is not None and state.cluster.phased.phase == phase:
                return
            self._store_transition(advance_phase(state, plan, NOW))
            self.perform(self.ready())
            self._list_nodes()
            self.settle_all()
            if before == (self.cluster, self.nodes, self.claims, self.assignments, self.ticks):
                assert not phase, f"the operation stopped before phase {phase}: {plan.pending}"
                return
        raise AssertionError(f"the phases do not converge: {self.phases}")

    def _store_transition(self, transition: Transition | None) -> None:
        if transition is None:
            return
        claims = {claim.node_id: claim for claim in (*self.claims, *transition.claims)}
        self.claims = tuple(claim for claim in claims.values() if claim.node_id not in transition.lost_ids)
        self.nodes = tuple(replace(node, lost=node.lost or node.id in transition.lost_ids) for node in self.nodes)
        self.saved += [transition.snapshot] if transition.snapshot else []
        self.store_phased(transition.phased)

    def _clean_up_lost_nodes(self) -> None:
        for node in self.nodes:
            current = self.assignments.get(node.id, Assignment())
            if node.lost and (desired := plan_cleanup(node, current, self.observed.get(node.id, {}))) != current:
                self.assignments[node.id] = replace(desired, revision=current.revision + 1)
                if not desired.cluster:
                    self.nodes = tuple(replace(node, lost=False) if other == node else other for other in self.nodes)
                    del self.observed[node.id]

    def _list_nodes(self) -> None:
        phased = self.cluster.phased
        if phased is not None and phased.phase == tables.RECONCILE_NODES.name and phased.restore.stale_nodes is None:
            stale = find_stale_nodes(self.snapshot(), self.pod_cidrs)
            self.store_phased(replace(phased, restore=replace(phased.restore, stale_nodes=stale)))

    def _simulate_agent(self, node_id: str) -> Iterable[Observation]:
        assignment = self.assignments.get(node_id, Assignment())
        for action in assignment.actions:
            if action.kind not in self.failing and (node_id, action.digest) not in self._results:
                self._results[node_id, action.digest] = self._perform_action(node_id, action)
            result = self._results.get((node_id, action.digest))
            state, message = (TaskState.FAILED, "no space left") if result is None else (TaskState.COMPLETED, "")
            yield Observation(Subject.ACTION, action.kind.value, action.digest, state, message, snapshots=result or ())
        for file in assignment.files:
            yield Observation(Subject.FILE, file.path, file.digest, TaskState.HEALTHY)
        for observation in super()._simulate_agent(node_id):
            if APISERVER not in assignment.stopped or observation.subject not in (Subject.OBJECT, Subject.MEMBERS):
                yield observation

    def _simulate_task(self, node_id: str, task: TaskSpec) -> tuple[TaskState, str]:
        if task.component in self.assignments[node_id].stopped:
            return TaskState.STOPPED, ""
        state, message = super()._simulate_task(node_id, task)
        voters = [member.name for member in self.etcd.members.values() if member.is_voter]
        if task.component == ETCD and 2 * sum(name in self.away for name in voters) >= len(voters):
            return TaskState.UNHEALTHY, "no leader"
        return state, message

    def _perform_action(self, node_id: str, action: Action) -> tuple[Snapshot, ...]:
        assignment = self.assignments[node_id]
        current = replace(
            RECORD.snapshot, name=action.etcd.snapshot, revision=self.revisions.get(assignment.node, 1000)
        )
        if action.kind in (ActionKind.INSPECT_ETCD_DATA, ActionKind.SAVE_ETCD_DATA):
            assert ETCD in assignment.stopped
            return (current,) if node_id in self.data else ()
        if action.kind is ActionKind.STAGE_ETCD_DATA:
            self._staged_members = action.etcd.initial_cluster
        elif action.kind is ActionKind.SWITCH_ETCD_DATA:
            assert {ETCD, APISERVER} <= set(assignment.stopped)
            self.etcd.restore(self._staged_members)
            self.data.add(node_id)
        elif action.kind is ActionKind.SET_ASIDE_ETCD_DATA:
            self.data.discard(node_id)
        return ()


def build_restore_world(workers: int = 1, **control_plane: Any) -> RestoreWorld:
    """Return a converged cluster with the control plane nodes lab-1 to lab-3, followed by `workers` workers."""
    nodes = (
        *(build_capable_node(number, labels={"role": "cp"}) for number in (1, 2, 3)),
        *(build_capable_node(4 + number, labels={"role": "worker"}) for number in range(workers)),
    )
    selector = control_plane or {"count": 3, "match": {"role": "cp"}}
    world = RestoreWorld(nodes, build_cluster(controlPlane=selector, workers={"match": {"role": "worker"}}))
    world.run_until()
    world.done.clear()
    return world
