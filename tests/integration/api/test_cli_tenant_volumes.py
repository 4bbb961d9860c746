"""`fairlead volume` for the members of two tenants. The Kubernetes objects, the phases and the bucket are fakes."""

from __future__ import annotations

import json
import re
import time
from dataclasses import replace
from pathlib import Path

import grpc
import pytest

from fairlead.api.v1 import volumes_pb2, volumes_pb2_grpc
from fairlead_cli.commands import volume_changes
from fairlead_controller.model.backups.volumes import Volume, VolumeAction
from fairlead_controller.model.spec_sections.backups import VolumeBackupSettings
from fairlead_controller.volumes.cluster.objects import build_claim
from fairlead_controller.volumes.planning import tenant_limits
from fairlead_controller.volumes.repositories.catalog import VolumeCatalog
from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import Run
from fairlead_testing.controller.tenant_world import (
    DATA,
    FAULT,
    FLEET_DETAILS,
    GONE,
    LEDGER,
    STAGING,
    TenantWorld,
    create_volume,
)
from fairlead_testing.controller.volume_world import resolve
from fairlead_wire.errors import Refused, Unreachable
from fairlead_wire.reasons import Reason
from fairlead_wire.security.channels import open_channel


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
        patch.setattr("fairlead_cli.framework.volume_operations.print_err", interrupt_wait)
        result = world.member("restore data -y")
        watch, cancel = re.findall("`fairlead [^`]*volume (.+?)`", result.err)[-2:]
        assert (result.code, world.member(watch).code) == (130, 130)
    world.member("restore shop-staging/data -y").expect_error("1 at a time")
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


def test_members_restore_waits_for_an_admins_backup(world: TenantWorld) -> None:
    world.errors["back-up"] = Unreachable(FAULT)
    world.admin("backup shop/data --no-wait")
    before = world.list_operations()
    world.member("restore data -y").expect_error("in progress")
    assert world.list_operations() == before

    world.read("backup shop-staging/data --no-wait")
    world.read("restore shop-staging/data -y")


@pytest.mark.parametrize("foreign", [LEDGER, GONE])
def test_a_claim_that_names_a_foreign_volume_shows_nothing_of_it(world: TenantWorld, foreign: Volume) -> None:
    world.pending_claims.append(build_claim(replace(foreign, claim="shop/peek")))
    [claim] = world.read("ls")["unsupported_volumes"]
    assert (claim["claim"], claim["usage"]["used_bytes"]) == ("shop/peek", 0)


def test_member_gets_no_admins_command_for_an_unsupported_claim(world: TenantWorld) -> None:
    world.pending_claims.append(build_claim(create_volume("shop/lost", 5)))
    result = world.member("ls lost")
    result.expect_error("not backed up")
    assert "kubectl get pv" not in result.err


def start_due_backups(world: TenantWorld, beside: ThreadedServer) -> dict[str, bool]:
    """Run a daily schedule once. Return whether the backup of each claim is a follow-up."""
    now = beside.server.deps.clock.now()
    beside.do(beside.server.deps.volumes._start_due_backups("lab", VolumeBackupSettings(interval="24h"), (), now))
    return {item.claim: item.is_follow_up for item in world.list_operations() if item.action is VolumeAction.BACKUP}


def test_the_backup_after_a_members_restore_is_a_follow_up(world: TenantWorld, beside: ThreadedServer) -> None:
    world.read("restore data -y")
    world.errors["back-up"] = Unreachable(FAULT)
    beside.server.ahead += 120
    assert start_due_backups(world, beside) == {DATA.claim: True}
    world.read("undo data -y")


@pytest.mark.parametrize(("age_hours", "is_follow_up"), [(2, True), (13, False)])
def test_a_new_claim_does_not_replace_its_partners_recent_backups(
    world: TenantWorld, beside: ThreadedServer, age_hours: int, is_follow_up: bool
) -> None:
    world.volumes.append(create_volume("shop/new", 5))
    created_at = time.time() - age_hours * 3600
    world.stored[DATA] = replace(world.stored[DATA], partners=("shop/new",), created_at=created_at)
    world.errors["back-up"] = Unreachable(FAULT)
    assert start_due_backups(world, beside) == {"shop/new": False, DATA.claim: is_follow_up}
    world.read("restore data -y")  # unlike an admin's backup, a scheduled one is repeated
