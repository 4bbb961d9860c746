"""How a cluster is, from its spec, its assignments and what agents last saw. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from fairlead.api.v1 import clusters_pb2
from fairlead_controller.api.concerns import Look
from fairlead_controller.api.messages import SHORT_HASH, concern_message, timestamp
from fairlead_controller.api.resource_names import CLUSTERS, resource_name
from fairlead_controller.model.node import Claim, Node, NodeRole
from fairlead_controller.model.operation import OperationState
from fairlead_controller.model.snapshot import ClusterPhase, Snapshot
from fairlead_controller.plan.addons.health import addons_seen
from fairlead_controller.plan.ways_in import ways_in
from fairlead_controller.store.port import Revision
from fairlead_wire.assignment import Subject
from fairlead_wire.task import TaskSpec, TaskState


@dataclass(frozen=True)
class View:
    """What is shown of one cluster."""

    look: Look
    revision: Revision

    @property
    def snapshot(self) -> Snapshot:
        return self.look.snapshot

    def message(self) -> clusters_pb2.Cluster:
        cluster, joined = self.snapshot.cluster, members(self.snapshot)
        components = [self._component(node, task) for _, node in joined for task in self._tasks(node)]
        return clusters_pb2.Cluster(
            name=resource_name(CLUSTERS, cluster.name),
            spec_yaml=self.revision.spec_yaml,
            revision=cluster.revision,
            state=self._state(bool(components)),
            kubernetes_version=cluster.spec.spec.kubernetes,
            endpoint=next((way.server for way in ways_in(self.snapshot)), ""),
            components=components,
            nodes=[node.name for _, node in joined],
            create_time=timestamp(self.revision.first_accepted_at),
            update_time=timestamp(self.revision.accepted_at),
            concerns=map(concern_message, self.look.concerns),
            paused=cluster.paused,
            addons=[
                clusters_pb2.AddonStatus(name=name, state=seen.state.word, message=seen.message)
                for name, seen in addons_seen(self.snapshot).items()
            ],
        )

    def _tasks(self, node: Node) -> Iterable[TaskSpec]:
        held = self.snapshot.held.get(node.id)
        return held.tasks if held else ()

    def _component(self, node: Node, task: TaskSpec) -> clusters_pb2.ComponentStatus:
        seen = self.snapshot.seen(node.id, Subject.TASK, task.component)
        fresh = seen is not None and seen.hash in ("", task.hash)
        return clusters_pb2.ComponentStatus(
            node=node.name,
            component=task.component,
            state=seen.state.word if seen and fresh else TaskState.PENDING.word,
            message=seen.message if seen and fresh else "",
            restarts=seen.restarts if seen else 0,
            image=task.image,
            hash=task.hash[:SHORT_HASH],
        )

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
    pairs = [(claim, snapshot.fleet.node(claim.node_id)) for claim in claims]
    return sorted(pairs, key=lambda pair: (pair[0].role is not NodeRole.CONTROL_PLANE, pair[1].name))
