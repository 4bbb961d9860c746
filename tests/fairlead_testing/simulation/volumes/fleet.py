"""A fleet with the volumes of one pod in real directories, whose agents run the real `VolumeCommands`."""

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
from fairlead_agent.effects import HostFailure
from fairlead_agent.volumes.commands import VolumeCommands
from fairlead_controller.backups.storages import FleetBucket
from fairlead_controller.model.spec_sections.addons import LocalStorage
from fairlead_controller.plan.operations.restore.volumes import get_volume_node
from fairlead_testing.agent.fake_host import FakePolicy
from fairlead_testing.simulation.database import TableStore
from fairlead_testing.simulation.mixed.fleet import MixedFleet
from fairlead_testing.simulation.restore.agent_parts import ProcessPaths
from fairlead_testing.simulation.restore.etcd_model import Database, EtcdCluster
from fairlead_testing.simulation.restore.node import EtcdNode
from fairlead_testing.simulation.server import SimulatedServer
from fairlead_testing.simulation.upgrade.agent_parts import ReviewLister
from fairlead_testing.simulation.volumes.kubernetes import LOG_NAME, PODS, VOLUME_NAME, VOLUMES, FakeKubernetes
from fairlead_testing.simulation.volumes.restic import DATA_FILE, FakeRestic, MemoryBucket
from fairlead_wire.protocol.assignment import Assignment
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.volumes import BACKUP_COPY, SHARED_MARKER, get_copy_path

ROOT = LocalStorage().path
VOLUME_PATH = f"{ROOT}/{VOLUME_NAME}_default_data"
TERMINATION_WRITES = 4
LOG_PATH = f"{ROOT}/{LOG_NAME}_default_log"


@dataclass
class Writer:
    """A running pod. Like a bind mount, its open files follow a rename of their directories."""

    uid: str
    node: EtcdNode
    files: list[BinaryIO]
    last_writes: int = TERMINATION_WRITES


@dataclass
class VolumeFleet(MixedFleet):
    """A fleet in which a StatefulSet's pod appends rows. `on_step` runs after each command, before its response.

    The pod must start on the `newest` rows, unless the user has set `may_go_back`. The rows that it leaves behind are
    then `unconfirmed`. Both must exist on some disk at all times. A second volume, the log, gets the same rows, and
    the pod must never start on volumes that differ.
    """

    kubernetes: FakeKubernetes = field(default_factory=FakeKubernetes)
    writer: Writer | None = None
    paths: tuple[str, ...] = (VOLUME_PATH,)
    frozen_until: float = 0.0
    newest: bytes = b""
    unconfirmed: list[bytes] = field(default_factory=list)
    may_go_back: bool = False
    on_step: Callable[[EtcdNode], None] = lambda node: None
    _objects_by_write: dict[int, str] = field(default_factory=dict)

    def provision(self, owner: EtcdNode, is_shared: bool, has_log: bool) -> None:
        """Create the bucket and the volumes."""
        self.paths = (VOLUME_PATH, LOG_PATH) if has_log else (VOLUME_PATH,)
        store = MemoryBucket()
        self.controller.bucket = FleetBucket(None, store, store, None, SimpleNamespace(secret=b"key"), store)
        for path in self.paths:
            owner.resolve(path).mkdir(parents=True)
            (owner.resolve(path) / DATA_FILE).touch()
            self.kubernetes.provision("" if is_shared else owner.name, path)
        (owner.resolve(ROOT) / SHARED_MARKER).touch()
        for node in (node for node in self.nodes if is_shared and node is not owner):
            node.resolve(ROOT).parents[1].mkdir(parents=True, exist_ok=True)
            node.resolve(ROOT).parent.symlink_to(owner.resolve(ROOT).parent)

    def list_files(self) -> set[Path]:
        """Return the data files of all volumes and lasting copies, except those of the log."""
        files = (path for node in self.nodes for path in node.resolve(ROOT).resolve().rglob(DATA_FILE))
        return {path for path in files if LOG_NAME not in path.parent.name and path.parent.suffix != f".{BACKUP_COPY}"}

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
        added = (Capability.VOLUMES, Capability.INCREMENTAL_RESTORE, Capability.VOLUME_COPIES)
        capabilities = (*server.facts.capabilities, *(item.value for item in added))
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
        pod = self.kubernetes.objects[PODS].get("app") or self._create_pod()
        volumes = [self.kubernetes.objects[VOLUMES].get(Path(path).name.partition("_")[0]) for path in self.paths]
        if "nodeName" in pod["spec"]:
            self._run_pod(pod)
        elif all(volumes) and len({*map(get_volume_node, volumes)}) == 1:
            name = get_volume_node(volumes[0]) or self.nodes[0].name
            if not any(node.name == name and self.is_lost(node) for node in self.nodes):  # or the pod stays Pending
                pod["spec"]["nodeName"] = name
        self._objects_by_write[self.model.write_count] = json.dumps(self.kubernetes.objects)

    def _create_pod(self) -> Any:
        names = [path.rpartition("_")[2] for path in self.paths]
        spec = {
            "volumes": [{"name": name, "persistentVolumeClaim": {"claimName": name}} for name in names],
            "containers": [{"name": "app", "volumeMounts": [{"name": name} for name in names]}],
        }
        metadata = {"name": "app", "ownerReferences": [{"controller": True}]}
        return self.kubernetes.create(PODS, {"metadata": metadata, "spec": spec})

    def _run_pod(self, pod: Any) -> None:
        """Act as the kubelet, the pod and the garbage collector."""
        node = next(node for node in self.nodes if node.name == pod["spec"]["nodeName"])
        uid, is_deleted = pod["metadata"]["uid"], "deletionTimestamp" in pod["metadata"]
        if self.writer and not (self.writer.uid == uid and node.is_powered and self.writer.last_writes):
            self._stop_writer()
        if asyncio.get_running_loop().time() < self.frozen_until:
            return
        if self.writer:
            row = b"%d\n" % self.model.write_count
            for file in self.writer.files:
                file.write(row)
            self.newest += row
            self.writer.last_writes -= is_deleted
        elif (is_deleted and node.is_powered) or self.is_lost(node):
            self.kubernetes.objects[PODS].clear()
        elif node.is_powered:
            self._start_writer(uid, node)

    def _start_writer(self, uid: str, node: EtcdNode) -> None:
        files = [node.resolve(path) / DATA_FILE for path in self.paths]
        if not all(file.exists() for file in files):
            return
        if (rows := files[0].read_bytes()) != files[-1].read_bytes():
            self.record_violation(f"the pod started on {node.name} with volumes from different instants")
        if rows != self.newest:
            self.unconfirmed.append(self.newest)
            if not self.may_go_back:
                self.record_violation(f"the pod started on {node.name} without its newest rows")
        self.newest, self.writer = rows, Writer(uid, node, [file.open("ab", buffering=0) for file in files])

    def _stop_writer(self) -> None:
        for file in self.writer.files if self.writer else ():
            file.close()
        self.writer = None


class _VolumeAgent(ReviewLister):
    """The lister, the volume commands, the freezer and the API client of one agent process."""

    def __init__(self, fleet: VolumeFleet, node: EtcdNode) -> None:
        super().__init__(node.server, lambda: bool(node.find_serving_clusters()))
        self._fleet, self._node = fleet, node
        paths, restic = ProcessPaths(node.root, node.server), FakeRestic(node, fleet.controller)
        self._commands = VolumeCommands(paths, restic, self, self, FakePolicy(), AsyncMock())
        self._commands.backup_copies.sync = AsyncMock()

    async def freeze(self, name: str, image: str, request: volumes_pb2.FreezePods) -> None:
        self._fleet.frozen_until = asyncio.get_running_loop().time() + request.max_seconds

    async def thaw(self, name: str) -> None:
        deadline, self._fleet.frozen_until = self._fleet.frozen_until, 0.0
        if deadline <= asyncio.get_running_loop().time():
            raise HostFailure("the freeze has ended")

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
        if command.compute_digest:  # `FakeRestic` restores no timestamps
            directory = self._node.resolve(get_copy_path(command.path, command.copy))
            return volumes_pb2.VolumeResult(output=(directory / DATA_FILE).read_text())
        result = await self._commands.execute(command, assignment)
        self._fleet.check_data()
        if command.WhichOneof("step") not in (None, "list_copies", "measure_space") and command.request.method != "GET":
            self._fleet.on_step(self._node)
        await asyncio.sleep(self._server.delay())
        return result

    async def request(
        self, method: str, target: str, body: bytes | None, content_type: str, accept: str = ""
    ) -> tuple[int, str]:
        if not self._is_serving():
            return 0, "connection refused"
        status, item = self._fleet.kubernetes.respond(method, target, body and json.loads(body))
        self._fleet.trace.add_line(self._node.name, f"{method} {target}: {status}")
        return status, json.dumps(item)
