"""A simulated server with a real directory for /var/lib/etcd, and the etcd member that runs on that data."""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from fairlead_agent.components.restore.former_member import FormerMemberMonitor, PeerInfo
from fairlead_agent.components.snapshot_download import SnapshotSource
from fairlead_agent.config import ETCD_DATA_DIRECTORY, ETCD_DATABASE, ETCD_DIRECTORY
from fairlead_agent.loop import AgentLoop
from fairlead_agent.runtime.port import Runtime
from fairlead_controller.plan import ports
from fairlead_controller.plan.catalog import API_PROXY, APISERVER, ETCD
from fairlead_controller.plan.desired.components.api_proxy import CONFIG_PATH
from fairlead_testing.agent.fake_etcdutl import build_snapshot_file
from fairlead_testing.agent.fake_host import FakeFile, FakeHost
from fairlead_testing.agent.fake_runtime import FakeContainer
from fairlead_testing.simulation.restore import agent_parts
from fairlead_testing.simulation.restore.etcd_model import ClusterId, Content, Database, EtcdCluster, EtcdModel
from fairlead_testing.simulation.server import RestoreParts, SimulatedServer
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.task import Footprint

_CAPABILITIES = (Capability.ETCD_RESTORE.value, Capability.SNAPSHOT_DELETION.value, Capability.RECONCILIATION.value)


@dataclass
class EtcdHost(FakeHost):
    """A host that also deletes the real etcd data directory when a removal destroys data."""

    root: Path = Path()

    async def clean_footprint(self, footprint: Footprint, destroy_data: bool, runtime: Runtime) -> tuple[str, ...]:
        if destroy_data and ETCD_DATA_DIRECTORY in footprint.data_directories:
            shutil.rmtree(f"{self.root}{ETCD_DATA_DIRECTORY}", ignore_errors=True)
        return await super().clean_footprint(footprint, destroy_data, runtime)


@dataclass(eq=False)
class EtcdNode:
    """Connects a server to the etcd model. `root` is the server's `/`, and `peers` has all nodes of the fleet.

    `cluster` is the etcd cluster of the member that started last. `on_start` receives the database that a member has
    started with, or None for an empty directory.
    """

    server: SimulatedServer
    root: Path
    model: EtcdModel
    peers: Sequence[EtcdNode] = field(repr=False)
    on_start: Callable[[EtcdNode, Database | None], None]
    on_rename: Callable[[EtcdNode, Path, Path], None]
    cluster: EtcdCluster | None = None
    disk: agent_parts.EtcdDisk = field(default_factory=agent_parts.EtcdDisk)

    def __post_init__(self) -> None:
        server = self.server
        server.facts = replace(server.facts, capabilities=_CAPABILITIES)
        server.host = EtcdHost(server.facts, root=self.root)
        server.build_restore_parts = self._build_restore_parts
        server.some_apiserver = lambda: any(node.find_serving_clusters() for node in self.peers)
        server.engine.get_startup_error = self._start_etcd
        server.engine.inside = self._run_tool
        server.etcd.running = lambda: {node.peer for node in self._list_running_members(self.cluster)}

    @property
    def name(self) -> str:
        return self.server.name

    @property
    def peer(self) -> str:
        return self.server.etcd.peer

    @property
    def is_powered(self) -> bool:
        return not self.server.engine.away

    def resolve(self, path: str) -> Path:
        """Return the real path of a host path."""
        return Path(f"{self.root}{path}")

    def runs(self, component: str) -> bool:
        return self.is_powered and self.server.engine.runs(component)

    def read_database(self) -> Database | None:
        return Database.read(self.resolve(ETCD_DATABASE))

    def list_directories(self, stage: str) -> list[Path]:
        """Return the data directories in a stage of a restore, such as "before"."""
        return sorted(self.resolve(ETCD_DIRECTORY).glob(f"data.{stage}-*"))

    def has_quorum(self) -> bool:
        """Return whether the member runs and has a leader."""
        cluster = self.cluster
        return cluster is not None and self.runs(ETCD) and cluster.has_quorum(self.server.etcd.running())

    def find_serving_clusters(self) -> set[EtcdCluster]:
        """Return the etcd clusters that serve this node's API server, through the backends of the local proxy."""
        if not self.runs(APISERVER) or not self.runs(API_PROXY):
            return set()
        config = self.server.host.files.get(CONFIG_PATH, FakeFile(b"")).content.decode()
        addresses = {node: ports.LOCALHOST if node is self else node.server.facts.address for node in self.peers}
        backends = (node for node, address in addresses.items() if f" {address}:{ports.ETCD_CLIENT}" in config)
        return {node.cluster for node in backends if node.cluster is not None and node.has_quorum()}

    def catch_up(self) -> None:
        """Store everything that the member's cluster has committed, if the member has a leader."""
        if self.cluster is not None and self.has_quorum() and self.peer in self.cluster.membership.members:
            Database(self.cluster.id, self.cluster.content).write(self.resolve(ETCD_DATABASE))

    def _list_running_members(self, cluster: EtcdCluster | None) -> list[EtcdNode]:
        return [node for node in self.peers if cluster is not None and node.cluster is cluster and node.runs(ETCD)]

    def _start_etcd(self, container: FakeContainer) -> str:
        """Start the member on its data directory. Return etcd's startup error, or "" if it runs."""
        assert container.spec is not None
        flags = dict(argument.lstrip("-").split("=", 1) for argument in container.spec.args if "=" in argument)
        database = self.read_database()
        cluster = self.model.find_or_create(database) if database else self._find_cluster_to_join(flags)
        if cluster is None:
            return "cannot fetch cluster info from peer urls"
        if error := cluster.membership.start(container.spec, database is not None):
            return error
        self.cluster, self.server.etcd.etcd = cluster, cluster.membership
        if database is None:
            Database(cluster.id, Content()).write(self.resolve(ETCD_DATABASE))
        self.on_start(self, database)
        return ""

    def _find_cluster_to_join(self, flags: dict[str, str]) -> EtcdCluster | None:
        """Return the cluster of a member without data: a new one, or that of a running peer."""
        cluster_id = ClusterId.from_flags(flags)
        if flags["initial-cluster-state"] == "new":
            return self.model.find_or_create(Database(cluster_id, Content()))
        others = (node for node in self.peers if node is not self and node.peer in cluster_id.peers.values())
        return next((node.cluster for node in others if node.runs(ETCD)), None)

    def _run_tool(self, component: str, argv: tuple[str, ...]) -> tuple[int, str]:
        """Run `etcdctl snapshot save` or `etcdutl snapshot status` in the etcd container."""
        if component != ETCD or "snapshot" not in argv:
            return 0, ""
        command, path = argv[argv.index("snapshot") + 1 :][:2]
        database = self.read_database() if command == "save" else Database.read(self.resolve(path))
        assert database is not None
        if command == "save":
            self.resolve(path).write_bytes(build_snapshot_file(database.to_json()))
        content = database.content
        return 0, json.dumps({"hash": 1, "revision": content.revision, "totalKey": len(content.writes)})

    def _build_restore_parts(self, runtime: Runtime, source: SnapshotSource) -> RestoreParts:
        server = self.server
        paths = agent_parts.ProcessPaths(self.root, server)
        snapshots = agent_parts.SimulatedSnapshots(runtime, paths, server, source, self.disk)
        etcdutl = agent_parts.SimulatedEtcdutl(self.root, server, runtime, self.disk)
        data = agent_parts.ObservedEtcdData(paths, snapshots, etcdutl)
        data.on_rename = lambda old, new: self.on_rename(self, old, new)
        lister = agent_parts.NodeLister(server, lambda: bool(self.find_serving_clusters()))
        return RestoreParts(snapshots, data, lister, self._monitor_peers)

    async def _monitor_peers(self, loop: AgentLoop) -> None:
        await FormerMemberMonitor(
            lambda: loop.view, self._query_peer, loop.report_former_member, loop.report_removal, loop.report_membership
        ).run()

    async def _query_peer(self, url: str) -> PeerInfo | None:
        cluster = next((node.cluster for node in self.peers if node.peer == url and node.runs(ETCD)), None)
        if cluster is None:
            return None
        voters = (peer for peer, member in cluster.membership.members.items() if member.is_voter)
        learners = (peer for peer, member in cluster.membership.members.items() if not member.is_voter)
        return PeerInfo(cluster.id.token, tuple(voters), tuple(learners))
