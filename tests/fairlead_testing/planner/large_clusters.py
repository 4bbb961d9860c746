"""Planning and preflight workloads of any cluster size, for tests of call counts and for benchmarks.

Each scenario prepares a state, and returns the work that the controller does for it.
"""

from __future__ import annotations

import asyncio
import cProfile
import gc
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import MISSING, dataclass, field, fields, replace
from functools import partial
from ipaddress import IPv4Address
from types import SimpleNamespace
from typing import Any

from fairlead.agent.v1 import inspection_pb2
from fairlead_controller.api.actions.image_checks import check_planned_images
from fairlead_controller.api.actions.preflight import PreflightTarget, run_preflight
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.views.assessment import ClusterAssessment
from fairlead_controller.api.views.cluster_status import ClusterView, compute_node_healths
from fairlead_controller.api.views.move_details import describe_move
from fairlead_controller.model.backups.snapshot import BackupStatus
from fairlead_controller.model.cluster_state import Cluster, ClusterPhase, ClusterState
from fairlead_controller.model.fleet_image import ImageInventory
from fairlead_controller.model.node import Node, NodeRole
from fairlead_controller.model.preflight import InspectionResult
from fairlead_controller.model.revision import Revision
from fairlead_controller.model.rolling_operation import WaveNode, WaveStage
from fairlead_controller.plan import rolling_tables
from fairlead_controller.plan.desired.assignments import build_desired_assignments
from fairlead_controller.plan.memo import clear_memos
from fairlead_controller.plan.operations import lifecycle
from fairlead_controller.plan.operations.upgrade import start_upgrade
from fairlead_controller.plan.placement.etcd_members import plan_membership
from fairlead_controller.plan.rollout import moves, schedule
from fairlead_controller.plan.rollout.waves import count_waves
from fairlead_controller.plan.status.blockers import ExplainScope, find_blocking_concerns
from fairlead_controller.plan.status.causes import EventHistory
from fairlead_controller.plan.status.explain import build_explanations
from fairlead_controller.plan.status.facts import ClusterFacts
from fairlead_controller.plan.validation.preflight.indexes import PeerIndex
from fairlead_controller.reconcile.round import plan_round
from fairlead_testing.controller.memory_store import MemoryStore
from fairlead_testing.planner.concerns import list_concerns
from fairlead_testing.planner.preflight import HEALTHY_INSPECTION
from fairlead_testing.planner.world import World, build_cluster, build_fleet, build_node
from fairlead_wire.protocol.assignment import Observation, Subject
from fairlead_wire.protocol.codec import to_message
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.inspection import InspectHost, Route, Stopped
from fairlead_wire.protocol.task import TaskState

CONTROL_PLANES = 3
BASE_SPEC: Mapping[str, Any] = {
    "workers": {"match": {}},
    "controlPlane": {"count": CONTROL_PLANES},
    "network": {"pods": "10.32.0.0/11", "nodePrefix": 24, "services": "10.96.0.0/12"},
}
_NEW_KUBELET = {"kubelet": {"config": {"maxPods": 50}}}
_POOLS = {
    f"rack-{rack}": {"match": {"rack": str(rack)}, "labels": {"row": str(rack)}, "components": _NEW_KUBELET}
    for rack in range(4)
}
_UNTRUSTED_NETWORK = {**BASE_SPEC["network"], "trustedNetworks": []}
_ADDONS = {"loadBalancer": {"addresses": ["10.2.0.0/28"]}, "ingress": {}}

Work = Callable[[], object]


def build_nodes(count: int) -> tuple[Node, ...]:
    """Build nodes with current agents, in five racks."""
    return tuple(
        build_node(
            name=f"node-{number:04}",
            labels={"rack": str(number % 5)},
            address=str(IPv4Address("10.1.0.1") + number),
            machine_id=f"machine-{number}",
            asks_questions=True,
            capabilities=tuple(Capability),
        )
        for number in range(count)
    )


def build_large_cluster(revision: int = 1, **overrides: Any) -> Cluster:
    """Build a cluster with the default add-ons that selects every node."""
    return replace(build_cluster(revision, **{**BASE_SPEC, **overrides}), born_with_addons=True)


def build_running_world(count: int, **overrides: Any) -> World:
    """Return a converged cluster of `count` nodes whose agents have written all files."""
    clear_memos()
    world = World(build_nodes(count), build_large_cluster(**overrides))
    world.run()
    for node_id, assignment in world.assignments.items():
        for path, digest in (
            *((file.path, file.digest) for file in assignment.files),
            *((spec.path, spec.digest) for spec in assignment.certificates),
        ):
            world.record_observation(node_id, Observation(Subject.FILE, path, digest, TaskState.HEALTHY))
    return world


def count_calls(work: Work) -> Counter[str]:
    """Return how often `work` calls each Python and built-in function on this thread."""
    gc.collect()  # garbage would keep interned entries available
    with cProfile.Profile() as profile:
        work()
    return Counter({str(entry.code): entry.callcount for entry in profile.getstats()})


def plan_and_reconcile(state: ClusterState) -> object:
    """Do the pure work of `fairlead plan`, of a reconcile round, and of starting every move that is ready."""
    planned = schedule.add_wait_reasons(state, moves.plan_moves(state))
    desired, rolling = build_desired_assignments(state, plan_membership(state)), state.cluster.rolling
    return (
        [describe_move(move, state, desired) for move in planned],
        list(check_planned_images(state, ImageInventory({}))),
        count_waves(state, planned),
        schedule.apply_moves(state, (move for move in planned if not move.waits_for)),
        plan_round(state).progress,
        rolling and lifecycle.advance(state, "", 1.0).rolling,
    )


def _prepare_new_cluster(count: int, **overrides: Any) -> Work:
    clear_memos()
    return partial(plan_and_reconcile, World(build_nodes(count), build_large_cluster(**overrides)).snapshot())


def _prepare_joining_batch(count: int, **overrides: Any) -> Work:
    world = build_running_world(count // 2, **overrides)
    world.nodes = build_nodes(count)
    return partial(plan_and_reconcile, world.snapshot())


def _prepare_changed_spec(count: int) -> Work:
    """Change every kubelet while half of them are unhealthy."""
    world = build_running_world(count)
    world.unready = {node.id for node in world.nodes[count // 2 :]}
    world.settle_all()
    world.cluster = build_large_cluster(2, components=_NEW_KUBELET)
    return partial(plan_and_reconcile, world.snapshot())


def _prepare_upgrade(count: int) -> Work:
    """Drain a tenth of the nodes in the last phase of a minor upgrade."""
    world = build_running_world(count, kubernetes="v1.36.8")
    upgraded = build_large_cluster(2)
    wave = tuple(WaveNode(node.id, WaveStage.DRAIN, True, 0.0, 0.0) for node in world.nodes[-count // 10 :])
    rolling = replace(start_upgrade(world.cluster, upgraded, 0.0), phase=rolling_tables.NODES.name, wave=wave)
    world.cluster = replace(upgraded, rolling=rolling)
    return partial(plan_and_reconcile, world.snapshot())


def _prepare_leaving_batch(count: int) -> Work:
    world = build_running_world(count)
    world.cluster = build_large_cluster(2, workers={"match": {"rack": "0"}})
    return partial(plan_and_reconcile, world.snapshot())


def _prepare_deletion(count: int) -> Work:
    world = build_running_world(count)
    world.cluster = replace(world.cluster, phase=ClusterPhase.DELETING)
    return partial(plan_and_reconcile, world.snapshot())


def _prepare_status(count: int) -> Work:
    """Show and explain a change that waits for half of the nodes, while a quarter fails a connectivity check."""
    world = build_running_world(count)
    world.silent = {node.name: {"dns"} for node in world.nodes[count // 4 : count // 2]}
    world.settle_all()
    world.away = {node.name for node in world.nodes[count // 2 :]}
    world.cluster = build_large_cluster(2, components=_NEW_KUBELET)
    state = world.snapshot()

    def show_status() -> object:
        assessment = ClusterAssessment(state, None, list_concerns(state, None), BackupStatus())
        blockers = find_blocking_concerns(state, None, assessment.concerns, (), ExplainScope())
        return (
            ClusterView(
                assessment, Revision("lab", 2, "", 0.0, 0.0), (), None, ClusterFacts(state, now=0)
            ).build_message(),
            compute_node_healths(assessment),
            build_explanations(state, blockers, ExplainScope(), EventHistory()),
        )

    return show_status


@dataclass
class FaultyServers:
    """Reports cloned servers behind a firewall and a proxy, which triggers every check that reads other nodes."""

    nodes: Mapping[str, Node]
    requests: list[InspectHost] = field(default_factory=list)

    @property
    def sent_bytes(self) -> int:
        """The size of all inspection requests so far."""
        return sum(to_message(request, inspection_pb2.InspectHost).ByteSize() for request in self.requests)

    async def inspect(self, node_id: str, timeout: float, request: InspectHost) -> InspectionResult:
        self.requests.append(request)
        facts = self.nodes[node_id].facts
        inspection = replace(
            HEALTHY_INSPECTION,
            facts=facts,
            routes=(Route(f"{facts.address}/32", "eth0"),),
            stopped=(Stopped(request.packets[-1], "ufw", "INPUT"),),
            engine=replace(HEALTHY_INSPECTION.engine, https_proxy="http://proxy:3128", no_proxy=facts.address),
        )
        return InspectionResult(inspection)


def prepare_preflight(count: int) -> Callable[[], FaultyServers]:
    """Return a function that runs the preflight checks on `count` joining servers."""
    nodes = [replace(node, facts=replace(node.facts, machine_id="cloned")) for node in build_nodes(count)]
    members = [(node, NodeRole.WORKER if index else NodeRole.CONTROL_PLANE) for index, node in enumerate(nodes)]
    fleet, cluster = build_fleet(nodes), build_large_cluster(network={"pods": "10.0.0.0/11"})
    required = {item.name: None for item in fields(ApiDependencies) if item.default is item.default_factory is MISSING}

    def check_servers() -> FaultyServers:
        servers, peers = FaultyServers(fleet.nodes_by_id), PeerIndex.from_members(members)
        sessions = SimpleNamespace(get_connected_ids=lambda: fleet.reachable)
        deps = ApiDependencies(**required | {"store": MemoryStore(), "inspections": servers, "sessions": sessions})
        targets = [PreflightTarget(node, role, cluster, peers=peers) for node, role in members]
        results = asyncio.run(run_preflight(deps, targets, fleet))
        expected = {"machine-id", "firewall", "proxy", "address-ranges"}
        assert all(expected <= {finding.check for finding in result.findings} for result in results)
        return servers

    return check_servers


SCENARIOS: Mapping[str, Callable[[int], Work]] = {
    "preflight checks": prepare_preflight,
    "a new cluster": _prepare_new_cluster,
    "node pools": partial(_prepare_new_cluster, pools=_POOLS),
    "the CIS profile": partial(_prepare_new_cluster, security={"profile": "cis"}),
    "add-ons": partial(_prepare_new_cluster, addons=_ADDONS),
    "joining nodes": _prepare_joining_batch,
    "joining nodes that the firewall must list": partial(_prepare_joining_batch, network=_UNTRUSTED_NETWORK),
    "leaving nodes": _prepare_leaving_batch,
    "a changed spec": _prepare_changed_spec,
    "an upgrade": _prepare_upgrade,
    "a deletion": _prepare_deletion,
    "status views": _prepare_status,
}
