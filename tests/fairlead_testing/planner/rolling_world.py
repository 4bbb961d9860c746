"""Extends the planner's model of a fleet with rolling operations: minor upgrades, their rollback, and reboots."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from typing import Any

from fairlead_controller.model.rolling_operation import RebootSettings, RollingOperation
from fairlead_controller.plan import rolling_tables as tables
from fairlead_controller.plan.operations import lifecycle
from fairlead_controller.plan.operations.reboot import start_reboot
from fairlead_testing.agent.fake_host import READY_PODS
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.protocol.assignment import Assignment, ObjectSpec, Observation, Subject
from fairlead_wire.protocol.object_targets import NodeDrain, WorkloadReadiness
from fairlead_wire.protocol.task import TaskSpec, TaskState
from fairlead_wire.protocol.workloads import decode_request, encode_counts

OLD_VERSION, NEW_VERSION = "v1.36.8", "v1.37.2"
_RESULTS = {
    tables.SNAPSHOT.name: {"snapshot": "first"},
    tables.REHEARSAL.name: {"is_rehearsed": True},
    tables.FINAL_SNAPSHOT.name: {"final_snapshot": "second"},
}


@dataclass
class RollingWorld(World):
    """A `World` that also runs rolling operations. Snapshots and rehearsals succeed at once.

    - `layout`: the spec fields that all revisions share.
    - `undrainable`: the names of the nodes whose pods cannot be evicted.
    - `unready_workload`: what the agents report while a workload is less ready than before its wave.
    - `unhealthy_objects`: the names of the Kubernetes objects that are not ready.
    - `is_api_down`: whether the agents cannot count the ready pods.
    - `phases`: the phases that have started, in order.
    - `check`: called after every round, to assert invariants.
    """

    layout: dict[str, Any] = field(default_factory=dict)
    undrainable: set[str] = field(default_factory=set)
    unready_workload: str = ""
    unhealthy_objects: set[str] = field(default_factory=set)
    is_api_down: bool = False
    phases: list[str] = field(default_factory=list)
    check: Callable[[RollingWorld], None] = lambda world: None

    @property
    def rolling(self) -> RollingOperation:
        assert self.cluster.rolling is not None
        return self.cluster.rolling

    def submit(self, version: str, is_undo: bool = False, **overrides: Any) -> None:
        """Accept the next revision, as `fairlead apply` or `fairlead rollout undo` does."""
        candidate = build_cluster(self.cluster.revision + 1, kubernetes=version, **self.layout | overrides)
        rolling = lifecycle.revise(
            self.cluster, replace(self.snapshot(), cluster=candidate), is_undo, self.ticks
        ).rolling
        self.cluster = replace(candidate, paused=self.cluster.paused)
        self.store_rolling(rolling)

    def reboot(self, *names: str) -> None:
        self.store_rolling(start_reboot("op-1", RebootSettings(tuple(f"id-{name}" for name in names)), self.ticks))

    def store_rolling(self, rolling: RollingOperation | None) -> None:
        self.cluster = replace(self.cluster, rolling=rolling)
        if rolling is not None and self.phases[-1:] != [rolling.phase]:
            self.phases.append(rolling.phase)

    def list_tasks(self, component: str) -> dict[str, TaskSpec]:
        """Return the assigned tasks of a component, by node name."""
        tasks = ((assignment.node, assignment.find_task(component)) for assignment in self.assignments.values())
        return {node: task for node, task in tasks if task is not None}

    def list_cordoned(self) -> set[str]:
        """Return the names of the nodes that any control plane node is assigned to drain."""
        specs = (spec for assignment in self.assignments.values() for spec in assignment.objects)
        return {spec.target.node for spec in specs if isinstance(spec.target, NodeDrain)}

    def run_until(self, is_reached: Callable[[], bool] = lambda: False, max_rounds: int = 300) -> None:
        """Run rounds until a condition holds, or else until nothing changes."""
        for _ in range(max_rounds):
            if is_reached():
                return
            before, state = (self.cluster, dict(self.assignments), self.ticks), self.snapshot()
            self.perform(self.ready())
            if self.cluster.rolling:
                advanced = lifecycle.advance(state, "", self.ticks).rolling
                results = _RESULTS.get(advanced.phase, {}) if advanced else {}
                self.store_rolling(advanced and replace(advanced, upgrade=replace(advanced.upgrade, **results)))
            self.check(self)
            self.settle_all()
            if before == (self.cluster, self.assignments, self.ticks):
                return
        raise AssertionError(f"the operation does not converge: {self.cluster.rolling}")

    def _simulate_agent(self, node_id: str) -> Iterable[Observation]:
        yield from super()._simulate_agent(node_id)
        for action in self.assignments.get(node_id, Assignment()).actions:
            yield Observation(Subject.ACTION, action.kind.value, action.digest, TaskState.COMPLETED)

    def _simulate_object(self, spec: ObjectSpec) -> Iterable[Observation]:
        if isinstance(spec.target, NodeDrain) and spec.target.node in self.undrainable:
            yield Observation(Subject.OBJECT, spec.name, spec.digest, TaskState.PENDING, "cannot evict pod shop/web")
        elif spec.name in self.unhealthy_objects:
            yield Observation(Subject.OBJECT, spec.name, spec.digest, TaskState.UNHEALTHY, "0 of 1 pods are ready")
        elif isinstance(spec.target, WorkloadReadiness):
            yield from self._simulate_workload_check(spec)
        else:
            yield from super()._simulate_object(spec)

    def _simulate_workload_check(self, spec: ObjectSpec) -> Iterable[Observation]:
        is_count = decode_request(spec).expected is None
        problem = "" if is_count else self.unready_workload
        if self.is_api_down:
            problem = "the API server is not responding"
        state = TaskState.PENDING if problem else TaskState.HEALTHY
        yield Observation(Subject.OBJECT, spec.name, spec.digest, state, problem)
        if is_count and not problem:
            yield Observation(Subject.WORKLOADS, spec.name, spec.digest, state, encode_counts(READY_PODS))


def build_rolling_world(workers: int = 2, **overrides: Any) -> RollingWorld:
    """Return a converged cluster of the old version, with the control plane nodes lab-1 to lab-3 and some workers."""
    layout = {"controlPlane": {"nodes": ["lab-1", "lab-2", "lab-3"]}, "workers": {}} | overrides
    nodes = tuple(build_node(number) for number in range(1, 4 + workers))
    world = RollingWorld(nodes, build_cluster(kubernetes=OLD_VERSION, **layout), layout=layout)
    world.run()
    world.done.clear()
    return world
