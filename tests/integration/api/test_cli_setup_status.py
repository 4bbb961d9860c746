"""`status` shows the off-site backups, and lists the tasks of `install` until each is done or declined."""

from __future__ import annotations

import json
import re
import time
from dataclasses import replace
from datetime import datetime
from unittest.mock import AsyncMock, Mock

import pytest

from fairlead_cli.install.remaining_tasks import SetupTask, store_tasks
from fairlead_cli.local_state import contexts
from fairlead_cli.local_state.recovery_files import get_recovery_directory
from fairlead_controller.model.backups import volumes as model
from fairlead_controller.model.backups.s3_settings import S3Settings
from fairlead_controller.model.backups.snapshot import CopyLocation, SnapshotCopy
from fairlead_controller.model.disk_usage import ControllerBackup, ControllerBackupStatus
from fairlead_testing.planner.snapshot_records import build_snapshot_record
from fairlead_wire.security.identity import Role

STORAGE = S3Settings("bucket", "id", "secret", "https://s3.invalid")
KEYS = ["backups", "volumes", "https", "dashboard", "admin"]
TASKS = [SetupTask(key, f"Title of {key}", f"command-for-{key}", "lab") for key in KEYS]
DB, FILES, CACHE = (model.Volume(f"shop/{name}", name, "lab-1", "/data") for name in ("db", "files", "cache"))


def read_status(fairlead, *options):
    result = fairlead(*options, "status", "-o", "json")
    assert result.code == 0, result
    return json.loads(result.out)


def list_tasks(fairlead, *options):
    return list(read_status(fairlead, *options).get("remaining", ()))


def read_backups(fairlead):
    """Return the state and the Unix time of each kind of backup."""
    return {
        item["kind"]: (item["state"], item["backup_time"] and datetime.fromisoformat(item["backup_time"]).timestamp())
        for item in read_status(fairlead)["clusters"][0]["off_site_backups"]
    }


def set_volumes(beside, *repositories):
    inventory = model.VolumeInventory((DB, FILES, replace(CACHE, mode="false")), repositories)
    manager = beside.server.deps.volumes
    manager.get_inventory, manager.refresh = AsyncMock(return_value=inventory), AsyncMock()


def enable_volume_backups(fairlead, spec):
    spec.write_text(spec.read_text() + "  backups: {volumes: true}\n")
    assert fairlead("apply", "-f", "cluster.yaml").code == 0


def test_off_site_backups_count_only_copies_in_s3(beside, fairlead, cluster, spec, monkeypatch):
    now = int(time.time())
    set_volumes(beside)
    beside.store(lambda stored: stored.snapshots.put(build_snapshot_record(time.time())))
    assert read_backups(fairlead) == dict.fromkeys(("volumes", "etcd", "controller", "images"), ("no_storage", None))
    assert "2 volumes" in fairlead("status").out

    beside.store(lambda stored: stored.s3_settings.put(STORAGE))
    assert read_backups(fairlead) == {
        "volumes": ("not_scheduled", None),
        "etcd": ("scheduled", None),
        "controller": ("scheduled", None),
        "images": ("not_scheduled", None),
    }

    enable_volume_backups(fairlead, spec)
    verified = model.VolumeBackup("a", now - 900, model.BackupMethod.FREEZE, verified_at=1.0)
    set_volumes(beside, model.VolumeRepository("db", DB, (verified,)))
    uploaded = build_snapshot_record(time.time(), (SnapshotCopy(CopyLocation.S3),))
    storages = beside.server.storages
    storages.s3.records[uploaded.name], storages.s3.contents[uploaded.name], storages.with_s3 = uploaded, b"", True
    beside.store(lambda stored: stored.snapshots.put(uploaded))
    status = ControllerBackupStatus(True, ControllerBackup("s3://bucket/backup", now - 300))
    monkeypatch.setitem(vars(beside.server.deps), "controller_backups", Mock(get_status=lambda: status))
    assert read_backups(fairlead) == {
        "volumes": ("scheduled", now - 900),
        "etcd": ("scheduled", uploaded.created_at),
        "controller": ("scheduled", now - 300),
        "images": ("not_scheduled", None),
    }
    assert re.search("^Volumes .* 1 of 2", fairlead("status").out, re.M)


@pytest.fixture
def tasks_path(beside, cluster):
    set_volumes(beside)
    store_tasks(contexts.find("test"), TASKS)
    return get_recovery_directory(contexts.find("test").fleet_id) / "tasks.json"


def test_task_stays_listed_until_it_is_done(beside, fairlead, spec, tasks_path):
    assert read_status(fairlead)["remaining"] == {task.key: task.command for task in TASKS}
    for command in ("status", "status --cluster lab", "why"):
        result = fairlead(*command.split())
        assert (result.code, re.findall(r"command-for-(\w+)", result.out)) == (0, KEYS), command
    assert "command-for" not in fairlead("why", "lab-1").out

    beside.store(lambda stored: stored.s3_settings.put(STORAGE))
    assert list_tasks(fairlead) == KEYS[1:]
    enable_volume_backups(fairlead, spec)
    assert list_tasks(fairlead) == KEYS[2:]


def test_declined_task_stays_declined_after_another_installation(fairlead, tasks_path):
    fairlead("status", "--decline", "admin", "--decline", "htps").expect_error("htps", "https")
    assert list_tasks(fairlead) == KEYS
    result = fairlead("status", "--decline", "https", "--decline", "backups")
    assert (result.code, re.findall(r"command-for-(\w+)", result.out)) == (0, ["volumes", "dashboard", "admin"])
    store_tasks(contexts.find("test"), TASKS)
    assert list_tasks(fairlead) == ["volumes", "dashboard", "admin"]
    assert fairlead("status", *(f"--decline={key}" for key in KEYS)).code == 0
    assert "remaining" not in read_status(fairlead)


def test_viewer_does_not_complete_the_tasks_that_it_cannot_check(beside, fairlead, tasks_path):
    beside.context("viewer", Role.VIEWER)
    assert "admin" not in list_tasks(fairlead, "--context", "viewer")
    assert list_tasks(fairlead) == KEYS


@pytest.mark.parametrize(
    ("role", "clusters", "listed"),
    [
        (Role.VIEWER, (), ["notifications"]),
        (Role.OPERATOR, (), ["notifications"]),
        (Role.ADMIN, ("lab",), []),
        (Role.ADMIN, (), ["notifications", "admin"]),
    ],
)
def test_checking_the_tasks_causes_no_denied_call(beside, fairlead, tasks_path, caplog, role, clusters, listed):
    context = contexts.find("test")
    store_tasks(context, [SetupTask(key, key, key, "lab") for key in ("notifications", "admin")])
    user = beside.server.authority.issue_user("anna", role, clusters=clusters)
    contexts.save(replace(context, name="other", certificate=user.chain.decode(), key=user.key.decode()))
    caplog.clear()
    assert list_tasks(fairlead, "--context", "other") == listed
    assert [record for record in caplog.records if record.name.endswith(".authorization")] == []


def test_damaged_file_has_no_tasks(fairlead, tasks_path):
    entry = vars(TASKS[0])
    documents = (None, {"a": 1}, [1], [{"key": "https"}], [entry | {"key": "newer"}], [entry | {"cluster": ["lab"]}])
    for content in (b"", b"\xff\x00", b'[{"key": "ht', *(json.dumps(document).encode() for document in documents)):
        tasks_path.write_bytes(content)
        assert (list_tasks(fairlead), fairlead("why").code) == ([], 0), content
        assert fairlead("status", "--decline", "https").code == 0, content


def test_command_that_names_a_former_node_is_withdrawn(fairlead, tasks_path):
    for nodes, is_listed in (("lab-1", True), ("lab-1 replaced", False)):
        store_tasks(contexts.find("test"), [SetupTask("https", "HTTPS", f"install {nodes}", "lab", nodes=nodes)])
        assert (read_status(fairlead)["remaining"]["https"] == f"install {nodes}") is is_listed
