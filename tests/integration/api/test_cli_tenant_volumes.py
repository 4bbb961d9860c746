"""`fairlead volume` for the members of two tenants. The Kubernetes objects, the phases and the bucket are fakes."""

from __future__ import annotations

import json
import re
import time
from dataclasses import replace
from pathlib import Path
from typing import Any

import grpc
import pytest

from fairlead.api.v1 import volumes_pb2, volumes_pb2_grpc
from fairlead_cli import contexts
from fairlead_cli.commands import volume_changes
from fairlead_controller.model.backups.volumes import Volume, VolumeBackup, VolumeRepository
from fairlead_controller.model.volume_usage import VolumeDirectory
from fairlead_controller.volumes import tenant_limits
from fairlead_controller.volumes.catalog import VolumeCatalog
from fairlead_controller.volumes.cluster_access import ClusterAccess
from fairlead_controller.volumes.objects import build_claim, build_volume
from fairlead_controller.volumes.usage import VolumeUsageMonitor
from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import CliResult, Run
from fairlead_testing.controller.restore_agent import build_spec
from fairlead_testing.controller.volume_world import BACKUP, World, resolve
from fairlead_wire.errors import Refused, Unreachable
from fairlead_wire.reasons import Reason
from fairlead_wire.security.channels import open_channel
from fairlead_wire.security.identity import Role

TENANTS = """\
  addons: {networkPolicies: true}
  tenants:
    shop: {storage: 20Gi, namespaces: {staging: {cpu: 1, storage: 5Gi}}}
    shop-bank: {}
"""
FLEET_DETAILS = re.compile(r"bank|ledger|lab-\d|s3[:.]|/volumes/|/opt/|anna|--missing")
FAULT = "Node lab-2 cannot write s3://b/p while shop-bank/ledger is restored."
CREATED = "2020-01-01T00:00:00Z"


def create_volume(claim: str, number: int, capacity: str = "1Gi") -> Volume:
    name = f"pvc-{number:036}"
    spec = {"local": {}, "accessModes": ["ReadWriteOnce"], "storageClassName": "local-path"}
    manifest = json.dumps({"metadata": {"annotations": {}}, "spec": spec})
    return Volume(claim, name, "lab-2", f"/volumes/{name}_{claim.replace('/', '_')}", capacity, manifest=manifest)


DATA, STAGING = create_volume("shop/data", 1), create_volume("shop-staging/data", 2)
LEDGER, GONE = create_volume("shop-bank/ledger", 3), create_volume("shop/gone", 4)


class TenantWorld(World):
    """The tenants `shop` and `shop-bank`. Each volume has one backup, and so has the deleted claim `shop/gone`."""

    def __init__(self, beside: ThreadedServer, patch: pytest.MonkeyPatch, directory: Path, run: Run) -> None:
        list_claims = ClusterAccess.list_claims
        super().__init__(beside, patch, directory, build_spec(3) + TENANTS)
        self._run = run
        self.volumes = [DATA, STAGING, LEDGER]
        self.namespaces = {name: (f"uid-{name}", CREATED) for name in ("shop", "shop-staging", "shop-bank")}
        self.stored: dict[Volume, VolumeBackup] = {
            volume: replace(BACKUP, id=str(number) * 64, namespace_uid=f"uid-{volume.namespace}")
            for number, volume in enumerate((DATA, STAGING, LEDGER, GONE), 1)
        }
        self.admission: Exception | dict[str, object] = {}
        patch.setattr(ClusterAccess, "list_claims", list_claims)
        patch.setattr(ClusterAccess, "list_objects", lambda _, resource, *__: resolve(self._list(resource)))
        patch.setattr(ClusterAccess, "request", lambda _, verb, *__: resolve(self.admission if verb == "POST" else {}))
        patch.setattr(VolumeCatalog, "list_cached", lambda *_: self._list_repositories())
        patch.setattr(VolumeUsageMonitor, "list_directories", lambda *_: self._list_directories())
        self.credentials = beside.server.authority.issue_user(
            "dev@shop.lab", Role.TENANT_DEVELOPER, clusters=("lab/shop",)
        )
        keys = (self.credentials.authority, self.credentials.chain, self.credentials.key)
        context = contexts.Context(
            "member", beside.server.fleet_endpoint, self.credentials.fleet_id, *(key.decode() for key in keys)
        )
        contexts.save(context, beside.folder)
        assert run("context", "use", "test").code == 0

    def member(self, command: str) -> CliResult:
        """Run a volume command as a developer of `shop`. Its output may name only what the command has named."""
        result = self._run("--context", "member", "volume", *command.split())
        assert set(FLEET_DETAILS.findall(result.out + result.err)) <= set(FLEET_DETAILS.findall(command)), result
        return result

    def read(self, command: str) -> Any:
        result = self.member(f"{command} -o json")
        assert result.code == 0, result
        return json.loads(result.out)

    def admin(self, command: str) -> Any:
        result = self._run("volume", *command.split(), "-o", "json")
        assert result.code == 0, result
        return json.loads(result.out)

    def _list_repositories(self) -> tuple[VolumeRepository, ...]:
        return tuple(VolumeRepository(volume.name, volume, (backup,)) for volume, backup in self.stored.items())

    def _list_directories(self) -> tuple[VolumeDirectory, ...]:
        names = (volume.path.removeprefix("/volumes/") for volume in self.stored)
        return tuple(VolumeDirectory("lab-2", "/volumes", name, "", 4096, measured_at=1.0) for name in names)

    def _list(self, resource: str) -> list[Any]:
        objects: dict[str, list[Any]] = {"namespaces": [], "persistentvolumeclaims": [], "persistentvolumes": []}
        for name, (uid, created) in self.namespaces.items():
            objects["namespaces"].append({"metadata": {"name": name, "uid": uid, "creationTimestamp": created}})
        for volume in (*self.volumes, GONE):
            claim = build_claim(volume)
            claim["metadata"]["uid"] = volume.name
            persistent = dict(build_volume(volume, claim))
            persistent["metadata"]["creationTimestamp"] = CREATED
            objects["persistentvolumes"].append(persistent)
            if volume is GONE:
                persistent["status"] = {"phase": "Released"}
            else:
                objects["persistentvolumeclaims"].append(claim)
        return objects.get(resource, [])


@pytest.fixture
def world(beside: ThreadedServer, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, fairlead: Run) -> TenantWorld:
    return TenantWorld(beside, monkeypatch, tmp_path, fairlead)


def test_member_lists_backs_up_restores_undoes_and_confirms(
    world: TenantWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(volume_changes, "require_consent", lambda _: None)
    world.admin("restore shop-bank/ledger -y")
    assert world.admin("ls")["released_volumes"]
    listing = world.read("ls")
    assert [item["claim"] for item in listing["volumes"]] == [STAGING.claim, DATA.claim, GONE.claim]
    assert (int(listing["volumes"][1]["usage"]["used_bytes"]), listing["released_volumes"]) == (4096, [])
    assert "11111111" in world.member("ls data -o wide").out
    assert [item["claim"] for item in world.read("backup --all -y")["operations"]] == [STAGING.claim, DATA.claim]

    restored = world.member("restore data")
    assert "kept until" in restored.err
    confirm, undo = re.findall("fairlead .*volume (.+)", restored.out)
    assert world.read(undo)["operations"][0]["phase"] == "await-confirmation"
    assert world.read(confirm)["operations"][0]["phase"] == "succeeded"
    for command in ("restore gone", "restore data --to shop-staging/copy"):
        assert world.read(command)["operations"][0]["phase"] == "succeeded"
    assert world.read("ls shop-staging/copy")["volumes"][0]["operations"]


def test_another_tenants_objects_appear_not_to_exist(world: TenantWorld, beside: ThreadedServer) -> None:
    [foreign] = world.admin("restore shop-bank/ledger -y")["operations"]
    before = world.list_operations()
    for command in (
        "ls {}",
        "backup {}",
        "restore {} -y",
        "restore {} --to copy -y",
        "restore data --to {} -y",
        "confirm {} -y",
        "undo {} -y",
    ):
        existing, unknown = (world.member(command.format(claim)) for claim in (LEDGER.claim, "nowhere/ledger"))
        existing.expect_error()
        assert existing.err.replace("shop-bank", "nowhere") == unknown.err
    world.member("restore data --backup 3333 -y").expect_error("no backups")
    for node in ("lab-3", "unknown"):
        world.member(f"restore data --node {node} -y").expect_error("--node")
    assert world.list_operations() == before

    async def watch(*ids: str) -> object:
        async with open_channel(beside.server.fleet_endpoint, world.credentials) as channel:
            request = volumes_pb2.WatchVolumeOperationsRequest(cluster="clusters/lab", ids=ids)
            try:
                async for response in volumes_pb2_grpc.VolumeServiceStub(channel).WatchVolumeOperations(request):
                    return [*response.operations]
            except grpc.aio.AioRpcError as error:
                return error.code()
        return None

    world.errors["back-up"] = Unreachable(FAULT)
    world.admin("backup shop-bank/ledger --no-wait")
    assert (beside.do(watch(foreign["id"])), beside.do(watch())) == (grpc.StatusCode.NOT_FOUND, [])


def test_a_new_namespace_inherits_nothing_from_a_deleted_one(world: TenantWorld) -> None:
    world.read("restore data -y")
    world.stored[GONE] = replace(world.stored[GONE], namespace_uid="")  # from before the cluster had tenants
    assert world.read("ls gone")["volumes"][0]["backups"]

    world.namespaces["shop"] = ("another", time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() - 60)))
    world.stored[DATA] = replace(world.stored[DATA], created_at=time.time())  # as after an etcd restore
    world.volumes = [create_volume(DATA.claim, 5)]
    volumes = {item["claim"]: item for item in world.read("ls")["volumes"]}
    assert (GONE.claim in volumes, volumes[DATA.claim]["backups"], volumes[DATA.claim]["operations"]) == (False, [], [])
    for command in ("restore gone -y", "restore data --backup 1111 -y", "undo data -y", "confirm data -y"):
        world.member(command).expect_error()
    assert world.admin("restore shop/gone -y")["operations"]


def test_a_restore_stays_within_the_quota(world: TenantWorld) -> None:
    world.volumes.append(create_volume("shop/tiny", 5, "1Mi"))
    world.member("restore data --to tiny -y").expect_error("1Mi")
    world.admission = Refused("Kubernetes rejected the request: exceeded quota.")
    world.member("restore data --to copy -y").expect_error("exceeded quota")
    assert world.list_operations() == []
    world.stored[DATA] = replace(world.stored[DATA], size=2 << 30)
    world.read("restore data -y")  # the volume was already over its capacity


def test_errors_name_nothing_of_the_fleet(world: TenantWorld, monkeypatch: pytest.MonkeyPatch) -> None:
    world.errors["back-up"] = Refused(FAULT, "Run `fairlead volume restore --missing`.")
    world.member("backup data").expect_error("fleet admin")
    world.errors["stage"] = Refused(FAULT, reason=Reason.SNAPSHOT_DAMAGED)
    world.member("restore data -y").expect_error("--skip-damaged")
    assert FAULT in json.dumps(world.admin("ls"))
    monkeypatch.setattr(VolumeCatalog, "scan", lambda *_: resolve(Unreachable(FAULT)))
    assert world.read("ls")["warnings"]
    world.member("ls nothing").expect_error()
    assert world.member("restore data -y").code


def test_member_cannot_change_an_admins_operations(world: TenantWorld) -> None:
    world.admin("move shop/data --to lab-3 -y")
    world.errors["back-up"] = Unreachable(FAULT)
    world.admin("backup shop-staging/data --no-wait")
    before = world.list_operations()
    for command in ("undo data -y", "confirm data -y", "undo shop-staging/data -y"):
        world.member(command).expect_error("fleet admin")
    assert world.list_operations() == before

    world.read("restore data -y")
    assert [item["action"] for item in world.read("confirm data -y")["operations"]] == ["restore"]


def test_an_interrupted_restore_can_be_canceled_by_the_member_or_an_admin(
    world: TenantWorld, beside: ThreadedServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt_wait(line: str) -> None:
        if "Waiting" in line:
            assert not FLEET_DETAILS.search(line)
            raise KeyboardInterrupt

    world.errors["stage"] = Unreachable(FAULT)
    with monkeypatch.context() as patch:
        patch.setattr(volume_changes, "print_err", interrupt_wait)
        result = world.member("restore data -y")
        watch, cancel = re.findall("`fairlead [^`]*volume (.+?)`", result.err)
        assert (result.code, world.member(watch).code) == (130, 130)
    world.member("restore shop-staging/data -y").expect_error("one at a time")
    assert world.read(f"{cancel} -y")["operations"][0]["phase"] == "failed"

    world.read("restore data -y --no-wait")
    world.admin("undo shop/data -y")
    world.errors.clear()
    world.member("restore data -y").expect_error("15 minutes")
    beside.server.ahead += tenant_limits.PAUSE_SECONDS
    world.read("backup data")


def test_members_cannot_flood_the_queue_the_disks_or_the_bucket(
    world: TenantWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    for _ in range(tenant_limits.MAX_UNCONFIRMED_RESTORES):
        world.read("restore data -y")
    world.member("restore shop-staging/data -y").expect_error("unconfirmed")
    world.read("undo data -y")
    world.read("confirm data -y")

    monkeypatch.setattr(tenant_limits, "MAX_HOURLY_REQUESTS", 1)
    world.read("backup data")
    for command in ("backup data", "restore data -y"):
        world.member(command).expect_error("per hour")

    world.stored[GONE] = replace(world.stored[GONE], size=200 << 30, is_from_member=True)
    world.member("backup shop-staging/data").expect_error("storage quota")
    world.admin("backup shop-staging/data")
