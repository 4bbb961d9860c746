"""How a cluster is, from its spec, its assignments and what agents last saw."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import TypeAlias

from fairlead.api.v1 import clusters_pb2, nodes_pb2
from fairlead_controller.api.concerns import Look, look
from fairlead_controller.api.messages import SHORT_HASH, concern_message, timestamp
from fairlead_controller.api.parts import Parts
from fairlead_controller.api.resource_names import CLUSTERS, resource_name
from fairlead_controller.model.event import EventFilter
from fairlead_controller.model.node import Claim, Node, NodeRole
from fairlead_controller.model.operation import OperationState
from fairlead_controller.model.snapshot import Cluster, ClusterPhase, Observed, Snapshot
from fairlead_controller.plan.addons.health import addons_seen
from fairlead_controller.plan.remembered import Remembered
from fairlead_controller.plan.seen import question_seen, task_seen
from fairlead_controller.plan.ways_in import ways_in
from fairlead_controller.store.port import Revision
from fairlead_wire.assignment import Assignment, Subject
from fairlead_wire.task import TaskState

Health: TypeAlias = "nodes_pb2.NodeHealth.ValueType"
_SNAPSHOTS = EventFilter(kinds=("snapshot-created",))


@dataclass(frozen=True)
class View:
    """What is shown of one cluster."""

    look: Look
    revision: Revision
    snapshot_at: float = 0.0

    @property
    def snapshot(self) -> Snapshot:
        return self.look.snapshot

    def message(self, brief: bool = False) -> clusters_pb2.Cluster:
        message, joined = self.heading(), [node for _, node in members(self.snapshot)]
        message.nodes.extend(node.name for node in joined)
        message.concerns.extend(concern_message(each, self.snapshot.cluster.name) for each in self.look.concerns)
        if not brief:
            message.spec_yaml = self.revision.spec_yaml
            for node in joined:
                held = self.snapshot.held.get(node.id, Assignment())
                message.components.extend(list_components(node.name, held, self.snapshot.observed_on(node.id)))
        return message

    def heading(self) -> clusters_pb2.Cluster:
        """Without all that grows with its nodes."""
        cluster = self.snapshot.cluster
        return clusters_pb2.Cluster(
            name=resource_name(CLUSTERS, cluster.name),
            revision=cluster.revision,
            state=self._state(self._has_components()),
            kubernetes_version=cluster.spec.spec.kubernetes,
            endpoint=next((way.server for way in ways_in(self.snapshot)), ""),
            create_time=timestamp(self.revision.first_accepted_at),
            update_time=timestamp(self.revision.accepted_at),
            last_snapshot_time=timestamp(self.snapshot_at),
            paused=cluster.paused,
            addons=[
                clusters_pb2.AddonStatus(name=name, state=seen.state.word, message=seen.message)
                for name, seen in addons_seen(self.snapshot).items()
            ],
        )

    def _has_components(self) -> bool:
        claims = self.snapshot.fleet.claims_of(self.snapshot.cluster.name)
        return any(self.snapshot.held.get(claim.node_id, Assignment()).tasks for claim in claims)

    def _state(self, has_components: bool) -> clusters_pb2.ClusterState.ValueType:
        if self.snapshot.cluster.phase is ClusterPhase.DELETING:
            return clusters_pb2.CLUSTER_STATE_DELETING
        newest = self.look.newest
        if newest is not None and newest.state is OperationState.RUNNING:
            return clusters_pb2.CLUSTER_STATE_CHANGING
        well = has_components and not self.look.concerns
        return clusters_pb2.CLUSTER_STATE_READY if well else clusters_pb2.CLUSTER_STATE_DEGRADED


def members(snapshot: Snapshot) -> list[tuple[Claim, Node]]:
    """The cluster's nodes, control planes first, then by name."""
    claims = snapshot.fleet.claims_of(snapshot.cluster.name)
    nodes = {node.id: node for node in snapshot.fleet.nodes}
    pairs = [(claim, nodes[claim.node_id]) for claim in claims]
    return sorted(pairs, key=lambda pair: (pair[0].role is not NodeRole.CONTROL_PLANE, pair[1].name))


async def view_cluster(
    parts: Parts, cluster: Cluster, last_seen: Mapping[str, float] | None = None, before: Look | None = None
) -> View | None:
    """None if it was deleted since."""
    revision, snapshots = await parts.store.read(
        lambda stored: (
            stored.clusters.revision(cluster.name),
            stored.events.page(cluster.name, limit=1, only=_SNAPSHOTS),
        )
    )
    if revision is None:
        return None
    # An earlier cluster may have had this name.
    made = max((event.at for event in snapshots if event.at >= revision.first_accepted_at), default=0.0)
    return View(await look(parts, cluster, last_seen, before), revision, made)


def list_components(node: str, held: Assignment, observed: Observed) -> Iterator[clusters_pb2.ComponentStatus]:
    for task in held.tasks:
        seen = observed.get((Subject.TASK, task.component))
        fresh = seen if seen is not None and seen.hash in ("", task.hash) else None
        yield clusters_pb2.ComponentStatus(
            node=node,
            component=task.component,
            state=(fresh.state if fresh else TaskState.PENDING).word,
            message=fresh.message if fresh else "",
            restarts=seen.restarts if seen else 0,
            image=task.image,
            hash=task.hash[:SHORT_HASH],
            since=timestamp(fresh.observed_ms / 1000 if fresh else 0),
        )


def healths(now: Look) -> dict[str, Health]:
    """How the cluster's nodes are if they are connected, by identifier."""
    snapshot = now.snapshot
    claimed = (claim.node_id for claim in snapshot.fleet.claims_of(snapshot.cluster.name))
    inputs = ((node_id, (snapshot.held.get(node_id), snapshot.observed_on(node_id))) for node_id in claimed)
    named = {name for concern in now.concerns for name in concern.nodes}
    ill = {node.id: nodes_pb2.NODE_HEALTH_UNHEALTHY for node in snapshot.fleet.nodes if node.name in named}
    return _SETTLED.each(snapshot.cluster.name, inputs) | ill


def judge_health(node: nodes_pb2.Node, in_cluster: Health | None) -> Health:
    if node.state != nodes_pb2.NODE_STATE_REACHABLE:
        return nodes_pb2.NODE_HEALTH_UNREACHABLE
    return in_cluster or nodes_pb2.NODE_HEALTH_FREE


def _judge_settled(held: Assignment | None, observed: Observed) -> Health:
    """Not healthy before it was asked whether pods work there; an answer that is bad is a concern."""
    settled = (
        held is not None
        and held.tasks
        and all(task_seen(observed, task).well for task in held.tasks)
        and all(question_seen(observed, question).state is not TaskState.PENDING for question in held.questions)
    )
    return nodes_pb2.NODE_HEALTH_HEALTHY if settled else nodes_pb2.NODE_HEALTH_CHANGING


_SETTLED = Remembered(_judge_settled)
