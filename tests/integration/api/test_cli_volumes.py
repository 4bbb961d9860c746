"""`fairlead volume` against the real service, planner and manager. Nodes, phases and the bucket are fakes."""

from __future__ import annotations

import json
import re
import time
from dataclasses import replace
from pathlib import Path
from typing import Any, NoReturn

import pytest

from fairlead_cli.commands import volume_changes
from fairlead_controller.model.backups.volumes import (
    Volume,
)
from fairlead_controller.model.node_impact import NodeImpact, StrandedVolume
from fairlead_controller.volumes.repositories.catalog import derive_password
from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import Run
from fairlead_testing.controller.restore_agent import SNAPSHOT
from fairlead_testing.controller.volume_world import BACKUP, CACHE, DATA, World, resolve
from fairlead_wire.errors import Refused, Unreachable

RESTORE_ALL = ("snapshot", "restore", SNAPSHOT, "--volumes", "-y")


def interrupt(*_: object) -> NoReturn:
    raise KeyboardInterrupt


@pytest.fixture
def world(beside: ThreadedServer, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> World:
    return World(beside, monkeypatch, tmp_path)


def read_json(fairlead: Run, command: str) -> Any:
    result = fairlead("volume", *command.split(), "-o", "json")
    assert result.code == 0, result
    return json.loads(result.out)


def test_listing_and_password_of_a_deleted_claim(world: World, fairlead: Run) -> None:
    world.volumes = [replace(CACHE, claim=f"a/{number}") for number in range(101)]
    *others, data = read_json(fairlead, "ls")["volumes"]
    assert (len(others), others[0]["excluded"], data["missing_claim"]) == (101, True, True)
    assert "s3:https://s3.invalid/b/p/fleet/repo" in fairlead("volume", "ls", DATA.claim, "-o", "wide").out
    world.outages.append(Unreachable("No API server."))
    listing = read_json(fairlead, "ls shop/data")
    assert (listing["warnings"], listing["volumes"][0]["missing_claim"]) == (["No API server."], False)
    assert world.bucket
    assert fairlead("volume", "password", DATA.claim).out == derive_password(world.bucket, "repo") + "\n"
    assert re.search("ExportVolumePassword.*claim=shop/data", fairlead("audit", "ls").out)


def test_previews_and_invalid_requests_start_nothing(world: World, fairlead: Run) -> None:
    preview = fairlead("volume", "restore", DATA.claim, "--node", "lab-3", "--dry-run", "-y").out
    assert all(term in preview for term in ("2 h ago", "5 MiB", "freeze", "lab-3", "lab-2", "shop/db-0")), preview
    for command in ("backup --all", "move shop/data --to lab-3"):
        assert [item["claim"] for item in read_json(fairlead, f"{command} -y --dry-run")["operations"]] == [DATA.claim]
    for claim in ("", "data", "a/..", "a/b/c", "a/b?x", "a/b\n", "a.b/c", "A/b", f"{'a' * 64}/b", f"a/{'b' * 254}"):
        fairlead("volume", "restore", DATA.claim, "--to", claim, "-y").expect_error(
            "NAMESPACE/NAME" if claim else "--to"
        )
    for command in (
        "restore shop/data",
        "restore -y",
        "restore shop/data --missing -y",
        "backup",
        "backup shop/data x/y",
    ):
        fairlead("volume", *command.split()).expect_error()
    assert world.list_operations() == []


def test_consent_applies_to_the_preview(world: World, fairlead: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    def add_backup(_: str) -> None:
        world.backups.insert(0, replace(BACKUP, id=str(len(world.backups)), created_at=time.time()))

    monkeypatch.setattr(volume_changes, "require_consent", add_backup)
    world.nodes_with_data.clear()
    assert read_json(fairlead, "restore shop/data")["operations"][0]["backup"]["id"] == BACKUP.id
    fairlead("volume", "restore", "--missing").expect_error("preview")
    assert len(world.list_operations()) == 1


def test_restore_undo_during_a_backup_and_confirm(world: World, fairlead: Run) -> None:
    assert "volume confirm shop/data" in fairlead("volume", "restore", DATA.claim, "-y").out
    world.errors["back-up"] = Unreachable("No bucket.")
    read_json(fairlead, "backup shop/data --no-wait")
    [undo] = read_json(fairlead, "undo shop/data -y")["operations"]
    assert (undo["action"], undo["phase"]) == ("undo", "await-confirmation")
    assert undo["previous_path"] in fairlead("volume", "confirm", DATA.claim, "--dry-run").out
    assert read_json(fairlead, "confirm shop/data -y")["operations"][0]["phase"] == "succeeded"
    world.errors = {"verify": Refused("Damaged.")}
    fairlead("volume", "backup", "--all").expect_error("Damaged.")
    assert "Damaged." in fairlead("volume", "ls").out
    assert "fairlead" not in {item.principal for item in world.list_operations()}


def test_a_stuck_move_can_be_interrupted_and_canceled(
    world: World, fairlead: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.errors["stage"] = Unreachable("No bucket.")
    with monkeypatch.context() as patch:
        patch.setattr(
            "fairlead_cli.framework.volume_operations.print_err", lambda line: "No bucket." in line and interrupt()
        )
        result = fairlead("volume", "move", DATA.claim, "--to", "lab-3", "-y")
        watch, cancel = re.findall("`fairlead volume (.+?)`", result.err)[-2:]
        assert (result.code, fairlead("volume", *watch.split()).code) == (130, 130)
    assert read_json(fairlead, f"{cancel} --dry-run")["operations"][0]["phase"] == "stage"
    assert read_json(fairlead, f"{cancel} -y")["operations"][0]["phase"] == "failed"


def test_a_lost_node_can_be_forgotten_during_the_suggested_move(
    world: World, fairlead: Run, beside: ThreadedServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    impact = NodeImpact("lab-2", (StrandedVolume(DATA.name, DATA.claim, DATA.path, "Bound"),))
    monkeypatch.setattr("fairlead_controller.api.services.nodes.inspect_departure", lambda *_, **__: resolve(impact))
    world.errors["stage"] = Unreachable("No bucket.")
    beside.do(world.lab.connect("lab-4", ""))
    result = fairlead("node", "replace", "lab-2", "--dry-run", "--no-move-volumes")
    [move] = re.findall("fairlead volume (.+)", result.out)
    read_json(fairlead, f"{move.replace('NODE', 'lab-3')} -y --no-wait")
    beside.do(world.lab.disconnect("lab-2"))
    beside.server.ahead += 61
    result = fairlead("node", "forget", "lab-2", "-y")
    assert (result.code, "volume restore --missing --cluster lab" in result.err) == (0, True), result


@pytest.mark.parametrize(("mode", "code"), [("false", 0), ("", 1)])
def test_snapshot_restore_waits_and_reports_skipped_volumes(
    world: World, fairlead: Run, monkeypatch: pytest.MonkeyPatch, mode: str, code: int
) -> None:
    monkeypatch.setattr(volume_changes, "RETRY_SECONDS", 0)
    world.volumes, world.nodes_with_data = [replace(CACHE, mode=mode), DATA], set()
    world.outages.append(Unreachable("No API server."))
    result = fairlead(*RESTORE_ALL, "-o", "json")
    [restored] = json.loads(result.out)["volumes"]["operations"]
    assert (result.code, restored["phase"], CACHE.claim in result.err) == (code, "succeeded", True)


def test_snapshot_restore_never_omits_volumes_silently(
    world: World, fairlead: Run, beside: ThreadedServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    fairlead(*RESTORE_ALL, "--no-wait").expect_error("--no-wait")
    assert len(beside.store(lambda stored: stored.operations.all("lab"))) == 1
    monkeypatch.setattr("fairlead_cli.framework.operation.follow_operation", interrupt)
    result = fairlead(*RESTORE_ALL)
    assert (result.code, "volume restore --missing --cluster lab" in result.err) == (130, True)


@pytest.mark.parametrize("volumes", [[], [replace(DATA, name="pv-fresh")]])
def test_restore_missing_names_backups_without_a_volume(world: World, fairlead: Run, volumes: list[Volume]) -> None:
    def list_suggestions() -> list[str]:
        result = fairlead("volume", "restore", "--missing", "-y")
        assert result.code == 0, result
        return re.findall("`fairlead volume (restore .+?)`", result.out + result.err)

    assert list_suggestions() == []
    world.volumes = volumes
    [command] = list_suggestions()
    assert world.list_operations() == []
    if volumes:
        assert read_json(fairlead, f"{command} -y")["operations"][0]["backup"]["id"] == BACKUP.id
        assert list_suggestions() == []


def test_script_that_names_each_claim_of_a_pod_changes_them_once(world: World, fairlead: Run) -> None:
    world.volumes = [DATA, replace(DATA, claim="shop/wal", name="pv-3")]
    world.backups = [replace(BACKUP, partners=("shop/wal",))]
    assert "shop/wal" in read_json(fairlead, "restore shop/data --only --dry-run")["warnings"][0]
    for command in ("move {} --to lab-3", "undo {}", "confirm {}"):
        first, second = (
            read_json(fairlead, f"{command.format(item.claim)} -y")["operations"] for item in world.volumes
        )
        assert [item["claim"] for item in first] == ["shop/data", "shop/wal"]
        assert [item["id"] for item in second] == [first[1]["id"]]
    assert len(world.list_operations()) == 4


def test_confirm_keeps_a_copy_that_is_found_during_the_request(
    world: World, fairlead: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    read_json(fairlead, "restore shop/data -y")
    found = replace(world.list_operations()[0], id="found")

    async def find_copy(*_: object) -> None:
        await world.lab.server.store.write(lambda stored: stored.volume_operations.put(found))

    monkeypatch.setattr("fairlead_controller.volumes.manager.check_contents_remain", find_copy)
    read_json(fairlead, "confirm shop/data -y")
    assert found in world.list_operations()
