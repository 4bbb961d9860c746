"""A simulated fleet whose etcd members have data, with a user who keeps writing and the invariants of a restore."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from fairlead_agent.components.restore.directories import BEFORE
from fairlead_controller.model.phased_operation import DISCARDING, PhasedOperation
from fairlead_controller.plan.catalog import APISERVER, ETCD
from fairlead_testing.controller.snapshot_storage import MemorySnapshotStorages
from fairlead_testing.simulation.fleet import SimulatedFleet
from fairlead_testing.simulation.restore.etcd_model import Database, EtcdCluster, EtcdModel
from fairlead_testing.simulation.restore.node import EtcdNode
from fairlead_testing.simulation.server import SimulatedServer
from fairlead_testing.simulation.user import CLUSTER

WRITE_INTERVAL_SECONDS = 0.5


@dataclass
class RestoreFleet(SimulatedFleet):
    """A fleet that keeps each server's etcd data below `directory`.

    `serving` is the etcd cluster that accepted the latest write. `phases` lists the phases that the controller has
    stored. Tests use `on_phase` and `on_rename` to inject faults.

    Lost nodes are exempt from the invariants, because Docker starts their containers before their agents can object.
    """

    directory: Path = field(kw_only=True)
    model: EtcdModel = field(default_factory=EtcdModel)
    storages: MemorySnapshotStorages = field(default_factory=MemorySnapshotStorages)
    nodes: list[EtcdNode] = field(default_factory=list)
    serving: EtcdCluster | None = None
    phased: PhasedOperation | None = None
    phases: list[str] = field(default_factory=list)
    on_phase: Callable[[str], None] = lambda phase: None
    on_rename: Callable[[EtcdNode, Path], None] = lambda node, target: None
    _highest_revision: int = 0
    _previous_data: list[Path] = field(default_factory=list)
    _apiserver_clusters: dict[tuple[str, str, int], set[EtcdCluster]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        super().__post_init__()
        self.controller.storages = self.storages
        notify_controller = self.database.on_commit

        def on_commit(number: int) -> None:
            notify_controller(number)
            self._track_phase()

        self.database.on_commit = on_commit

    async def write_forever(self) -> None:
        """Write to the cluster whenever an API server accepts writes."""
        while True:
            await asyncio.sleep(WRITE_INTERVAL_SECONDS)
            self._check_previous_data()
            clusters = {cluster for node in self.nodes for cluster in self._check_apiserver(node)}
            if len(clusters) > 1:
                self.record_violation("two etcd clusters serve API servers at the same time")
            elif clusters:
                self._write(clusters.pop())

    def is_lost(self, node: EtcdNode) -> bool:
        """Return whether the controller has left the node out, or is about to, and has not cleaned it up yet."""
        node_id, phased = node.server.identity.node_id, self.phased
        stored = self.database.now(lambda repositories: repositories.nodes.get(node_id))
        is_planned = phased is not None and phased.is_running and node_id in phased.restore.lost_ids
        return stored is None or stored.lost or is_planned

    def _create_server(self, number: int) -> SimulatedServer:
        server = super()._create_server(number)
        root = self.directory / f"server-{len(self.nodes) + 1}"
        self.nodes.append(EtcdNode(server, root, self.model, self.nodes, self._check_etcd_start, self._check_rename))
        return server

    def _write(self, cluster: EtcdCluster) -> None:
        if cluster is not self.serving and cluster.content.revision < self._highest_revision:
            self.record_violation(f"the revision fell from {self._highest_revision} to {cluster.content.revision}")
        self.serving = cluster
        self.model.commit_write(cluster, self.objects.manifests)
        self._highest_revision = cluster.content.revision
        for node in self.nodes:
            node.catch_up()

    def _track_phase(self) -> None:
        cluster = self.database.now(lambda repositories: repositories.clusters.get(CLUSTER))
        previous, self.phased = self.phased, cluster.phased if cluster else None
        phased = self.phased
        if phased is None or (
            previous and (previous.operation_id, previous.phase) == (phased.operation_id, phased.phase)
        ):
            return
        self.trace.add_line("database", f"phase {phased.phase} of {phased.operation_id} starts")
        self.phases.append(phased.phase)
        if phased.phase == DISCARDING:
            self._previous_data.clear()
        self.on_phase(phased.phase)

    # Invariants

    def _check_etcd_start(self, node: EtcdNode, database: Database | None) -> None:
        """Check that etcd starts with data, unless it is a learner, and that restored members have the same data."""
        cluster = node.cluster
        assert cluster is not None
        if database is None:
            if self.phases and not cluster.membership.members[node.peer].learner:
                self.record_violation(f"{node.name}: etcd started as a voter on an empty directory")
        elif cluster.content.writes[: len(database.content.writes)] != database.content.writes or (
            database.content.revision > cluster.content.revision
        ):
            self.record_violation(f"{node.name}: etcd started with other data than its cluster has")
        is_first_start = not any(other.cluster is cluster for other in self.nodes if other is not node)
        if database is not None and is_first_start and cluster.content is cluster.initial:
            self.objects.manifests.clear()
            self.objects.manifests.update(self.model.objects[cluster.content.objects])

    def _check_apiserver(self, node: EtcdNode) -> set[EtcdCluster]:
        """Check that one etcd cluster has served the node's API server since it started, and return those that do."""
        clusters = node.find_serving_clusters()
        if not clusters or self.is_lost(node):
            return set()
        container = next(item for item in node.server.engine.all() if item.component == APISERVER)
        if "--bind-address=127.0.0.1" in container.spec.args:
            return set()
        seen = self._apiserver_clusters.setdefault((node.name, container.id, container.started_ms), set())
        seen |= clusters
        if len(seen) > 1:
            self.record_violation(f"{node.name}: one API server process has read the data of {len(seen)} etcd clusters")
        return clusters

    def _check_rename(self, node: EtcdNode, source: Path, target: Path) -> None:
        """Check that nothing uses the data while it is replaced."""
        self.trace.add_line(node.name, f"renames {source.name} to {target.name}")
        if "data" in (source.name, target.name) and node.runs(ETCD):
            self.record_violation(f"{node.name}: {source.name} was renamed while etcd was running")
        if target.name.startswith(f"data.{BEFORE}-"):
            self._previous_data.append(target)
        if target.name == "data" and not self.is_lost(node):
            for other in self.nodes:
                if other.runs(APISERVER) and not self.is_lost(other):
                    self.record_violation(f"{other.name}: the API server was running while {node.name} switched")
        self.on_rename(node, target)
        node.server.process.check()

    def _check_previous_data(self) -> None:
        for path in self._previous_data:
            if not (path / "member/snap/db").exists():
                self.record_violation(f"{path.relative_to(self.directory)} was deleted before the confirmation")
