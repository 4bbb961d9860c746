"""How far back a volume's copies reach, what a full node drops, and which copy replaces a lost volume."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from fairlead_controller.api.views.volume_messages import VolumeMessages
from fairlead_controller.model.backups import volumes as model
from fairlead_controller.model.edition import Edition
from fairlead_controller.plan.operations.copy_placement import choose_urgent_holder
from fairlead_controller.plan.operations.copy_retention import list_expired_copies
from fairlead_controller.plan.operations.copy_schedule import list_due_copies
from fairlead_controller.plan.operations.copy_space import list_surplus_copies
from fairlead_controller.plan.operations.volume_recovery import choose_recovery
from fairlead_controller.plan.status.volume_copy_health import assess_copies
from fairlead_controller.plan.status.volumes_at_risk import list_volumes_at_risk
from fairlead_controller.volumes.planning.requests import VolumePlanner
from fairlead_controller.volumes.planning.tenant_scope import TenantVolumes
from fairlead_testing.planner.world import build_cluster
from fairlead_wire.protocol.projects import MANAGER, MANAGER_LABEL, CopyPurpose

HOUR, DAY, SIZE = 3600, 86_400, 1 << 30
NOW = 100 * DAY + 12 * HOUR
CLUSTER = replace(build_cluster(), edition=Edition.VERSION_0_7)
DB = model.Volume("shop/db", "pvc-1", "a", "/db", labels=((MANAGER_LABEL, MANAGER),))
FILES = replace(DB, claim="shop/files", name="pvc-2", path="/files")
A, B = (model.CopyHolder(name, 20 * SIZE) for name in "ab")


def build_copy(time, **fields):
    fields = {"size": SIZE, "disk_bytes": SIZE, "verified_at": time, "group": f"g{time}", **fields}
    return model.VolumeBackup(f"{time}", time, model.BackupMethod.FREEZE, **fields)


def build_record(volume, *copies, holder="b", **fields):
    return model.VolumeRepository(f"volumes/lab/{holder}+{volume.name}", volume, copies, **fields)


def add(copies, time, **fields):
    copies = [build_copy(time, **fields), *copies]
    expired = list_expired_copies(copies, 2)
    return [copy for copy in copies if copy not in expired]


@pytest.fixture
def week():
    copies = []
    for time in range(NOW - 10 * DAY, NOW + 1, HOUR):
        copies = add(copies, time)
        assert len(copies) <= 10
    return copies


def test_schedule_keeps_two_hourly_copies_and_one_for_each_day_of_a_week(week):
    assert [(NOW - copy.created_at) // HOUR for copy in week] == [0, 1, *range(12, 12 + 8 * 24, 24)]


@pytest.mark.parametrize("purpose", [item for item in CopyPurpose if item is not CopyPurpose.SCHEDULED])
def test_no_number_of_requested_copies_shortens_the_history(week, purpose):
    copies = week
    for number in range(1, 30):
        copies = add(copies, NOW + number, purpose=purpose, mark=f"{number};")
    assert set(week) <= set(copies)
    assert len(copies) <= len(week) + 5


def test_repeated_failures_keep_the_copy_from_before_the_first_one(week):
    copies = week
    for number in range(2, 12):
        copies = add(copies, NOW + number, purpose=CopyPurpose.BEFORE_RELEASE, release=number, mark=f"1;job-{number}")
    assert [copy.release for copy in copies if copy.release] == [11, 2]


@pytest.mark.parametrize("purpose", [CopyPurpose.MANUAL, CopyPurpose.BEFORE_REPLACEMENT])
def test_copy_after_a_migration_expires_like_an_hourly_one(week, purpose):
    copies = add(week, NOW + 1, purpose=CopyPurpose.AFTER_CHANGE)
    migrated = copies[0]
    copies = add(add(copies, NOW + 2, purpose=purpose), NOW + HOUR)
    assert (migrated in copies, migrated in add(copies, NOW + 2 * HOUR)) == (True, False)


def test_copy_before_a_restore_does_not_expire_the_oldest_day_after_midnight(week):
    assert set(week) <= set(add(week, NOW + 12 * HOUR + 1, purpose=CopyPurpose.BEFORE_REPLACEMENT))


def test_copy_before_a_shrink_stays_for_a_week():
    copies = [larger := build_copy(NOW - HOUR)]
    for hour in range(8 * 24):
        copies = add(copies, NOW + hour * HOUR, size=SIZE // 3)
        assert larger in copies or hour >= 7 * 24
    assert larger not in copies


def list_dropped_hours(copies, room, volumes=(DB,), directories=()):
    holder = replace(B, room_bytes=room)
    records = (build_record(DB, *copies),)
    inventory = model.VolumeInventory(volumes, records, holders=(A, holder), directories=directories)
    return [
        (NOW - copy.created_at) // HOUR
        for found in list_surplus_copies(CLUSTER, inventory, holder).values()
        for copy in found
    ]


def test_full_node_drops_hourly_copies_first_then_old_days_and_never_the_newest(week):
    copies = [*week[:2], build_copy(NOW - 5 * HOUR, purpose=CopyPurpose.BEFORE_RELEASE), *week[2:]]
    assert list_dropped_hours(copies, SIZE) == []
    assert list_dropped_hours(copies, -SIZE) == [1, 180]
    assert list_dropped_hours(copies, -99 * SIZE) == [1, *range(180, 0, -24), 5]


def test_manual_copies_on_a_full_node_replace_each_other(week):
    manual = [build_copy(NOW + hours * HOUR, purpose=CopyPurpose.MANUAL) for hours in (5, 4, 3, 2, 1)]
    assert list_dropped_hours([*manual, *week], -3 * SIZE) == [-1, -2, -3, -4]


def test_planner_of_a_member_finds_a_node_for_copies_and_knows_outdated_directories():
    namespace = model.Namespace("shop", "1", 0)
    inventory = model.VolumeInventory((DB,), misplaced=(DB.claim, "other/db"), namespaces=(namespace,), holders=(A, B))
    limited = TenantVolumes("shop", {"shop": namespace}).limit_planner(VolumePlanner(None, inventory, "")).inventory
    assert (choose_urgent_holder(limited, [DB]), limited.misplaced) == ("b", (DB.claim,))


def test_history_of_a_large_volume_with_few_changes_needs_little_room(week):
    assert list_dropped_hours([replace(copy, uploaded_bytes=SIZE // 100) for copy in week], SIZE // 10) == []


@pytest.mark.parametrize(("size", "count"), [(3 * SIZE, 2), (500 * SIZE, 0)])
def test_history_makes_room_for_a_first_copy_only_if_that_then_fits(week, size, count):
    directory = SimpleNamespace(node="a", path=FILES.path, used_bytes=size)
    assert len(list_dropped_hours(week, 2 * SIZE, (DB, FILES), (directory,))) == count


@pytest.mark.parametrize(("edition", "claims"), [(Edition.VERSION_0_6, []), (Edition.VERSION_0_7, [DB.claim])])
def test_single_server_copies_its_volumes_after_its_next_apply(edition, claims):
    inventory = model.VolumeInventory((DB,), holders=(A,))
    assert list(list_due_copies(replace(CLUSTER, edition=edition), inventory, NOW)) == claims


@pytest.mark.parametrize("is_single_server", [True, False])
def test_copy_on_the_same_server_satisfies_only_a_single_server(is_single_server):
    inventory = model.VolumeInventory((DB,), (build_record(DB, build_copy(NOW), holder="a"),), holders=(A,))
    [health] = assess_copies(CLUSTER, inventory, 0, NOW, is_single_server)
    assert bool(health.problem) != is_single_server
    assert list_volumes_at_risk(inventory, {"a"})[0].saved_at == 0


def test_volumes_of_a_project_are_due_together_unless_one_is_failing():
    records = (build_record(DB, build_copy(NOW - HOUR)), build_record(FILES, build_copy(NOW - 60)))
    inventory = model.VolumeInventory((DB, FILES), records, holders=(A, B))
    expected = {DB.claim: CopyPurpose.SCHEDULED, FILES.claim: CopyPurpose.AFTER_CHANGE}
    assert list_due_copies(CLUSTER, inventory, NOW) == expected
    failed = model.VolumeOperation("1", "lab", model.VolumeAction.BACKUP, model.VolumePhase.FAILED, DB, "a")
    failed = replace(failed, repository=records[0].path, error="No.", updated_at=NOW - 600)
    assert list(list_due_copies(CLUSTER, replace(inventory, operations=(failed,)), NOW)) == [DB.claim]


@pytest.mark.parametrize(
    ("fault", "minutes"), [("none", 5), ("verification", 65), ("partner", 65), ("damage", 65), ("rejected", 65)]
)
def test_preview_message_status_and_restore_name_the_same_copy(fault, minutes):
    new, old = (build_copy(NOW - age * 60, partners=(FILES.claim,)) for age in (5, 65))
    partner = [replace(copy, id=f"p{copy.id}", size=9, partners=(DB.claim,)) for copy in (new, old)]
    new = replace(new, verified_at=0 if fault == "verification" else NOW, is_damaged=fault == "damage")
    old = replace(old, restored_generation=int(fault == "rejected"))
    records = (
        build_record(DB, new, old, is_suspect=fault == "verification"),
        build_record(FILES, *partner[fault == "partner" :]),
    )
    inventory = model.VolumeInventory((DB, FILES), records, holders=(A, B))
    times = {item.saved_at for item in list_volumes_at_risk(inventory, {"a"})}
    times |= {item.backup.created_at for item in assess_copies(CLUSTER, inventory, 0, NOW)}
    for volume in inventory.volumes:
        times.add(choose_recovery(inventory, volume, "restore")[1].created_at)
        times.add(
            VolumeMessages(None, {}).build_volume(inventory, volume.claim, True, None).recovery.create_time.seconds
        )
    assert times == {NOW - minutes * 60}
