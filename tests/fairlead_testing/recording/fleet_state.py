"""Converts the servers and the etcd clusters of a simulated fleet to and from JSON.

Released fixtures have this format. If the simulation changes, adapt the loading functions and keep the keys.
"""

from __future__ import annotations

import asyncio
import shutil
from dataclasses import asdict, replace
from itertools import count
from typing import Any

from google.protobuf import json_format

from fairlead.agent.v1 import task_pb2
from fairlead_agent.journal import decode_journal, encode_journal
from fairlead_agent.runtime.port import ContainerStatus, RestartPolicy
from fairlead_controller.model.operation import OperationState
from fairlead_testing.agent.fake_host import FakeFile
from fairlead_testing.agent.fake_runtime import FakeContainer
from fairlead_testing.planner.fake_etcd import FakeEtcd
from fairlead_testing.simulation.database import TransactionalStorage
from fairlead_testing.simulation.restore.etcd_model import ClusterId, Content, EtcdCluster
from fairlead_testing.simulation.restore.fleet import RestoreFleet
from fairlead_testing.simulation.restore.node import EtcdNode
from fairlead_testing.simulation.upgrade.fleet import UpgradeFleet
from fairlead_testing.simulation.volumes.fleet import VolumeFleet
from fairlead_testing.simulation.volumes.kubernetes import FakeKubernetes
from fairlead_wire.protocol.codec import from_message, to_message
from fairlead_wire.protocol.etcd_members import Member
from fairlead_wire.protocol.task import TaskSpec

Json = dict[str, Any]
_BYTES = "latin-1"  # maps each byte to one character


def dump_fleet(fleet: RestoreFleet) -> Json:
    """Return everything that outlives the controller's and the agents' processes, except the database."""
    state = {
        "time": asyncio.get_running_loop().time(),
        "servers": [_dump_server(node) for node in fleet.nodes],
        "objects": fleet.objects.manifests,
        "object_versions": fleet.model.objects,
        "write_count": fleet.model.write_count,
        "etcd_clusters": [_dump_etcd_cluster(cluster) for cluster in fleet.model.clusters.values()],
        "snapshots": {name: content.decode(_BYTES) for name, content in fleet.storages.controller.contents.items()},
    }
    if isinstance(fleet, UpgradeFleet):
        state |= {"cordoned": fleet.objects.cordoned, "drained": sorted(fleet.objects.drained)}
    if isinstance(fleet, VolumeFleet):
        state["volume"] = _dump_volume(fleet)
    return state


def resume_fleet(fleet: RestoreFleet, state: Json, store: TransactionalStorage) -> None:
    """Load the result of `dump_fleet` and its database into a new fleet, set the clock, and start the fleet."""
    fleet.disk = fleet.database.disk = store
    fleet.objects.manifests.update(state["objects"])
    fleet.model.objects, fleet.model.write_count = state["object_versions"], state["write_count"]
    for cluster in map(_load_etcd_cluster, state["etcd_clusters"]):
        fleet.serving = fleet.model.clusters[cluster.id] = cluster
    storage, records = fleet.storages.controller, store.now(lambda repositories: repositories.snapshots.all())
    storage.contents = {name: content.encode(_BYTES) for name, content in state["snapshots"].items()}
    storage.records = {record.name: record for record in records if record.name in storage.contents}
    if isinstance(fleet, UpgradeFleet):
        fleet.objects.cordoned, fleet.objects.drained = state["cordoned"], set(state["drained"])
    if isinstance(fleet, VolumeFleet):
        _load_volume(fleet, state["volume"])
    for node, server in zip(fleet.nodes, state["servers"], strict=True):
        _load_server(node, server)
    asyncio.get_running_loop().moment = state["time"]
    fleet.controller.random.seed("continued")  # The recorded seed would generate the same IDs again.
    fleet.start()
    _initialize_invariants(fleet)


def _initialize_invariants(fleet: RestoreFleet) -> None:
    """Report the loaded containers, assignments and phases to the fleet's checks."""
    for server in fleet.servers:
        for container in server.engine.all():
            if container.status is ContainerStatus.RUNNING:
                server.engine.on_start(container)
        server._ready_times.clear()
    operations = fleet.database.now(lambda repositories: repositories.operations.all())
    fleet.database._ended_operations = {item.id for item in operations if item.state is not OperationState.RUNNING}
    fleet.database._report_changes()
    fleet._track_phase()


def _dump_volume(fleet: VolumeFleet) -> Json:
    """Return the state of the volume, except its directories, which are among the servers' `etcd_files`."""
    return {
        "objects": fleet.kubernetes.objects,
        "last_uid": fleet.kubernetes._uid,
        "rows": fleet.newest.decode(_BYTES),
        "bucket": {name: content.decode(_BYTES) for name, content in fleet.controller.bucket.s3.files.items()},
    }


def _load_volume(fleet: VolumeFleet, state: Json) -> None:
    for file in fleet.list_files():  # a new fleet has an empty volume
        shutil.rmtree(file.parent)
    fleet.kubernetes = FakeKubernetes(state["objects"], _uid=state["last_uid"])
    fleet.newest = state["rows"].encode(_BYTES)
    fleet.controller.bucket.s3.files = {name: text.encode(_BYTES) for name, text in state["bucket"].items()}


def _dump_server(node: EtcdNode) -> Json:
    server, data_files = node.server, sorted(path for path in node.root.rglob("*") if path.is_file())
    return {
        "capabilities": server.facts.capabilities,
        "journal": encode_journal(server.disk.visible).decode(),
        "images": sorted(server.engine.images),
        "containers": [_dump_container(container) for container in server.engine.all()],
        "directories": server.host.directories,
        "files": {path: [file.content.decode(_BYTES), file.mode] for path, file in server.host.files.items()},
        "etcd_files": {str(path.relative_to(node.root)): path.read_bytes().decode(_BYTES) for path in data_files},
    }


def _load_server(node: EtcdNode, state: Json) -> None:
    server, engine = node.server, node.server.engine
    server.facts = server.host.host_facts = replace(server.facts, capabilities=tuple(state["capabilities"]))
    server.disk.visible = server.disk.durable = decode_journal(state["journal"].encode())
    server.host.directories = state["directories"]
    server.host.files = {path: FakeFile(text.encode(_BYTES), mode) for path, (text, mode) in state["files"].items()}
    engine.images = set(state["images"])
    for container in map(_load_container, state["containers"]):
        engine._containers[container.id], engine.created_at[container.id] = container, 0.0
        engine._created_count = max(engine._created_count, int(container.id, 16))
    for name, text in state["etcd_files"].items():
        (node.root / name).parent.mkdir(parents=True, exist_ok=True)
        (node.root / name).write_bytes(text.encode(_BYTES))
    if database := node.read_database():
        node.cluster = node.model.clusters[database.cluster_id]
        server.etcd.etcd = node.cluster.membership


def _dump_container(container: FakeContainer) -> Json:
    return {
        **{key: getattr(container, key) for key in ("id", "name", "labels", "image", "started_ms", "stopped_by_hand")},
        "policy": container.policy.value,
        "status": container.status.value,
        "spec": json_format.MessageToDict(to_message(container.spec, task_pb2.TaskSpec)),
    }


def _load_container(state: Json) -> FakeContainer:
    spec = from_message(json_format.ParseDict(state["spec"], task_pb2.TaskSpec()), TaskSpec)
    parsed = {"policy": RestartPolicy(state["policy"]), "status": ContainerStatus(state["status"]), "spec": spec}
    return FakeContainer(**state | parsed)


def _dump_etcd_cluster(cluster: EtcdCluster) -> Json:
    return {
        **{key: asdict(getattr(cluster, key)) for key in ("id", "initial", "content")},
        "voters": [[member.id, url, member.name] for url, member in cluster.membership.members.items()],
    }


def _load_etcd_cluster(state: Json) -> EtcdCluster:
    membership = FakeEtcd()
    membership.members = {url: Member(member_id, url, name) for member_id, url, name in state["voters"]}
    membership._started_ids = {member.id for member in membership.members.values()}
    membership._ids = count(max(int(member_id, 16) for member_id in membership._started_ids) + 1)
    initial, content = (
        Content(**state[key] | {"writes": tuple(state[key]["writes"])}) for key in ("initial", "content")
    )
    return EtcdCluster(ClusterId(**state["id"]), membership, initial, content)
