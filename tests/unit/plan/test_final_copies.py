"""The teardown of a local volume, and the decisions on its renamed directory."""

from dataclasses import replace

import pytest

from fairlead_agent.volumes.directories import discard_copy
from fairlead_agent.volumes.generations import list_copies, write_generation
from fairlead_controller.model.backups.volumes import (
    DELETED_PREFIX,
    BackupMethod,
    Volume,
    VolumeBackup,
    VolumeCopy,
    VolumeInventory,
    VolumeRepository,
)
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.spec_sections.addons import LocalStorage
from fairlead_controller.plan.desired.addons.local_storage import MIN_FREE_KIB
from fairlead_controller.plan.operations.final_copies import (
    MAX_KEPT_PER_NODE,
    Deletion,
    Step,
    choose_step,
    describe_final_copy,
    is_overdue,
)
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_testing.teardown import tear_down
from fairlead_wire.protocol.projects import MARK_ANNOTATION
from fairlead_wire.protocol.volumes import get_copy_path

NAME = "pvc-0123abcd-0000-4000-8000-000000000001_shop_db"
NOW = 1_800_000_000
CLUSTER = build_cluster()


def delete(claim, deleted_at=NOW, node="a", **fields):
    name = f"pv-{claim.replace('/', '-')}-{deleted_at}"
    volume = Volume(claim, name, node, f"/volumes/{name}", **fields)
    return Deletion(VolumeCopy(volume.directory_id, node, f"{DELETED_PREFIX}{deleted_at}-{name}"), volume)


def store(deletion, created_at=NOW - 3600, **fields):
    backup = VolumeBackup("id", created_at, BackupMethod.IDLE, **fields)
    return VolumeRepository("volumes/main/b+1", deletion.volume, (backup,))


@pytest.mark.parametrize(("name", "generation"), [(NAME, 0), (NAME.ljust(255, "b"), NOW * 1000)])
def test_agent_finds_and_discards_the_renamed_directory(tmp_path, name, generation):
    directory = tmp_path / name
    (directory / "data").mkdir(parents=True)
    write_generation(directory, generation)
    for _ in range(2):  # The provisioner can repeat its helper pod.
        tear_down(directory, NOW)
    [copy] = list_copies(tmp_path)
    assert (VolumeCopy("", "a", copy.copy).deleted_at, copy.generation) == (NOW, generation + 1)
    renamed = tmp_path / get_copy_path(str(directory), copy.copy)
    assert (renamed / "data").exists()
    discard_copy(renamed)
    assert not list(list_copies(tmp_path))


def test_directory_is_removed_if_no_agent_would_list_it(tmp_path):
    (tmp_path / "custom" / "data").mkdir(parents=True)
    tear_down(tmp_path / "custom", NOW)
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(
    ("total_gib", "threshold", "limit_kib"),
    [(40, "", 6 << 20), (2048, "", 15 << 20), (40, "1Gi", 1 << 20), (200, "12.5%", 25 << 20), (40, "0%", MIN_FREE_KIB)],
)
def test_directory_is_removed_below_the_eviction_threshold(tmp_path, total_gib, threshold, limit_kib):
    hard = dict.fromkeys(("nodefs.available", "imagefs.available"), threshold)
    components = {"kubelet": {"config": {"evictionHard": hard}}} if threshold else {}
    for free_kib in (limit_kib - 1, limit_kib):
        (tmp_path / NAME / "data").mkdir(parents=True)
        tear_down(tmp_path / NAME, NOW, free_kib, total_gib << 20, components=components)
        assert bool(list(tmp_path.iterdir())) == (free_kib == limit_kib)


@pytest.mark.parametrize(
    ("edition", "copies", "count"),
    [(Edition.VERSION_0_7, True, 1), (Edition.VERSION_0_7, False, 0), (Edition.VERSION_0_6, True, 0)],
)
def test_only_local_storage_with_copies_renames_directories(edition, copies, count):
    cluster = build_cluster(workers={}, backups={"volumeCopies": copies}, addons={"sharedStorage": True})
    world = World((build_node(1), build_node(2)), replace(cluster, born_with_addons=True, edition=edition))
    world.run()
    assert sum(DELETED_PREFIX in str(item.manifest) for item in world.assignments["id-lab-1"].objects) == count


def test_step_depends_on_the_claim_and_its_copies():
    db = delete("shop/db")

    def choose(deletion=db, cluster=CLUSTER, **fields):
        return choose_step(cluster, VolumeInventory(**fields), deletion, [deletion], NOW)

    final = store(db, signature=db.directory.name, verified_at=1.0)
    disabled = build_cluster(backups={"volumeCopies": False})
    assert choose(repositories=(final,)) is choose(cluster=disabled) is Step.DISCARD
    assert choose(delete("shop/db", mode="false")) is Step.DISCARD
    assert choose(replace(db, volume=None)) is Step.KEEP
    assert choose(cluster=disabled, volumes=(db.volume,)) is Step.LEAVE
    assert choose(volumes=(delete("shop/db", NOW + 1).volume,)) is Step.COPY, "the claim has a new volume"
    for record in (store(db, verified_at=1.0), store(db, signature=db.directory.name), replace(final, is_suspect=True)):
        assert choose(repositories=(record,)) is Step.COPY


def test_copy_waits_briefly_for_a_deleted_partner_but_not_for_one_that_stays():
    db, log = delete("shop/db"), delete("shop/log")
    inventory = VolumeInventory(repositories=(store(db, partners=("shop/log",)),))
    assert choose_step(CLUSTER, inventory, db, [db], NOW) is Step.WAIT
    assert choose_step(CLUSTER, inventory, db, [db], NOW + 200) is Step.COPY
    assert choose_step(CLUSTER, inventory, db, [db, log], NOW) is Step.COPY
    with_log = replace(inventory, volumes=(log.volume,))
    assert choose_step(CLUSTER, with_log, db, [db], NOW) is Step.COPY
    assert describe_final_copy(CLUSTER, with_log, db, [db], NOW)["partners"] == ()


def test_namespace_shares_a_group_and_only_a_pod_has_partners():
    db = delete("shop/db", annotations=((MARK_ANNOTATION, "release;migrate"),))
    log, media = delete("shop/log", NOW + 30), delete("shop/media", NOW - 30, node="b")
    old, foreign = delete("shop/old", NOW - 3600), delete("blog/db")
    finals = [store(item, signature=item.directory.name, group=item.volume.claim) for item in (foreign, old, media)]
    inventory = VolumeInventory(repositories=(store(db, partners=("shop/log", "shop/old")), *finals))
    details = describe_final_copy(CLUSTER, inventory, db, [db, log], NOW + 5000)
    assert (details["group"], details["partners"]) == ("shop/media", ("shop/log",))
    assert (details["created_at"], details["mark"]) == (NOW, "release;migrate")
    assert describe_final_copy(CLUSTER, inventory, log, [db, log], NOW)["partners"] == ("shop/db",), "never copied"


def test_final_copy_is_the_newest_although_the_clock_of_its_node_is_behind():
    db = delete("shop/db", NOW - 86_400)
    inventory = VolumeInventory(repositories=(store(db),))
    assert NOW - 3600 < describe_final_copy(CLUSTER, inventory, db, [db], NOW)["created_at"] <= NOW


def test_node_keeps_a_bounded_number_of_directories():
    deletions = [delete("ci/job", NOW + number) for number in range(MAX_KEPT_PER_NODE + 1)]
    assert [item for item in deletions if is_overdue(item, deletions, 0)] == deletions[:1]


@pytest.mark.parametrize("path", ["/srv/volumes", LocalStorage().path])
@pytest.mark.parametrize("is_dedicated", [False, True])
def test_eviction_threshold_does_not_apply_to_a_dedicated_disk(tmp_path, path, is_dedicated):
    (tmp_path / NAME / "data").mkdir(parents=True)
    tear_down(tmp_path / NAME, NOW, MIN_FREE_KIB, 100 << 20, is_dedicated, addons={"localStorage": {"path": path}})
    assert bool(list(tmp_path.iterdir())) == is_dedicated
