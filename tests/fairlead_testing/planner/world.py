"""Builders for planner inputs, and a synchronous model of a fleet that executes plans."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from functools import cache
from typing import Any

from fairlead_controller.model.cluster_spec import ClusterSpec
from fairlead_controller.model.cluster_state import Cluster, ClusterPhase, ClusterPki, ClusterState, NodeImages
from fairlead_controller.model.move import Move
from fairlead_controller.model.node import Claim, Fleet, Node
from fairlead_controller.model.security.keys import KeyName, KeyRing, KeyVersion
from fairlead_controller.plan.catalog import ETCD, KUBELET
from fairlead_controller.plan.placement.etcd_bootstrap import format_peer_url
from fairlead_controller.plan.rollout import moves, schedule
from fairlead_controller.plan.status.progress import Progress, compute_progress
from fairlead_controller.spec.parse import parse_spec
from fairlead_testing.planner.fake_etcd import FakeEtcd
from fairlead_wire.protocol.assignment import Assignment, ObjectSpec, Observation, Subject
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.object_targets import EtcdMembership
from fairlead_wire.protocol.task import TaskSpec, TaskState

ZONE = """\
$ORIGIN example.internal.
@   3600 IN SOA ns admin 1 7200 3600 1209600 60
@   3600 IN NS  ns
ns  3600 IN A   172.30.0.11
www 3600 IN A   10.9.8.7
"""
ONE_SERVER = """\
apiVersion: fairlead/v1
kind: Cluster
metadata: {name: lab}
spec:
  kubernetes: v1.37.2
  controlPlane: {count: 1}
  dns: {zones: {example.internal: zones/example.internal.zone}}
"""
FILES = {"zones/example.internal.zone": ZONE}
CLUSTER_PKI = ClusterPki.from_rings(
    {
        name: KeyRing(KeyVersion("", f"(certificate of the {name} authority)\n".encode(), key))
        for name, key in (
            (KeyName.CLUSTER, b"(cluster authority's key)\n"),
            (KeyName.FRONT_PROXY, b""),
            (KeyName.ETCD, b""),
        )
    }
    | {KeyName.SERVICE_ACCOUNT: KeyRing(KeyVersion("", b"(its public key)\n", b"(service-account key)\n"))}
)

Key = tuple[Subject, str]


def build_node(
    number: int = 1, name: str = "", labels: Mapping[str, str] | None = None, cluster: str = "lab", **facts: Any
) -> Node:
    """Build a node like a lab server. Number 1 is `lab-1` at 172.30.0.11, enrolled for the cluster `lab`."""
    name = name or f"lab-{number}"
    default_facts = Facts(
        name,
        docker_version="26.1.5",
        docker_api="1.45",
        cgroup_version=1,
        conntrack_writable=False,
        address=f"172.30.0.{10 + number}",
        drains_nodes=True,
        gives_capabilities=True,
        keeps_members=True,
        keeps_addons=True,
    )
    pairs = tuple(sorted((labels or {}).items()))
    return Node(f"id-{name}", name, replace(default_facts, **facts), pairs, cluster)


def build_fleet(nodes: Iterable[Node], claims: Iterable[Claim] = (), away: Iterable[str] = ()) -> Fleet:
    """Build a fleet in which every node is connected, except those named in `away`."""
    nodes, absent = tuple(nodes), set(away)
    return Fleet(
        nodes, tuple(claims), frozenset(fleet_node.id for fleet_node in nodes if fleet_node.name not in absent)
    )


@cache
def _parse_cached(text: str) -> ClusterSpec:
    return parse_spec(text, FILES, "cluster.yaml")


def build_spec(text: str = ONE_SERVER, **overrides: Any) -> ClusterSpec:
    """Parse a spec and override fields of its `spec` section, using their YAML names."""
    parsed = _parse_cached(text)
    if not overrides:
        return parsed.model_copy(deep=True)
    content = parsed.model_dump(by_alias=True)
    content["spec"].update(overrides)
    return ClusterSpec.model_validate(content)


def build_cluster(revision: int = 1, **overrides: Any) -> Cluster:
    """Build the cluster `lab` with the given spec overrides."""
    return Cluster("lab", revision, build_spec(**overrides), FILES)


@dataclass
class World:
    """A synchronous model of the controller's database and the agents, for planner tests.

    - `broken`: hashes of tasks that never become healthy.
    - `silent`: the names of failing connectivity checks, by node.
    - `data`: nodes that have etcd data.
    - `unready`: nodes whose kubelet never becomes healthy.
    """

    nodes: tuple[Node, ...]
    cluster: Cluster
    claims: tuple[Claim, ...] = ()
    assignments: dict[str, Assignment] = field(default_factory=dict)
    observed: dict[str, dict[Key, Observation]] = field(default_factory=dict)
    away: set[str] = field(default_factory=set)
    broken: set[str] = field(default_factory=set)
    silent: dict[str, set[str]] = field(default_factory=dict)
    etcd: FakeEtcd = field(default_factory=FakeEtcd)
    data: set[str] = field(default_factory=set)
    unready: set[str] = field(default_factory=set)
    images: Mapping[str, NodeImages] | None = None
    done: list[Move] = field(default_factory=list)
    ticks: int = 0

    def snapshot(self) -> ClusterState:
        return ClusterState(
            self.cluster,
            build_fleet(self.nodes, self.claims, self.away),
            CLUSTER_PKI,
            dict(self.assignments),
            {node_id: dict(observations) for node_id, observations in self.observed.items()},
            images=self.images,
        )

    def plan(self) -> tuple[Move, ...]:
        cluster_state = self.snapshot()
        return schedule.add_wait_reasons(cluster_state, moves.plan_moves(cluster_state))

    def ready(self) -> tuple[Move, ...]:
        return tuple(move for move in self.plan() if not move.waits_for)

    def progress(self) -> Progress:
        return compute_progress(self.snapshot(), self.plan())

    def perform(self, moves: Iterable[Move]) -> None:
        """Apply the moves, as one controller transaction does."""
        moves = tuple(moves)
        changes = schedule.apply_moves(self.snapshot(), moves)
        released = {claim.node_id for claim in changes.claims_removed}
        claims = {claim.node_id: claim for claim in (*self.claims, *changes.claims_added)}
        self.claims = tuple(claim for node_id, claim in claims.items() if node_id not in released)
        self.assignments |= changes.assignments
        for node_id in released:
            self.observed.pop(node_id, None)
        self.done += moves

    def list_pending_work(self) -> list[tuple[str, Key]]:
        """Return the node ID and subject of all work that agents have not finished."""
        todo = []
        for fleet_node in self.nodes:
            if fleet_node.name not in self.away:
                observations = self.observed.get(fleet_node.id, {})
                todo += [
                    (fleet_node.id, expected.identity)
                    for expected in self._simulate_agent(fleet_node.id)
                    if not _is_already_observed(observations, expected)
                ]
        return todo

    def settle(self, node_id: str, key: Key) -> None:
        """Let a node's agent finish one piece of work."""
        self.ticks += 1
        outcome = next(expected for expected in self._simulate_agent(node_id) if expected.identity == key)
        self.record_observation(node_id, replace(outcome, observed_ms=self.ticks))

    def settle_all(self) -> None:
        """Let all connected agents finish their work."""
        for fleet_node in self.nodes:
            observations = self.observed.get(fleet_node.id, {})
            for expected in [] if fleet_node.name in self.away else [*self._simulate_agent(fleet_node.id)]:
                if not _is_already_observed(observations, expected):
                    self.ticks += 1
                    self.record_observation(fleet_node.id, replace(expected, observed_ms=self.ticks))

    def record_observation(self, node_id: str, observation: Observation) -> None:
        self.observed.setdefault(node_id, {})[observation.identity] = observation

    def run(self, max_rounds: int = 200) -> None:
        """Plan and apply moves until nothing changes. Fails after `max_rounds` rounds."""
        for _ in range(max_rounds):
            ready = self.ready()
            self.perform(ready)
            if not ready and not self.list_pending_work():
                return
            self.settle_all()
        raise AssertionError(f"the plan does not converge: {self.plan()}")

    def apply(self, **overrides: Any) -> None:
        """Store the next revision of the spec."""
        self.cluster = build_cluster(self.cluster.revision + 1, **overrides)

    def delete(self, destroy_data: bool = False) -> None:
        self.cluster = replace(self.cluster, phase=ClusterPhase.DELETING, destroy_data=destroy_data)

    def actions(self) -> list[str]:
        """Describe the moves applied so far, such as "place etcd on lab-1"."""
        return [describe_move(move) for move in self.done]

    def _simulate_agent(self, node_id: str) -> Iterable[Observation]:
        """Yield the observations that a node's agent reports once it has processed its assignment."""
        assignment = self.assignments.get(node_id, Assignment())
        for task in assignment.tasks:
            state, message = self._simulate_task(node_id, task)
            yield Observation(Subject.TASK, task.component, task.hash, state, message)
        for spec in assignment.objects:
            yield from self._simulate_object(spec)
        for removal in assignment.removals:
            if removal.name == ETCD and removal.destroy_data:
                self.data.discard(node_id)
            yield Observation(Subject.REMOVAL, removal.name, removal.hash, TaskState.REMOVED)
        for check in assignment.questions:
            state = TaskState.UNHEALTHY if check.name in self.silent.get(assignment.node, ()) else TaskState.HEALTHY
            yield Observation(Subject.QUESTION, check.name, check.digest, state)

    def _simulate_task(self, node_id: str, task: TaskSpec) -> tuple[TaskState, str]:
        if task.hash in self.broken:
            return TaskState.FAILED, "exited with code 1"
        if task.component == KUBELET and node_id in self.unready:
            return TaskState.UNHEALTHY, "not Ready"
        if task.component != ETCD:
            return TaskState.HEALTHY, ""
        if error := self.etcd.start(task, node_id in self.data):
            return TaskState.UNHEALTHY, f"exited with code 1: {error}"
        self.data.add(node_id)
        [peer] = (format_peer_url(fleet_node.address) for fleet_node in self.nodes if fleet_node.id == node_id)
        member = self.etcd.members[peer]
        return (TaskState.HEALTHY, "") if member.is_voter else (TaskState.STARTING, "a learner is not ready")

    def _simulate_object(self, spec: ObjectSpec) -> Iterable[Observation]:
        if spec.name != EtcdMembership.name:
            yield Observation(Subject.OBJECT, spec.name, spec.digest, TaskState.HEALTHY)
            return
        result = self.etcd.apply(
            spec, {format_peer_url(fleet_node.address) for fleet_node in self.nodes if self._runs_etcd(fleet_node)}
        )
        state = TaskState.HEALTHY if result.applied else TaskState.PENDING
        yield Observation(Subject.OBJECT, spec.name, spec.digest, state, result.message)
        if result.payload:
            yield Observation(Subject.MEMBERS, ETCD, spec.digest, TaskState.HEALTHY, result.payload)

    def find_removed_members(self) -> set[str]:
        """Return the nodes that still have the data of a member that was removed from etcd."""
        with_data = (fleet_node for fleet_node in self.nodes if fleet_node.id in self.data)
        return {
            fleet_node.id for fleet_node in with_data if format_peer_url(fleet_node.address) not in self.etcd.members
        }

    def _runs_etcd(self, node: Node) -> bool:
        is_running = node.id in self.data and node.name not in self.away
        return is_running and self.assignments.get(node.id, Assignment()).find_task(ETCD) is not None


def build_converged_world(**overrides: Any) -> World:
    """Return a world with a fully converged single-node cluster."""
    world = World((build_node(),), build_cluster(**overrides))
    world.run()
    return world


def describe_move(move: Move) -> str:
    """Describe a move, such as "place etcd on lab-1"."""
    return f"{move.action} {move.component} on {move.node}".replace("  ", " ")


def _is_already_observed(observations: Mapping[Key, Observation], expected: Observation) -> bool:
    current = observations.get(expected.identity)
    same = current is not None and (current.hash, current.state) == (expected.hash, expected.state)
    return (
        same
        and current is not None
        and (expected.subject is not Subject.MEMBERS or current.message == expected.message)
    )
