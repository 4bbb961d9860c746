"""The warnings about volume backups, restores and moves."""

import re
from dataclasses import replace
from math import inf
from pathlib import Path

import pytest

from fairlead_controller.model.backups import volumes as model
from fairlead_controller.plan.operations.volumes import PHASES, abandon_operation, fail_operation
from fairlead_controller.plan.status.volume_health import BackupProblem, assess_volumes
from fairlead_testing.planner.concerns import list_volume_concerns
from fairlead_testing.planner.world import build_cluster

NOW, HOUR = 1_800_000_000.0, 3600
VOLUME = model.Volume("shop/db", "pvc-1", "lab-1", "/data")


def build_operation(action, phase, hours=0.0, error=""):
    action, phase = model.VolumeAction(action), model.VolumePhase(phase)
    return model.VolumeOperation(
        "op", "lab", action, phase, VOLUME, "lab-1", error=error, updated_at=NOW - hours * HOUR
    )


def list_warnings(status):
    return list_volume_concerns(build_cluster(), status, NOW)


def assess(hours=None, verified_at=1.0, is_suspect=False, scheduled=True, since=0.0, volumes=(VOLUME,), **inventory):
    """Assess a daily schedule. `hours` is the age of the only backup."""
    backup = model.VolumeBackup("b", NOW - (hours or 0) * HOUR, model.BackupMethod.FREEZE, verified_at=verified_at)
    repository = model.VolumeRepository("path", VOLUME, (backup,) if hours else (), is_suspect=is_suspect)
    cluster = build_cluster(backups={"volumes": scheduled})
    return assess_volumes(cluster, model.VolumeInventory(volumes, (repository,), **inventory), {}, since, NOW)


@pytest.mark.parametrize(
    ("facts", "problem"),
    [
        ({}, "missing"),
        ({"scheduled": False}, None),
        ({"since": NOW - 1800}, None),
        ({"volumes": [replace(VOLUME, created_at=NOW - 1800)]}, None),
        ({"volumes": [replace(VOLUME, mode="false")]}, None),
        ({"hours": 1, "volumes": [replace(VOLUME, name="recreated")]}, "missing"),
        ({"hours": 24.5}, None),
        ({"hours": 26}, "old"),
        ({"hours": -1000}, "old"),
        ({"hours": 26, "since": NOW - 1800}, None),
        ({"hours": 2, "verified_at": 0.0}, "unverified"),
        ({"hours": 1, "is_suspect": True}, "suspect"),
        ({"since": NOW, "operations": [build_operation("backup", "failed", 30, "Full.")]}, "failed"),
        ({"scheduled": False, "operations": [build_operation("backup", "failed", 30, "Full.")]}, None),
    ],
)
def test_backup_problem(facts, problem):
    status = assess(**facts)
    assert (status.volumes[0].problem, len(list_warnings(status))) == (problem, bool(problem))


@pytest.mark.parametrize(("hours", "verified_at", "problem"), [(1, 1.0, None), (1, 0.0, "failed"), (3, 1.0, "failed")])
def test_bucket_decides_whether_a_backup_from_a_restored_database_failed(hours, verified_at, problem):
    running = replace(build_operation("backup", PHASES[model.VolumeAction.BACKUP][0]), created_at=NOW - 2 * HOUR)
    assert assess(hours, verified_at, operations=[abandon_operation(running)]).volumes[0].problem == problem
    assert assess(hours, verified_at, operations=[fail_operation(running, "Full.")]).volumes[0].problem == "failed"


def test_failed_cleanup_is_reported_without_a_schedule():
    record = model.VolumeRepository("path", VOLUME, needs_prune=True, cleanup_error="No restic.")
    [concern] = list_warnings(assess_volumes(build_cluster(), model.VolumeInventory((), (record,)), {}, 0.0, NOW))
    assert (concern.subject, concern.warning) == ("volume-cleanup", True)


def test_volumes_with_the_same_problem_share_a_warning():
    [concern] = list_warnings(assess(volumes=[VOLUME, replace(VOLUME, claim="shop/files")]))
    assert "shop/db and shop/files" in concern.reason


def test_unusable_bucket_is_reported_instead_of_missing_backups_once_the_schedule_has_run():
    assert [concern.subject for concern in list_warnings(assess(bucket_error="Denied."))] == ["volume-storage"]
    for facts in ({"scheduled": False}, {"since": NOW - 10}):
        assert list_warnings(assess(bucket_error="Denied.", cluster_error="Unreachable.", **facts)) == ()


@pytest.mark.parametrize(
    ("moves", "warns"),
    [
        ([("failed", 1, "Full.")], True),
        ([("failed", 25, "Full.")], False),
        ([("failed", 1, "Canceled by anna.")], False),
        ([("failed", 1, "Full."), ("succeeded",)], False),
        ([("stage", 1)], False),
        ([("install", 1)], True),
        ([("await-confirmation", 23)], False),
        ([("await-confirmation", 25)], True),
        ([("await-confirmation", 0, "The database was restored.")], True),
    ],
)
def test_operation_warning_needs_no_schedule(moves, warns):
    status = assess(scheduled=False, operations=[build_operation("move", *move) for move in moves])
    assert [concern.subject for concern in list_warnings(status)] == ["volume"] * warns


@pytest.mark.parametrize(("started_at", "warns"), [(inf, False), (NOW - HOUR, False), (NOW - 7 * HOUR, True)])
def test_time_in_the_queue_is_not_a_stuck_restore(started_at, warns):
    inventory = model.VolumeInventory(operations=(build_operation("restore", "stage", 10),))
    status = assess_volumes(build_cluster(), inventory, {}, 0.0, NOW, start_times={"op": started_at})
    assert bool(list_warnings(status)) == warns


def test_each_backup_problem_has_an_alert():
    rules = (Path(__file__).parents[3] / "deploy/monitoring/fairlead-alerts.yaml").read_text()
    patterns = re.findall(r'fairlead_volume_backup_problem{problem=~?"(.*?)"', rules)
    assert set("|".join(patterns).split("|")) == set(BackupProblem)
