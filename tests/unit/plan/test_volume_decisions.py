"""Which claims form a unit, which backups expire together, and which copy is the newest."""

from dataclasses import replace

import pytest

from fairlead_controller.model.backups.volumes import (
    BackupMethod,
    Volume,
    VolumeBackup,
    VolumeCopy,
    VolumeInventory,
    VolumeRepository,
)
from fairlead_controller.plan.operations.volume_groups import group_volumes, list_expired_together, recall_stopped_pods
from fairlead_controller.plan.operations.volume_locations import (
    Newest,
    compute_next_generation,
    list_superseded,
    locate_newest,
)

VOLUME = Volume("a", "pv", "one", "/pv")
BACKUP = VolumeBackup("id", 100.0, BackupMethod.FREEZE, 1)


@pytest.mark.parametrize(
    ("pods", "expected"),
    [
        (["ab", "bc"], {"abc", "S"}),
        (["abS"], {"Sab", "c"}),
        (["aS", "bS"], {*"abcS"}),
        (["ab", "aS"], {"ab", "c", "S"}),
        (["ax", "bx"], {*"abcS"}),
    ],
)
def test_shared_volume_joins_only_claims_with_the_same_pods(pods, expected):
    volumes = [replace(VOLUME, claim=claim, node="" if claim == "S" else "one") for claim in "abcS"]
    assert {"".join(item.claim for item in group) for group in group_volumes(volumes, pods).values()} == expected


@pytest.mark.parametrize(
    ("recalled", "templates", "expected"),
    [
        (["ST"], ["ST", "S"], "ST"),
        (["aS"], ["bS"], "Sa"),
        ([], ["aS"], "Sa"),
        (["a", "aS"], ["aS"], "Sa"),
        (["a"], ["aS"], "Sa"),
        (["a", "aS"], [], "Sa"),
        (["ab", "aS"], ["bS"], "S"),
        (["a", "b", "S"], ["bS"], "S"),
        (["aS", "bT"], ["aST", "bST"], "Sa"),
    ],
)
def test_templates_neither_split_shared_volumes_nor_join_applications(recalled, templates, expected):
    volumes = [replace(VOLUME, claim=claim, node="" if claim.isupper() else "one") for claim in "abST"]
    assert "".join(item.claim for item in group_volumes(volumes, [], templates, recalled)["S"]) == expected


def test_stopped_pod_keeps_its_group():
    record = VolumeRepository("path", VOLUME, (replace(BACKUP, partners=("b", "c")),))
    assert recall_stopped_pods(VolumeInventory((VOLUME,), (record,)), [{"c"}]) == {frozenset("ab")}


def test_backup_stays_while_its_partner_does():
    backups = {
        claim: [replace(BACKUP, id=claim + group, group=group, partners=(partner,)) for group in "321"]
        for claim, partner in ("ab", "ba")
    }
    expired = list_expired_together(backups, lambda items: [item for item in items[1:] if item.id != "a1"])
    assert {claim: [item.id for item in items] for claim, items in expired.items()} == {"a": ["a2"], "b": ["b2"]}


@pytest.mark.parametrize(
    ("copies", "backup", "expected"),
    [
        ([("one", "", 5), ("two", "", 0)], {}, Newest.IN_PLACE),
        ([("one", "", 0), ("two", "", 5)], {}, Newest.DIVERGED),
        ([("one", "", 0)], {"generation": 5}, Newest.DIVERGED),
        ([("one", "before-1", 5)], {"generation": 5}, Newest.IN_COPY),
        ([("one", "before-1", 5)], {"generation": 6}, Newest.IN_BACKUP),
        ([("one", "before-1", 5)], {"generation": 6, "size": 0}, Newest.IN_COPY),
        ([("one", "before-1", 5)], {"restored_generation": 6}, Newest.UNCERTAIN),
        ([("two", "staged-1", 0, 200.0)], {}, Newest.IN_BACKUP),
        ([("two", "", 0)], {}, Newest.UNCERTAIN),
        ([("one", "before-1", 0, 200.0)], {}, Newest.UNCERTAIN),
        ([("one", "before-1", 0, 50.0)], {}, Newest.IN_BACKUP),
    ],
)
def test_newest_contents(copies, backup, expected):
    copies = [VolumeCopy("pv", *item) for item in copies]
    backups = [(VolumeRepository("path", VOLUME), replace(BACKUP, **backup))]
    assert locate_newest(VOLUME, copies, backups).newest is expected
    if expected not in (Newest.IN_PLACE, Newest.DIVERGED):
        assert locate_newest(VOLUME, copies, backups, has_unlisted_nodes=True).newest is Newest.UNREACHABLE


def test_only_a_newer_directory_supersedes_another():
    copies = [VolumeCopy("pv", *item) for item in (("a", "", 1), ("b", "", 2), ("c", "", 2), ("d", "before-1", 3))]
    assert list_superseded(copies) == copies[:1]


def test_generation_grows_after_the_clock_is_set_back():
    first = compute_next_generation((), 2000.0)
    assert compute_next_generation([first], 1000.0) > first
