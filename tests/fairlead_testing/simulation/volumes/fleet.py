"""A fleet with one volume in a real directory, whose agents run the real `VolumeCommands`."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any, BinaryIO
from unittest.mock import AsyncMock

from fairlead.agent.v1 import listing_pb2, volumes_pb2
from fairlead_agent.volumes.commands import VolumeCommands
from fairlead_controller.backups.storages import FleetBucket
from fairlead_controller.model.cluster_spec import LocalStorage
from fairlead_controller.plan.operations.restore.volumes import get_volume_node
from fairlead_testing.agent.fake_host import FakePolicy
from fairlead_testing.simulation.database import TableStore
from fairlead_testing.simulation.mixed.fleet import MixedFleet
from fairlead_testing.simulation.restore.agent_parts import ProcessPaths
from fairlead_testing.simulation.restore.etcd_model import Database, EtcdCluster
from fairlead_testing.simulation.restore.node import EtcdNode
from fairlead_testing.simulation.server import SimulatedServer
from fairlead_testing.simulation.upgrade.agent_parts import ReviewLister
from fairlead_testing.simulation.volumes.kubernetes import PODS, VOLUME_NAME, VOLUMES, FakeKubernetes
from fairlead_testing.simulation.volumes.restic import DATA_FILE, FakeRestic, MemoryBucket
from fairlead_wire.protocol.assignment import Assignment
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.volumes import SHARED_MARKER

ROOT = LocalStorage().path
VOLUME_PATH = f"{ROOT}/{VOLUME_NAME}_default_data"
TERMINATION_WRITES = 4
_POD_SPEC = {
    "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
    "containers": [{"name": "app", "volumeMounts": [{"name": "data"}]}],
}


@dataclass
class Writer:
    """A running pod. Like a bind mount, its open file follows a rename of the directory."""

    uid: str
    node: EtcdNode
    file: BinaryIO
    last_writes: int = TERMINATION_WRITES


@dataclass
class VolumeFleet(MixedFleet):
    """A fleet in which a StatefulSet's pod appends rows. `on_step` runs after each command, before its response.

    The pod must start on the `newest` rows, unless the user has set `may_go_back`. The rows that it leaves behind are
    then `unconfirmed`. Both must exist on some disk at all times.
    """

    kubernetes: FakeKubernetes = field(default_factory=FakeKubernetes)
    writer: Writer | None = None
    newest: bytes = b""
    unconfirmed: list[bytes] = field(default_factory=list)
    may_go_back: bool = False
    on_step: Callable[[EtcdNode], None] = lambda node: None
    _objects_by_write: dict[int, str] = field(default_factory=dict)

    def provision(self, owner: EtcdNode, is_shared: bool) -> None:
        """Create the bucket and the volume."""
        store = MemoryBucket()
        self.controller.bucket = FleetBucket(None, store, store, None, SimpleNamespace(secret=b"key"), store)
        owner.resolve(VOLUME_PATH).mkdir(parents=True)
        (owner.resolve(VOLUME_PATH) / DATA_FILE).touch()
        (owner.resolve(ROOT) / SHARED_MARKER).touch()
        for node in (node for node in self.nodes if is_shared and node is not owner):
            node.resolve(ROOT).parents[1].mkdir(parents=True, exist_ok=True)
            node.resolve(ROOT).parent.symlink_to(owner.resolve(ROOT).parent)
        self.kubernetes.provision("" if is_shared else owner.name, VOLUME_PATH)

    def list_files(self) -> set[Path]:
        """Return the data files of all volumes and copies."""
        return {path for node in self.nodes for path in node.resolve(ROOT).resolve().rglob(DATA_FILE)}

    def check_data(self) -> None:
        contents = [path.read_bytes() for path in self.list_files()]
        if not all(any(content.startswith(rows) for content in contents) for rows in (self.newest, *self.unconfirmed)):
            self.record_violation("a volume's data was deleted without a confirmation")

    def replace_database(self, backup: TableStore, lineage: str = "") -> None:
        super().replace_database(backup, lineage or f"{self.database.commits:08x}")

    def stop(self) -> None:
        super().stop()
        self._stop_writer()

    def _create_server(self, number: int) -> SimulatedServer:
        server = super()._create_server(number)
        node, build_parts = self.nodes[-1], server.build_restore_parts
        capabilities = (*server.facts.capabilities, Capability.VOLUMES.value, Capability.INCREMENTAL_RESTORE.value)
        server.facts = server.host.host_facts = replace(server.facts, capabilities=capabilities)
        server.build_restore_parts = lambda *arguments: replace(
            build_parts(*arguments), lister=(agent := _VolumeAgent(self, node)), volumes=agent
        )
        return server

    def _check_etcd_start(self, node: EtcdNode, database: Database | None) -> None:
        before = self._newest_data
        super()._check_etcd_start(node, database)
        if self._newest_data is not before:
            self.kubernetes.objects = json.loads(self._objects_by_write[self._newest_data.initial.writes[-1]])

    def _write(self, cluster: EtcdCluster) -> None:
        super()._write(cluster)
        self.kubernetes.bind_claims()
        pods, volume = self.kubernetes.objects[PODS], self.kubernetes.objects[VOLUMES].get(VOLUME_NAME)
        if "app" in pods:
            self._run_pod(pods["app"])
        elif volume:
            node = get_volume_node(volume) or self.nodes[0].name
            metadata = {"name": "app", "ownerReferences": [{"controller": True}]}
            self.kubernetes.create(PODS, {"metadata": metadata, "spec": {**_POD_SPEC, "nodeName": node}})
        self._objects_by_write[self.model.write_count] = json.dumps(self.kubernetes.objects)

    def _run_pod(self, pod: Any) -> None:
        """Act as the kubelet, the pod and the garbage collector."""
        node = next(node for node in self.nodes if node.name == pod["spec"]["nodeName"])
        uid, is_deleted = pod["metadata"]["uid"], "deletionTimestamp" in pod["metadata"]
        if self.writer and not (self.writer.uid == uid and node.is_powered and self.writer.last_writes):
            self._stop_writer()
        if self.writer:
            self.writer.file.write(row := b"%d\n" % self.model.write_count)
            self.newest += row
            self.writer.last_writes -= is_deleted
        elif (is_deleted and node.is_powered) or self.is_lost(node):
            self.kubernetes.objects[PODS].clear()
        elif node.is_powered and (path := node.resolve(VOLUME_PATH) / DATA_FILE).exists():
            if (rows := path.read_bytes()) != self.newest:
                self.unconfirmed.append(self.newest)
                if not self.may_go_back:
                    self.record_violation(f"the pod started on {node.name} without its newest rows")
            self.newest, self.writer = rows, Writer(uid, node, path.open("ab", buffering=0))

    def _stop_writer(self) -> None:
        if self.writer:
            self.writer.file.close()
        self.writer = None


class _VolumeAgent(ReviewLister):
    """The lister, the volume commands and the API client of one agent process."""

    def __init__(self, fleet: VolumeFleet, node: EtcdNode) -> None:
        super().__init__(node.server, lambda: bool(node.find_serving_clusters()))
        self._fleet, self._node = fleet, node
        paths, restic = ProcessPaths(node.root, node.server), FakeRestic(node, fleet.controller)
        self._commands = VolumeCommands(paths, restic, AsyncMock(), self, FakePolicy(), AsyncMock())

    async def list_page(self, query: listing_pb2.ListObjects) -> listing_pb2.ObjectPage:
        if query.resource == "volumedirectories":
            entries = [{"name": path.name, "changed": 0} for path in self._node.resolve(ROOT).glob("pvc-*")]
            return listing_pb2.ObjectPage(items=json.dumps(entries))
        page, items = await super().list_page(query), self._fleet.kubernetes.objects.get(query.resource)
        if items and (query.resource != PODS or query.namespace):  # `DrainableObjects` models the pods of drains
            page.items = json.dumps([*items.values()])
        return page

    async def execute(self, command: volumes_pb2.VolumeCommand, assignment: Assignment) -> volumes_pb2.VolumeResult:
        if command.HasField("freeze"):
            command.is_shared = False  # would start the `sync` program
        result = await self._commands.execute(command, assignment)
        self._fleet.check_data()
        if command.WhichOneof("step") and command.request.method != "GET":
            self._fleet.on_step(self._node)
        await asyncio.sleep(self._server.delay())
        return result

    async def request(self, method: str, target: str, body: bytes | None, content_type: str) -> tuple[int, str]:
        if not self._is_serving():
            return 0, "connection refused"
        status, item = self._fleet.kubernetes.respond(method, target, body and json.loads(body))
        self._fleet.trace.add_line(self._node.name, f"{method} {target}: {status}")
        return status, json.dumps(item)
