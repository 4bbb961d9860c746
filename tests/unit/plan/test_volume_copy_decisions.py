"""Where a volume's copies are stored, when they are deleted, and when they cause a warning."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from fairlead_controller.model.backups import volumes as model
from fairlead_controller.model.backups.volume_coverage import NoBackupReason, UnsupportedVolume
from fairlead_controller.model.edition import Edition
from fairlead_controller.plan.operations.copy_expiry import CopyUse, judge_repository
from fairlead_controller.plan.operations.copy_placement import (
    choose_holder,
    choose_urgent_holder,
    get_copy_schedule,
    reserve_room,
    wants_copies,
)
from fairlead_controller.plan.operations.copy_space import list_surplus_copies
from fairlead_controller.plan.status.volume_copy_health import assess_copies
from fairlead_controller.volumes.cluster.cluster_access import ClusterAccess
from fairlead_controller.volumes.planning.confirmation import choose_undone
from fairlead_testing.planner.world import build_cluster
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason

SIZE, NOW = 1 << 30, 100_000
CLUSTER = replace(build_cluster(), edition=Edition.VERSION_0_6)
VOLUME = model.Volume("default/data", "pvc-1", "a", "/data")
COPY = model.VolumeBackup("1", NOW - 60, model.BackupMethod.IDLE, SIZE, SIZE, verified_at=NOW)
A, B, C = (model.CopyHolder(name, room * SIZE) for name, room in (("a", 9), ("b", 4), ("c", 5)))
OFFLINE = replace(B, error="offline")


def build_record(holder, **changes):
    return model.VolumeRepository(f"volumes/lab/{holder}+1", VOLUME, (replace(COPY, **changes),))


def build_inventory(holders, *records):
    return model.VolumeInventory((VOLUME,), records, holders=holders)


@pytest.mark.parametrize(
    ("holders", "current", "expected"),
    [
        ((A, B, C), "a", "c"),
        ((A, B, C), "b", "b"),
        ((A, B, replace(C, is_stable=False)), "a", "b"),
        ((A, B, replace(C, is_member=False)), "a", "b"),
        ((A, replace(C, is_member=False)), "a", "c"),
        ((A, replace(B, room_bytes=0), replace(C, room_bytes=2 * SIZE)), "b", "b"),
        ((A, OFFLINE, C), "b", Reason.NODE_AWAY),
        ((A, replace(OFFLINE, was_listed=False), C), "a", Reason.NODE_AWAY),
        ((A, replace(B, room_bytes=SIZE - 1)), "a", Reason.DISK_FULL),
        ((A,), "a", "a"),
        ((A, replace(OFFLINE, is_lost=True)), "a", Reason.STORAGE_FAILED),
    ],
)
def test_holder(holders, current, expected):
    try:
        result = choose_holder(build_inventory(holders, build_record(current)), [VOLUME])
    except Refused as error:
        result = error.reason
    assert result == expected


@pytest.mark.parametrize(
    ("holder", "newer", "expected"),
    [
        (B, {}, CopyUse.REPLACED),
        (OFFLINE, {}, CopyUse.NEEDED),
        (B, {"verified_at": 0}, CopyUse.NEEDED),
        (B, {"size": 1}, CopyUse.UNUSED),
    ],
)
def test_only_an_intact_copy_of_similar_size_replaces_another(holder, newer, expected):
    old = build_record("c", created_at=1)
    inventory = build_inventory((A, holder, replace(C, room_bytes=0)), old, build_record("b", **newer))
    assert judge_repository(CLUSTER, inventory, old, 10**6) is expected


def test_replaced_repository_keeps_its_history_while_its_node_has_room():
    old = build_record("c", created_at=1)
    assert judge_repository(CLUSTER, build_inventory((A, B, C), old, build_record("b")), old, NOW) is CopyUse.UNUSED


@pytest.mark.parametrize(
    ("holders", "expected"),
    [
        ((A, B, C), "b"),
        ((A, OFFLINE, C), "c"),
        ((A, replace(B, room_bytes=0), replace(C, room_bytes=SIZE)), "c"),
        ((A, OFFLINE), "a"),
        ((A, replace(B, room_bytes=0)), "a"),
    ],
)
def test_copy_before_a_release_uses_any_node_with_room(holders, expected):
    assert choose_urgent_holder(build_inventory(holders, build_record("b")), [VOLUME]) == expected


def test_copies_of_a_claim_without_its_persistent_volume_are_needed():
    lost = UnsupportedVolume(VOLUME.claim, VOLUME.name, NoBackupReason.LOST)
    assert judge_repository(CLUSTER, model.VolumeInventory(unsupported=(lost,)), build_record("b"), 0) is CopyUse.NEEDED


@pytest.mark.parametrize(
    ("holders", "age", "since", "has_problem"),
    [
        ((A, B), 7000, 0, False),
        ((A, B), 7300, 0, True),
        ((A, B), 7300, NOW, False),
        pytest.param((A, OFFLINE), 60, 0, False, id="the holder reboots"),
        ((A, OFFLINE), 7300, 0, True),
        ((A, replace(OFFLINE, is_lost=True)), 60, NOW, True),
        pytest.param((), 60, NOW, False, id="the controller has not listed the nodes yet"),
        ((), 60, 0, True),
    ],
)
def test_warning(holders, age, since, has_problem):
    [health] = assess_copies(CLUSTER, build_inventory(holders, build_record("b", created_at=NOW - age)), since, NOW)
    assert bool(health.problem) == has_problem


def test_earlier_editions_and_tenants_that_opt_out_get_no_copies():
    assert get_copy_schedule(replace(CLUSTER, edition=Edition(Edition.VERSION_0_6 - 1))) is None
    tenant = {"cpu": "1", "memory": "1Gi", "volumeCopies": False}
    cluster = build_cluster(tenants={"shop": tenant})
    assert wants_copies(cluster, VOLUME)
    assert not wants_copies(cluster, replace(VOLUME, claim="shop/data"))


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ({"created_at": 1, "generation": 2}, {}, CopyUse.NEEDED),
        ({"created_at": 1}, {"created_at": 2 * NOW}, CopyUse.NEEDED),
    ],
)
def test_copy_of_an_older_directory_or_from_a_wrong_clock_replaces_nothing(old, new, expected):
    record = build_record("c", **old)
    inventory = build_inventory((A, B, C), record, build_record("b", **new))
    assert judge_repository(CLUSTER, inventory, record, NOW) is expected


@pytest.mark.parametrize(
    ("cluster", "holders", "paths", "expected"),
    [
        (CLUSTER, (A, B), (), CopyUse.UNUSED),
        (CLUSTER, (A, B), (VOLUME.path,), CopyUse.NEEDED),
        (CLUSTER, (B,), (), CopyUse.NEEDED),
        (CLUSTER, (replace(A, enrolled_at=NOW), B), (), CopyUse.NEEDED),
        (None, (A, B), (), CopyUse.NEEDED),
    ],
)
def test_copies_without_a_claim_expire_only_if_the_data_was_deleted(cluster, holders, paths, expected):
    inventory = model.VolumeInventory(holders=holders, directories=tuple(SimpleNamespace(path=path) for path in paths))
    assert judge_repository(cluster, inventory, build_record("b"), NOW) is expected


@pytest.mark.parametrize(("room", "surplus"), [(SIZE, []), (SIZE - 1, ["0"])])
def test_holder_without_room_for_the_next_copy_keeps_only_the_newest(room, surplus):
    record = replace(build_record("b"), backups=(replace(COPY, id="2", verified_at=0), COPY, replace(COPY, id="0")))
    found = list_surplus_copies(CLUSTER, build_inventory((A, B), record), replace(B, room_bytes=room))
    assert [backup.id for backups in found.values() for backup in backups] == surplus


def build_history(name, node, *ages, **newest):
    """Return a repository on b with one copy of each age in minutes. The oldest copy is the day's first."""
    copies = [replace(COPY, id=f"{name}-{age}", created_at=NOW - 60 * age) for age in ages]
    volume = model.Volume(f"default/{name}", f"pvc-{name}", node, f"/{name}")
    return model.VolumeRepository(f"volumes/lab/b+{name}", volume, (replace(copies[0], **newest), *copies[1:]))


@pytest.mark.parametrize(
    ("missing", "expected"),
    [
        (1, {"old-30"}),
        (2, {"old-30", "live-2"}),
        (3, {"old-30", "old-20"}),
        (4, {"old-30", "old-20", "new-10"}),
        (9, {"old-30", "old-20", "new-10"}),
    ],
)
def test_deleted_volumes_yield_to_the_daily_copies_of_a_live_one(missing, expected):
    final = {"signature": f"{model.DELETED_PREFIX}1-x"}
    live = build_history("live", "a", 1, 2, 3)
    deleted = build_history("new", "a", 10, **final), build_history("old", "a", 20, 30, **final)
    # One server is gone, and the other has not reported its directories.
    kept = build_history("lost", "gone", 40), build_history("unmeasured", "c", 50)
    holder = replace(B, room_bytes=-missing * SIZE)
    inventory = model.VolumeInventory((live.volume,), (live, *deleted, *kept), holders=(A, holder, C), listed_at=NOW)
    found = list_surplus_copies(replace(CLUSTER, edition=Edition(Edition.VERSION_0_6 - 1)), inventory, holder)
    assert {copy.id for copies in found.values() for copy in copies} == expected


def test_first_copies_are_spread_over_the_holders():
    directory = SimpleNamespace(node="a", path=VOLUME.path, used_bytes=2 * SIZE)
    inventory = replace(build_inventory((A, B, C)), directories=(directory,))
    assert choose_holder(reserve_room(inventory, "c", [VOLUME]), [VOLUME]) == "b"


def test_full_holder_keeps_the_partner_of_a_suspect_repositorys_good_copy():
    good, unverified = replace(COPY, group="old"), replace(COPY, id="2", group="new", verified_at=0)
    suspect = model.VolumeRepository(
        "volumes/lab/b+2", replace(VOLUME, claim="default/log"), (unverified, good), 0, True
    )
    record = replace(build_record("b"), backups=(replace(COPY, id="3", group="new"), good))
    assert list_surplus_copies(CLUSTER, build_inventory((A, B), record, suspect), replace(B, room_bytes=0)) == {}


@pytest.mark.parametrize(("is_member", "expected"), [(False, "recovery"), (True, "copy")])
def test_running_copy_does_not_absorb_the_undo_of_a_recovery(is_member, expected):
    def build(name, action, phase):
        return model.VolumeOperation(id=name, cluster="lab", action=action, phase=phase, target=VOLUME, node="a")

    operations = [
        build("copy", model.VolumeAction.BACKUP, model.VolumePhase.BACK_UP),
        build("recovery", model.VolumeAction.RECOVERY, model.VolumePhase.AWAIT_CONFIRMATION),
    ]
    assert choose_undone(operations, VOLUME.claim, is_member).id == expected


@pytest.mark.parametrize(("status", "count"), [("True", 0), ("False", 0), ("Unknown", 1)])
async def test_pod_on_a_node_outside_the_cluster_is_stranded_unless_its_kubelet_reports(status, count):
    async def list_objects(resource, _namespace=""):
        node = {"metadata": {"name": "a"}, "status": {"conditions": [{"type": "Ready", "status": status}]}}
        spec = {"nodeName": "a", "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}
        return [node if resource == "nodes" else {"metadata": {"name": "db-0", "uid": "1"}, "spec": spec}]

    access = SimpleNamespace(members={"b"}, list_objects=list_objects)
    assert len(await ClusterAccess.list_stranded_users(access, VOLUME)) == count
