"""The disk warning comes before an eviction, and names the volumes that fill the disk."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fairlead_controller.model.backups.volume_coverage import NoBackupReason, UnsupportedVolume
from fairlead_controller.model.backups.volumes import (
    Volume,
    VolumeAction,
    VolumeInventory,
    VolumeOperation,
    VolumePhase,
)
from fairlead_controller.model.node import Node
from fairlead_controller.model.volume_usage import VolumeDirectory
from fairlead_controller.plan.desired.eviction import EvictionThresholds
from fairlead_controller.plan.status.checks import run_checks
from fairlead_controller.plan.status.facts import NodeFacts
from fairlead_controller.plan.status.volume_usage import attribute_usage
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.usage import Disk, Usage

GIB = 2**30
ONE_DISK = "docker containerd kubelet volumes"


def build_directory(claim, gibibytes=1, **changes):
    directory = VolumeDirectory("web-1", "/v", f"pvc-{claim}_shop_{claim}", "volumes", gibibytes * GIB)
    return replace(directory, **changes)


def bind(directory, capacity="100Gi"):
    name, _, claim = directory.name.split("_")
    return Volume(f"shop/{claim}", name, directory.node, directory.path, capacity)


def build_inventory(directories, volumes=(), **changes):
    released = frozenset(item.name for item in directories)
    inventory = VolumeInventory(tuple(volumes), listed_at=1000, released_directories=released)
    return replace(inventory, directories=tuple(directories), **changes)


def build_disks(purposes, free, filesystem_id=1, free_inodes=1000):
    return tuple(Disk(name, free * GIB, 100 * GIB, filesystem_id, free_inodes, 1000) for name in purposes.split())


def check(disks, inventory=None, **thresholds):
    volumes = attribute_usage(inventory or VolumeInventory()).get("web-1", ())
    node = Node("id", "web-1", Facts("web-1"))
    facts = NodeFacts(node, "prod", Usage(0, 0, disks, 0, 0), EvictionThresholds(**thresholds), volumes)
    return {concern.code: concern for concern in run_checks(facts)}


@pytest.mark.parametrize(
    ("purposes", "thresholds", "limit", "evicts"),
    [
        ("kubelet", {}, 12, True),
        ("containerd", {}, 17, True),
        ("containerd kubelet", {"nodefs": "30Gi"}, 32, True),
        ("containerd kubelet", {"soft_imagefs": "25%"}, 27, True),
        ("kubelet", {"nodefs": "0"}, 2, False),
        ("kubelet etcd", {"nodefs": "1Gi"}, 10, True),
        ("docker", {}, 10, False),
        ("volumes", {"nodefs": "40%"}, 10, False),
        ("volumes-2", {}, 10, False),
        ("shared", {}, 10, False),
    ],
)
def test_limit_follows_the_thresholds_of_the_disk(purposes, thresholds, limit, evicts):
    others = build_disks(" ".join({"containerd", "kubelet"} - {*purposes.split()}), 100, filesystem_id=2)
    assert not check(build_disks(purposes, limit) + others, **thresholds)
    concern = check(build_disks(purposes, limit - 1) + others, **thresholds)["node-disk-low"]
    assert concern.warning
    assert ("evicts" in concern.reason) is evicts


def test_disks_of_an_older_agent_are_told_apart_by_their_free_space():
    [docker] = build_disks("docker", 5, filesystem_id=0)
    containerd = replace(docker, purpose="containerd", free_bytes=docker.free_bytes - 4096)
    reason = check((docker, containerd, *build_disks("etcd", 90, filesystem_id=0)))["node-disk-low"].reason
    assert reason.count("The disk for") == 1
    assert "etcd" not in reason


def test_full_disk_names_its_volumes_and_not_docker():
    sizes = {"db": 40, "uploads": 20, "old": 10, "a": 3, "b": 2, "c": 1}
    directories = {claim: build_directory(claim, size) for claim, size in sizes.items()}
    volumes = [bind(item, "1Gi" if claim == "b" else "50Gi") for claim, item in directories.items() if claim != "old"]
    inventory = build_inventory(directories.values(), volumes)
    assert set(check(build_disks(ONE_DISK, 20), inventory)) == {"volume-over-capacity"}
    concern = check(build_disks(ONE_DISK, 19), inventory)["node-disk-low"]
    assert [claim for claim in sizes if f"shop/{claim} " in concern.cause] == ["db", "uploads", "a", "b"]
    assert directories["old"].path in concern.cause
    assert "docker" not in concern.cure
    assert check(build_disks(ONE_DISK, 3), inventory)["node-disk-low"].reason == concern.reason


@pytest.mark.parametrize("volume_disk", [1, 2])
def test_small_volumes_and_those_on_another_disk_are_not_blamed(volume_disk):
    directory = build_directory("db", 1 if volume_disk == 1 else 50)
    disks = build_disks("docker containerd kubelet", 5) + build_disks("volumes", 50, volume_disk)
    concern = check(disks, build_inventory([directory], [bind(directory)]))["node-disk-low"]
    assert "shop/db" not in concern.full_message
    assert "docker system df" in concern.cure


def test_small_volume_leaves_the_image_garbage_collection_its_range():
    directory = build_directory("db")
    inventory = build_inventory([directory], [bind(directory)])
    assert not check(build_disks(ONE_DISK, 17), inventory)
    assert check(build_disks(ONE_DISK, 16), inventory)


def test_released_volume_is_distinguished_from_the_recreated_claim():
    live = build_directory("db", 40)
    released = replace(live, name="pvc-old_shop_db")
    cause = check(build_disks(ONE_DISK, 5), build_inventory([live, released], [bind(live)]))["node-disk-low"].cause
    assert cause.count("shop/db") == 1
    assert released.path in cause


@pytest.mark.parametrize("has_copies", [False, True])
def test_confirmation_is_suggested_only_if_copies_exist(has_copies):
    live = build_directory("db", 80)
    directories = [live, replace(live, name=".fairlead", used_bytes=4096)] if has_copies else [live]
    concern = check(build_disks(ONE_DISK, 5), build_inventory(directories, [bind(live)]))["node-disk-low"]
    assert ("volume confirm" in concern.cure) is has_copies


def test_inode_shortage_names_the_volume_with_the_most_files():
    directories = [*(build_directory(claim, 9) for claim in "abc"), build_directory("mail", 1, files=900)]
    inventory = build_inventory(directories, map(bind, directories))
    concern = check(build_disks(ONE_DISK, 60, free_inodes=90), inventory)["node-disk-low"]
    assert "shop/mail (900 files)" in concern.cause


@pytest.mark.parametrize(("capacity", "is_over"), [("1Gi", False), ("1G", True), ("1e99999999", False), ("?", False)])
def test_volume_is_compared_with_its_request(capacity, is_over):
    directory = build_directory("db")
    assert bool(check((), build_inventory([directory], [bind(directory, capacity)]))) is is_over


@pytest.mark.parametrize(("capacity", "is_reported"), [("1Gi", True), ("1100Mi", True), ("2Gi", False)])
def test_limited_volume_is_reported_before_it_is_full(capacity, is_reported):
    directory = replace(build_directory("db"), is_limited=True)
    assert bool(check((), build_inventory([directory], [bind(directory, capacity)]))) is is_reported


DIRECTORY = build_directory("db")
RESTORE = VolumeOperation("id", "prod", VolumeAction.RESTORE, VolumePhase.BIND, bind(DIRECTORY), "web-1")
FINISHED = replace(RESTORE, phase=VolumePhase.SUCCEEDED)


@pytest.mark.parametrize(
    ("changes", "state"),
    [
        ({}, "released"),
        ({"volumes": (replace(bind(DIRECTORY), path="/v/pvc-new_shop_db", name="pvc-new"),)}, "released"),
        ({"operations": (FINISHED,)}, "released"),
        ({"volumes": (bind(DIRECTORY),)}, "bound"),
        ({"unsupported": (UnsupportedVolume("shop/db", "pvc-db", NoBackupReason.EPHEMERAL, "web-1", "1Gi"),)}, "bound"),
        ({"volumes": (replace(bind(DIRECTORY), node="web-2"),)}, "unknown"),
        ({"cluster_error": "The API server failed."}, "unknown"),
        ({"operations": (replace(RESTORE, target=replace(RESTORE.target, claim="shop/renamed")),)}, "unknown"),
        ({"listed_at": 0}, "unknown"),
        ({"released_directories": frozenset()}, "unknown"),
        ({"operations": (RESTORE,)}, "unknown"),
        ({"operations": (replace(FINISHED, updated_at=1001),)}, "unknown"),
        ({"misplaced": ("shop/db",)}, "unknown"),
    ],
)
def test_only_a_released_persistent_volume_proves_a_release(changes, state):
    [usage] = attribute_usage(build_inventory([DIRECTORY], **changes))["web-1"]
    assert (usage.claim, usage.state) == ("shop/db", state)
