"""`fairlead backup` reports every gap, and `fairlead backup now` backs up everything that it can."""

from __future__ import annotations

import json
from dataclasses import replace
from itertools import chain, repeat
from unittest.mock import AsyncMock, Mock

import pytest
import yaml

from fairlead.api.v1 import clusters_pb2, concerns_pb2, snapshots_pb2, volumes_pb2
from fairlead_cli.commands import backup_now, backups
from fairlead_controller.model.backups.s3_settings import S3Settings
from fairlead_controller.model.backups.volumes import CopyHolder
from fairlead_controller.model.disk_usage import ControllerBackup, ControllerBackupStatus
from fairlead_controller.volumes.repositories.holders import CopyHolders
from fairlead_testing.controller.snapshot_agent import run_snapshot_agent
from fairlead_testing.controller.volume_world import DATA, World
from fairlead_wire.errors import FairleadError, Refused

BACKUP = ControllerBackup("s3://bucket/fleet/controller/1.db.enc", 1000.0)


@pytest.fixture
def world(beside, monkeypatch, tmp_path):
    """A cluster with volumes. Its agents cannot create snapshots."""
    monkeypatch.setattr(backup_now, "_create_snapshot", lambda *_: backup_now.Outcome("Created.", ["lab-1"]))
    return World(beside, monkeypatch, tmp_path)


@pytest.fixture
def agent(beside, fairlead, spec, monkeypatch):
    """The agent of a cluster that has snapshots, but no volumes."""
    monkeypatch.setattr(backup_now, "POLL_SECONDS", 0.01)
    for name in ("_back_up_volumes", "_copy_volumes"):
        monkeypatch.setattr(backup_now, name, lambda *_: backup_now.Outcome("No volumes.", []))
    fake = beside.agent("lab-1")
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    return beside.do(beside.keep(run_snapshot_agent(fake, is_current=True)))


@pytest.fixture
def controller_backups(beside, monkeypatch):
    fake = AsyncMock(get_status=Mock(return_value=ControllerBackupStatus(True, BACKUP)))
    fake.create.return_value = BACKUP
    fake.check_storage.return_value = False
    monkeypatch.setitem(vars(beside.server.deps), "controller_backups", fake)
    return fake


@pytest.fixture
def s3(beside, controller_backups):
    beside.store(lambda stored: stored.s3_settings.put(S3Settings("bucket", "id", "secret", "https://s3.invalid")))
    beside.server.storages.with_s3 = True


def read_coverage(fairlead, *words):
    result = fairlead("backup", *words, "-o", "json")
    assert result.code == 0, result
    return {item["kind"]: item for item in json.loads(result.out)["coverage"]}


def list_gaps(fairlead):
    return {kind: [gap["code"] for gap in item["gaps"]] for kind, item in read_coverage(fairlead).items()}


def back_up(fairlead):
    result = fairlead("backup", "now", "-o", "json")
    return result.code, {part["kind"]: part["state"] for part in json.loads(result.out)["parts"]}


def test_every_spelling_shows_the_coverage(fairlead):
    for words in ((), ("show",), ("ls",), ("status",)):
        assert [*read_coverage(fairlead, *words)] == ["controller", "images", "key"]
    assert "backup set-s3" in fairlead("backup").out
    assert fairlead("backup", "-o", "json", "now").code == 1


def test_without_s3_a_snapshot_is_created(agent, fairlead):
    assert "no-snapshot" in list_gaps(fairlead)["etcd"]
    code, states = back_up(fairlead)
    assert (code, states["etcd"], states["controller"], len(agent.names)) == (0, "succeeded", "not-covered", 1)
    etcd = read_coverage(fairlead)["etcd"]
    assert (etcd["locations"][0], etcd["off_site"]["state"]) == ("nodes/lab-1", "no_storage")
    assert fairlead("backup", "snapshot", "verify", agent.names[0]).code == 0
    assert read_coverage(fairlead)["etcd"]["verified"]


@pytest.fixture
def holders(monkeypatch):
    """The nodes that can store copies."""
    holders = [CopyHolder("lab-1", 1 << 40), CopyHolder("lab-2", 1 << 40)]
    monkeypatch.setattr(CopyHolders, "describe", lambda *_: tuple(holders))
    return holders


@pytest.mark.parametrize("cause", ["no space", "damage"])
def test_without_s3_a_volume_that_is_not_copied_is_a_failure(world, holders, fairlead, cause):
    if cause == "no space":
        holders[:] = [CopyHolder("lab-1"), CopyHolder("lab-2")]
    else:
        world.errors["verify"] = Refused("Damaged.")
    code, states = back_up(fairlead)
    assert (code, states["etcd"], states["volumes"]) == (1, "succeeded", "failed")


def test_without_s3_a_shared_volume_is_not_covered(world, holders, fairlead):
    world.volumes = [replace(DATA, node="")]
    code, states = back_up(fairlead)
    assert (code, states["volumes"]) == (0, "not-covered")


def test_without_s3_volumes_are_copied_but_not_off_site(world, holders, fairlead):
    code, states = back_up(fairlead)
    assert (code, states["volumes"]) == (0, "succeeded")
    assert [(item.claim, item.holder) for item in world.list_operations()] == [(DATA.claim, "lab-1")]
    assert list_gaps(fairlead)["volumes"] == ["no-s3", "volumes-not-scheduled", "volumes-excluded"]


def test_snapshot_is_in_s3_when_the_command_returns(agent, s3, fairlead):
    assert back_up(fairlead)[0] == 0
    assert "s3" in read_coverage(fairlead)["etcd"]["locations"]


def test_with_s3_volumes_and_the_controller_are_backed_up(world, s3, fairlead):
    covered = dict.fromkeys(("etcd", "volumes", "controller"), "succeeded")
    assert back_up(fairlead) == (0, {**covered, "images": "not-covered"})
    assert [item.claim for item in world.list_operations()] == [DATA.claim]
    coverage = read_coverage(fairlead)
    assert coverage["volumes"]["locations"] == coverage["controller"]["locations"] == ["s3"]
    assert list_gaps(fairlead)["images"] == ["images-not-included"]


def test_failed_volume_does_not_stop_the_other_parts(world, s3, fairlead):
    world.errors["verify"] = Refused("Damaged.")
    code, states = back_up(fairlead)
    assert (code, states["volumes"], states["controller"]) == (1, "failed", "succeeded")


@pytest.mark.parametrize(
    ("change", "state"),
    [
        ({}, "succeeded"),
        ({"notes": ["Fairlead cannot back up shop/nfs."]}, "not-covered"),
        ({"skipped": [{"claim": "shop/cache", "excluded": True}]}, "not-covered"),
    ],
)
def test_volumes_that_are_all_left_out_are_not_covered(world, s3, fairlead, monkeypatch, change, state):
    monkeypatch.setattr(backup_now, "send_request", lambda *_: volumes_pb2.BackUpVolumesResponse(change=change))
    code, states = back_up(fairlead)
    assert (code, states["volumes"]) == (0, state)


def test_interrupt_starts_no_other_part(world, s3, controller_backups, fairlead, monkeypatch):
    monkeypatch.setattr(backup_now, "follow_operations", Mock(side_effect=KeyboardInterrupt))
    result = fairlead("backup", "now")
    assert (result.code, controller_backups.create.called) == (130, False)
    assert "backup now`" in result.err


def test_gap_is_not_repeated_as_a_concern(world, fairlead, monkeypatch):
    concerns = [
        concerns_pb2.Concern(code=code, cluster=f"clusters/{cluster}", reason=f"From {cluster}.")
        for code, cluster in (("snapshots-not-scheduled", "lab"), ("snapshots-not-scheduled", "other"))
    ]
    list_clusters = backups.list_clusters

    async def list_unscheduled(client):
        clusters = await list_clusters(client)
        clusters[0].backups.interval_seconds = 0
        return clusters

    monkeypatch.setattr(backups, "list_clusters", list_unscheduled)
    monkeypatch.setattr(backups, "list_concerns", AsyncMock(return_value=concerns))
    text = fairlead("backup").out
    assert ("From lab." in text, "From other." in text) == (False, True)


def test_snapshot_that_does_not_reach_s3_is_a_failure(beside, agent, s3, fairlead, monkeypatch):
    beside.server.storages.with_s3 = False
    monkeypatch.setattr(backup_now, "UPLOAD_TIMEOUT_SECONDS", 0.0)
    code, states = back_up(fairlead)
    assert (code, states["etcd"], states["volumes"]) == (1, "failed", "succeeded")


def test_dry_run_backs_up_nothing(world, s3, controller_backups, fairlead):
    parts = json.loads(fairlead("backup", "now", "--dry-run", "-o", "json").out)["parts"]
    assert [part["kind"] for part in parts if part["state"] == "planned"] == ["etcd", "volumes", "controller"]
    assert (world.list_operations(), controller_backups.create.called) == ([], False)


def test_terminal_user_can_decline_the_freeze(world, s3, fairlead, monkeypatch):
    monkeypatch.setattr("fairlead_cli.framework.prompts.is_interactive", lambda: True)
    assert (fairlead("backup", "now").code, world.list_operations()) == (1, [])
    assert fairlead("backup", "now", "-y").code == 0


def test_set_s3_names_the_missing_volume_setting(world, controller_backups, fairlead, tmp_path):
    fairlead("volume", "ls")
    (secret := tmp_path / "secret").write_text("secret")
    result = fairlead("backup", "set-s3", "s3://bucket", "--access-key-id", "id", "--secret-key-file", str(secret))
    assert result.code == 0
    assert "backups: {volumes: true}" in result.err


@pytest.mark.parametrize(
    ("fault", "expected"),
    [
        ({}, (0, "succeeded", "passed")),
        ({"failure": "The database is corrupt."}, (1, "failed", "damaged")),
        ({"verification_error": "Too little memory."}, (0, "succeeded", "not-run")),
    ],
)
def test_new_snapshot_is_verified(agent, fairlead, fault, expected):
    vars(agent).update(fault)
    result = fairlead("backup", "now", "-o", "yaml")
    etcd = yaml.safe_load(result.out)["parts"][0]
    assert (result.code, etcd["state"], etcd["verification"]) == expected
    assert all(cause in result.err for cause in fault.values())
    assert ("snapshot-unverified" in list_gaps(fairlead)["etcd"]) is bool(fault)


def test_old_agent_leaves_the_snapshot_unverified(beside, fairlead, spec, monkeypatch):
    monkeypatch.setattr(backup_now, "_copy_volumes", lambda *_: backup_now.Outcome("No volumes.", []))
    fake = beside.agent("lab-1")
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    beside.do(beside.keep(run_snapshot_agent(fake)))
    result = fairlead("backup", "now", "-o", "json")
    assert (result.code, json.loads(result.out)["parts"][0]["verification"]) == (0, "not-run")


def test_snapshot_has_one_progress_line(beside, agent, s3, fairlead, monkeypatch):
    monkeypatch.setattr(backup_now, "_is_in_s3", Mock(side_effect=chain([False, False], repeat(True))))
    monkeypatch.setattr(backup_now, "_back_up_controller", lambda *_: backup_now.Outcome("Stored.", []))
    assert len(fairlead("backup", "now").err.splitlines()) == 1


@pytest.mark.parametrize(("grace_seconds", "state"), [(60.0, "succeeded"), (-60.0, "failed")])
def test_listed_upload_failure_counts_only_after_a_grace_period(agent, s3, fairlead, monkeypatch, grace_seconds, state):
    failing = clusters_pb2.Cluster(backups={"failing_steps": ["copy-to-s3"]})
    get_cluster = AsyncMock(return_value=failing)
    monkeypatch.setattr(backup_now, "get_cluster", get_cluster)
    monkeypatch.setattr(backup_now, "_is_in_s3", lambda _: get_cluster.call_count > 2)
    monkeypatch.setattr(backup_now, "UPLOAD_GRACE_SECONDS", grace_seconds, raising=False)
    assert back_up(fairlead)[1]["etcd"] == state


def test_set_s3_reports_the_test_first(controller_backups, fairlead, monkeypatch, tmp_path):
    printed = []
    monkeypatch.setattr(backups, "print_err", printed.append)
    monkeypatch.setattr(backups, "print_result", lambda _output, _document, render: printed.append(render()))
    (secret := tmp_path / "secret").write_text("secret")
    fairlead("backup", "set-s3", "s3://bucket", "--access-key-id", "id", "--secret-key-file", str(secret))
    assert "test passed" in printed[0]
    assert "s3://bucket" in printed[1]


def test_s3_copy_that_the_verification_discards_is_awaited(monkeypatch):
    monkeypatch.setattr(backup_now, "POLL_SECONDS", 0.0)
    monkeypatch.setattr(backup_now, "run_with_client", lambda *_: clusters_pb2.Cluster())
    discarded = snapshots_pb2.Snapshot(name="snapshots/lab-1", copies=[{"location": "controller"}])
    uploaded = snapshots_pb2.Snapshot(name=discarded.name, copies=[*discarded.copies, {"location": "s3"}])

    def create(listed):
        responses = [
            snapshots_pb2.CreateSnapshotResponse(snapshot=uploaded),
            snapshots_pb2.VerifySnapshotResponse(snapshot=discarded),
            snapshots_pb2.ListSnapshotsResponse(snapshots=[listed]),
        ]
        return backup_now._create_snapshot(Mock(call=Mock(side_effect=responses)), "lab", has_s3=True)

    assert "S3" in create(uploaded).message
    monkeypatch.setattr(backup_now, "UPLOAD_TIMEOUT_SECONDS", 0.0)
    with pytest.raises(FairleadError, match="is not in S3"):
        create(discarded)
