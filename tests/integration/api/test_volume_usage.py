"""The sizes of local volumes, from the agent's meter to the commands. Kubernetes is in memory."""

import json
import os
import shutil
from dataclasses import replace

import pytest

from fairlead.agent.v1 import session_pb2
from fairlead.api.v1 import nodes_pb2
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.policy import NodePolicy
from fairlead_agent.volumes.usage import VolumeMeter
from fairlead_controller.model.operation import OperationKind
from fairlead_controller.model.phased_operation import PhasedOperation
from fairlead_controller.model.tenant_spec import Tenant
from fairlead_controller.plan.status import volume_usage
from fairlead_controller.volumes.cluster import usage
from fairlead_controller.volumes.cluster.cluster_access import ClusterAccess
from fairlead_controller.volumes.execution import survey
from fairlead_controller.volumes.manager import VolumeManager
from fairlead_testing.controller.fake_agent import FakeAgent
from fairlead_testing.controller.volume_world import resolve
from fairlead_testing.simulation.volumes.kubernetes import CLAIM, CLAIMS, VOLUME_NAME, VOLUMES, FakeKubernetes
from fairlead_wire.display.fleet_summary import compute_utilization
from fairlead_wire.errors import Unreachable
from fairlead_wire.protocol.usage import Disk, Usage

pytestmark = pytest.mark.slow
MIB = 2**20
BOUND = f"volumes/{VOLUME_NAME}_default_data"
RELEASED = "volumes/pvc-99999999-0000-0000-0000-000000000000_shop_old"


class World:
    """A cluster with one bound and one released volume. The test runs the rounds of the volume manager."""

    def __init__(self, beside, patch, fairlead, spec, host, purposes):
        self.beside = beside
        self.requests = []
        self.replacement = None
        self.meter = VolumeMeter(HostPaths(str(host)), NodePolicy())
        for path, size in ((BOUND, 5 * MIB), (RELEASED, 3 * MIB)):
            (host / path).mkdir(parents=True)
            (host / path / "file").write_bytes(os.urandom(size))
        kubernetes = FakeKubernetes()
        kubernetes.provision("lab-1", f"/{BOUND}")
        objects = self.objects = kubernetes.objects
        objects[VOLUMES]["old"] = {
            "metadata": {"name": "old"},
            "spec": {"local": {"path": f"/{RELEASED}"}},
            "status": {"phase": "Released"},
        }
        objects[CLAIMS]["data"]["spec"]["resources"]["requests"]["storage"] = "1Mi"
        patch.setattr(ClusterAccess, "list_objects", lambda _, kind, *__: resolve([*objects.get(kind, {}).values()]))
        self._measure = VolumeManager.measure
        patch.setattr(VolumeManager, "measure", lambda *_: resolve(None))
        execute = FakeAgent._execute_instruction

        async def respond(agent, session, instruction):
            if not instruction.HasField("measure_volumes"):
                await execute(agent, session, instruction)
                return
            self.requests.append(instruction.measure_volumes)
            result = session_pb2.InstructionResult(
                measured_volumes=await self.meter.measure(instruction.measure_volumes, 10)
            )
            await session.send_result(instruction, self.replacement or result)

        patch.setattr(FakeAgent, "_execute_instruction", respond)
        disks = tuple(Disk(purpose, MIB, 10 * MIB, 7) for purpose in purposes)
        beside.agent("lab-1", usage=Usage(1, MIB, disks, 1, 1))
        assert fairlead("apply", "-f", spec.name).code == 0
        assert fairlead("volume", "ls").code == 0

    @property
    def cluster(self):
        [cluster] = self.beside.server.store.now(lambda stored: stored.clusters.all())
        return cluster

    @property
    def inventory(self):
        return self.beside.do(self.beside.server.deps.volumes.get_inventory(self.cluster.name))

    def measure(self, **changes):
        self.beside.do(self._measure(self.beside.server.deps.volumes, replace(self.cluster, **changes)))

    def is_released(self):
        return any(item.state == "released" for item in volume_usage.attribute_usage(self.inventory)["lab-1"])


@pytest.fixture
def world(beside, monkeypatch, fairlead, spec, tmp_path):
    return World(beside, monkeypatch, fairlead, spec, tmp_path / "host", ("docker", "kubelet", "volumes"))


def read(fairlead, *arguments):
    return json.loads(fairlead(*arguments, "-o", "json").out)


def test_commands_name_the_volumes_that_fill_a_disk(world, fairlead):
    world.measure()
    world.measure()
    assert len(world.requests) == 1

    listing = read(fairlead, "volume", "ls")
    [volume] = listing["volumes"]
    [released] = listing["released_volumes"]
    assert (int(volume["usage"]["used_bytes"]) // MIB, int(volume["usage"]["requested_bytes"])) == (5, MIB)
    assert (released["claim"], released["path"]) == ("shop/old", f"/{RELEASED}")
    node = read(fairlead, "node", "show", "lab-1")
    assert [item["state"] for item in node["largest_volumes"]] == ["bound", "released"]
    assert {"node-disk-low", "volume-over-capacity"} <= {concern["code"] for concern in node["concerns"]}

    for command in ("volume ls", "node show lab-1", "why", "status"):
        result = fairlead(*command.split())
        assert result.code == 0
        assert CLAIM in result.out
        assert "shop/old" in result.out or RELEASED in result.out
    metrics = fairlead("metrics", "show").out
    assert f'fairlead_volume_used_bytes{{claim="{CLAIM}"' in metrics
    assert 'node="lab-1",state="released"} 3.1' in metrics
    assert "shop/old" not in metrics


def test_agent_receives_the_size_of_a_tenants_volume(world):
    spec = world.cluster.spec
    world.measure()
    world.measure(
        spec=spec.model_copy(update={"spec": spec.spec.model_copy(update={"tenants": {"default": Tenant()}})})
    )
    name = BOUND.removeprefix("volumes/")
    assert [[(item.directory, item.limit_bytes) for item in request.size_limits] for request in world.requests] == [
        [],
        [(name, MIB)],
    ]


def test_sizes_outlast_a_failure_and_a_restart_but_not_a_deletion(world, fairlead, monkeypatch, tmp_path):
    def list_claims():
        world.measure()
        return [item["claim"] for item in read(fairlead, "node", "show", "lab-1")["largest_volumes"]]

    monkeypatch.setattr(usage, "INTERVAL_SECONDS", 0)
    assert list_claims() == [CLAIM, "shop/old"]
    world.replacement = session_pb2.InstructionResult(error="failed")
    assert list_claims() == [CLAIM, "shop/old"]
    invalid = [{"root": "/volumes", "name": "other"}, {"root": "/elsewhere", "name": ".fairlead"}]
    world.replacement = session_pb2.InstructionResult(measured_volumes={"is_incomplete": True, "directories": invalid})
    assert list_claims() == [CLAIM, "shop/old"]
    world.replacement = None
    shutil.rmtree(tmp_path / "host" / RELEASED)
    assert list_claims() == [CLAIM]


@pytest.mark.parametrize(("path", "is_due"), [(BOUND, True), (RELEASED, False)])
def test_lost_directory_of_a_claim_makes_a_survey_due(world, monkeypatch, tmp_path, path, is_due):
    monkeypatch.setattr(usage, "INTERVAL_SECONDS", 0)
    monkeypatch.setattr(VolumeManager, "_survey_disks", lambda *_: resolve(None))
    latest = survey.Survey([], frozenset(), "", 0.0)
    world.beside.server.deps.volumes._surveys[world.cluster.name] = latest
    world.measure()
    shutil.rmtree(tmp_path / "host" / path)
    world.measure()
    assert (latest.interval == 0) == is_due


@pytest.mark.parametrize(("small_cluster_nodes", "requests"), [(1, 2), (0, 1)])
def test_node_without_volumes_is_measured_less_often_only_in_a_large_cluster(
    world, fairlead, monkeypatch, small_cluster_nodes, requests
):
    monkeypatch.setattr(usage, "INTERVAL_SECONDS", 0)
    monkeypatch.setattr(usage, "MAX_SMALL_CLUSTER_NODES", small_cluster_nodes)
    monkeypatch.setattr(usage.VolumeUsageMonitor, "_list_roots", lambda *_: ["/volumes"])
    world.objects.clear()
    assert fairlead("volume", "ls").code == 0
    world.replacement = session_pb2.InstructionResult(measured_volumes={})
    world.measure()
    world.measure()
    assert len(world.requests) == requests


def test_older_agent_gets_no_instruction_and_keeps_its_warning(beside, monkeypatch, fairlead, spec, tmp_path):
    world = World(beside, monkeypatch, fairlead, spec, tmp_path / "host", ("docker", "etcd", "containerd"))
    world.measure()
    assert not world.requests
    assert "node-disk-low" in {concern["code"] for concern in read(fairlead, "node", "show", "lab-1")["concerns"]}
    assert not read(fairlead, "volume", "ls")["released_volumes"]


def test_directory_of_a_persistent_volume_is_released_only_with_it(world, monkeypatch):
    monkeypatch.setattr(usage, "LISTING_SECONDS", 0)
    reserved = {"local": {"path": f"/{RELEASED}"}, "claimRef": {"namespace": "shop", "name": "old"}}
    cases = [
        (reserved, "Available", False),  # as an etcd restore leaves the volume of a newer claim
        ({"hostPath": {"path": f"/{RELEASED}/data/"}}, "Bound", False),
        (reserved, "Released", True),
    ]
    for spec, phase, is_released in cases:
        world.objects[VOLUMES]["other"] = {"metadata": {"name": "other"}, "spec": spec, "status": {"phase": phase}}
        world.measure()
        assert world.is_released() is is_released, phase


def test_directory_of_another_cluster_on_the_same_file_system_is_not_released(world, fairlead):
    del world.objects[VOLUMES]["old"]
    world.measure()
    assert not read(fairlead, "volume", "ls")["released_volumes"]
    node = read(fairlead, "node", "show", "lab-1")
    assert [item["state"] for item in node["largest_volumes"]] == ["bound", "unknown"]


def test_node_shows_each_file_system_once(world, fairlead):
    [line] = (line for line in fairlead("node", "show", "lab-1").out.splitlines() if line.startswith("Free disk"))
    assert line.count("MiB") == 1
    assert all(purpose in line for purpose in ("docker", "kubelet", "volumes"))


def test_nothing_is_released_while_the_claims_cannot_be_listed(world, monkeypatch):
    async def fail(*_):
        raise Unreachable("The API server failed.", "Run `fairlead status`.")

    monkeypatch.setattr(usage, "LISTING_SECONDS", 0)
    world.measure()
    with monkeypatch.context() as patch:
        patch.setattr(ClusterAccess, "list_objects", fail)
        world.measure()
        assert not world.is_released()
    world.measure()
    assert world.is_released()


def test_nothing_is_released_during_an_etcd_restore(world):
    restore = PhasedOperation("restore", OperationKind.RESTORE, "stop-etcd", 0, 0)
    world.measure()
    world.measure(phased=restore)
    assert not world.is_released()
    world.measure()
    assert world.is_released()

    access = world.beside.do(ClusterAccess.open(world.beside.server.deps.volumes._deps, world.cluster.name))
    restoring = replace(access.state, cluster=replace(access.state.cluster, phased=restore))
    assert not world.beside.do(replace(access, state=restoring).list_claims()).listed_at


def test_slow_listing_does_not_replace_a_newer_one(world, monkeypatch):
    list_claims = ClusterAccess.list_claims

    async def list_slowly(access):
        outdated = await list_claims(access)
        monkeypatch.setattr(ClusterAccess, "list_claims", list_claims)
        world.objects[CLAIMS].clear()
        await world.beside.server.deps.volumes.refresh(access.state.cluster.name)
        return outdated

    monkeypatch.setattr(usage, "LISTING_SECONDS", 0)
    monkeypatch.setattr(ClusterAccess, "list_claims", list_slowly)
    world.measure()
    assert not world.inventory.volumes


def test_shared_file_system_is_not_a_disk_of_the_node_that_reports_it():
    disks = [
        nodes_pb2.Disk(purpose="docker", free_bytes=50, total_bytes=100),
        nodes_pb2.Disk(purpose="shared", free_bytes=1, total_bytes=100),
    ]
    assert compute_utilization(nodes_pb2.Node(usage=nodes_pb2.Usage(memory_bytes=1, disks=disks)))[2] == 0.5
