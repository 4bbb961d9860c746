"""Checks the free space of a node's disks, and names what uses the space."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from fairlead_controller.model.concern import Concern, divide_concern
from fairlead_controller.model.volume_usage import UsageState, VolumeUsage
from fairlead_controller.plan.desired.eviction import compute_threshold_bytes
from fairlead_controller.plan.status.facts import NodeFacts
from fairlead_wire.display.sizes import format_size
from fairlead_wire.protocol.disk_margin import EVICTION_MARGIN_PERCENT, bound_disk_bytes
from fairlead_wire.protocol.inspection import KUBELET_DIRECTORY
from fairlead_wire.protocol.pod_runtimes import CONTAINERD_ROOT
from fairlead_wire.protocol.usage import CONTAINERD, DOCKER, ETCD, KUBELET, SHARED, VOLUME_PURPOSES, Disk, group_disks

DISK = "disk"
"""The subject of these concerns."""
LOW_PERCENT = 10
VOLUME_MARGIN_PERCENT = 5
"""The margin above the eviction threshold for a disk that mostly stores volumes, which the kubelet cannot delete.

On any other disk, unused images normally fill this range until the kubelet deletes them.
"""
MAX_NAMED_VOLUMES = 3
MINOR_SHARE_PERCENT = 10
"""Volumes below this part of a disk's used space are not the reason why it is full."""
_DISK_NAMES = {
    DOCKER: "Docker",
    KUBELET: "the kubelet",
    SHARED: "shared volumes",
    **dict.fromkeys(VOLUME_PURPOSES, "volumes"),
}
_REMEDIES = {
    DOCKER: "Run `docker system df` on the node to see Docker's disk usage.",
    CONTAINERD: f"Pods and their images are in {CONTAINERD_ROOT}.",
    KUBELET: f"emptyDir volumes are in {KUBELET_DIRECTORY}.",
    ETCD: "Run `fairlead backup snapshot ls` to see the size of the etcd snapshots.",
    SHARED: "Free up space on the shared file system, or enlarge it.",
}


@dataclass(frozen=True)
class _FileSystem:
    """One file system of a node, with everything that it stores and the kubelet's thresholds that apply to it."""

    disk: Disk
    purposes: Sequence[str]
    volumes: Sequence[VolumeUsage]
    space_thresholds: Sequence[str]
    inode_thresholds: Sequence[str]


@dataclass(frozen=True)
class _Shortage:
    """A file system with less space or inodes free than `limit`, such as "17%". `threshold` is "" without evictions."""

    filesystem: _FileSystem
    is_inodes: bool
    limit: str
    threshold: str


def check_disks(facts: NodeFacts) -> Iterator[Concern]:
    """Warn if a disk of a node is low on space or inodes, before the kubelet evicts pods."""
    candidates = (
        _find_shortage(filesystem, is_inodes=False) or _find_shortage(filesystem, is_inodes=True)
        for filesystem in _list_filesystems(facts)
    )
    if shortages := [shortage for shortage in candidates if shortage]:
        node = facts.node.name
        yield Concern(
            (node,),
            DISK,
            " ".join(_describe_shortage(shortage, node) for shortage in shortages),
            " ".join(sentence for shortage in shortages for sentence in _describe_contents(shortage)),
            " ".join(dict.fromkeys(sentence for shortage in shortages for sentence in _list_remedies(shortage))),
        )


def check_volume_sizes(facts: NodeFacts) -> Iterator[Concern]:
    """Warn about local volumes that exceed the size that their PVCs request, or nearly fill an enforced size."""
    if volumes := [item for item in facts.volumes if item.is_over_capacity]:
        effects = (
            "Writes fail where the size is enforced."
            if item.directory.is_limited
            else "Where the size is not enforced, a volume can fill the disk."
            for item in volumes
        )
        concern = Concern(
            (facts.node.name,),
            DISK,
            f"Volumes on {facts.node.name} exceed or nearly fill the size of their PVCs.",
            f"Over capacity: {_format_volumes(volumes)}. {' '.join(dict.fromkeys(effects))}",
            "Delete unneeded data, or copy the data to larger PVCs. Run `fairlead volume ls` to see all sizes.",
        )
        yield divide_concern(concern, (item.directory.path for item in volumes))


def is_low_on_space(free: int, total: int, percent: int) -> bool:
    """Return whether less than `percent` of a disk's bounded size is free."""
    return free * 100 < bound_disk_bytes(total) * percent


def _list_filesystems(facts: NodeFacts) -> Iterator[_FileSystem]:
    disks = facts.usage.disks if facts.usage else ()
    image_purpose = CONTAINERD if any(disk.purpose == CONTAINERD for disk in disks) else DOCKER
    for group in group_disks(disks):
        eviction = facts.eviction.fit_disk(group[0].total_bytes)
        purposes = [disk.purpose for disk in group]
        space: list[str] = []
        inodes: list[str] = []
        if KUBELET in purposes:
            space += (eviction.nodefs, eviction.soft_nodefs)
            inodes += (eviction.nodefs_inodes, eviction.soft_nodefs_inodes)
        if image_purpose in purposes:
            space += (eviction.imagefs, eviction.soft_imagefs)
            inodes += (eviction.imagefs_inodes, eviction.soft_imagefs_inodes)
        volumes = [item for item in facts.volumes if item.directory.purpose in purposes]
        yield _FileSystem(min(group, key=lambda disk: disk.free_bytes), purposes, volumes, space, inodes)


def _find_shortage(filesystem: _FileSystem, is_inodes: bool) -> _Shortage | None:
    disk = filesystem.disk
    free, total = (disk.free_inodes, disk.total_inodes) if is_inodes else (disk.free_bytes, disk.total_bytes)
    if not total:
        return None
    thresholds = filesystem.inode_thresholds if is_inodes else filesystem.space_thresholds
    amount, threshold = max(((compute_threshold_bytes(item, total), item) for item in thresholds), default=(0, ""))
    counted = total if is_inodes else bound_disk_bytes(total)
    percent = LOW_PERCENT
    if thresholds:
        margin = VOLUME_MARGIN_PERCENT if _has_mostly_volumes(filesystem, is_inodes) else EVICTION_MARGIN_PERCENT
        percent = min(round(100 * amount / counted) + margin, 100 * total // counted)
    if ETCD in filesystem.purposes:
        percent = max(percent, LOW_PERCENT)
    if free * 100 >= counted * percent:
        return None
    limit = f"{percent}%" if counted == total else f"{_format_bytes(counted * percent // 100)} of"
    return _Shortage(filesystem, is_inodes, limit, threshold if amount else "")


def _describe_shortage(shortage: _Shortage, node: str) -> str:
    """Return the reason. It has no measurements, so it stays the same while the disk fills."""
    *others, last = dict.fromkeys(_DISK_NAMES.get(purpose, purpose) for purpose in shortage.filesystem.purposes)
    names = f"{', '.join(others)} and {last}" if others else last
    resource = "inodes" if shortage.is_inodes else "space"
    reason = f"The disk for {names} on {node} has less than {shortage.limit} free {resource}."
    return f"{reason} Below {shortage.threshold}, the kubelet evicts pods." if shortage.threshold else reason


def _describe_contents(shortage: _Shortage) -> Iterator[str]:
    """Yield sentences about the volumes on a full disk."""
    if not shortage.filesystem.volumes:
        return
    by_volumes, used = _measure_share(shortage.filesystem, shortage.is_inodes)
    if shortage.is_inodes:
        yield f"Volumes have {by_volumes:,} of the {used:,} files on the disk."
    else:
        yield f"Volumes use {_format_bytes(by_volumes)} of the {_format_bytes(used)} in use."
    if _has_major_volumes(shortage):
        for title, volumes in _group_volumes(shortage).items():
            if volumes:
                yield f"{title}: {_format_volumes(volumes, shortage.is_inodes)}."


def _group_volumes(shortage: _Shortage) -> dict[str, list[VolumeUsage]]:
    """Return the lists of volumes to show for a full disk, by title. A volume can be in two lists."""
    volumes = shortage.filesystem.volumes
    if shortage.is_inodes:
        volumes = sorted(volumes, key=lambda item: -item.directory.files)
    return {
        "Largest": [item for item in volumes if item.state in (UsageState.BOUND, UsageState.UNKNOWN)],
        "Over capacity": [item for item in volumes if item.is_over_capacity and not shortage.is_inodes],
        "Released": [item for item in volumes if item.state is UsageState.RELEASED],
        "Copies from backups, restores and moves": [item for item in volumes if item.state is UsageState.COPY],
    }


def _list_remedies(shortage: _Shortage) -> Iterator[str]:
    """Yield the next steps. If volumes use most of the space, the advice does not point elsewhere."""
    filesystem = shortage.filesystem
    if _has_major_volumes(shortage):
        states = {item.state for item in filesystem.volumes}
        yield "Delete unneeded data, enlarge the disk, or move a volume with `fairlead volume move`."
        if UsageState.RELEASED in states:
            yield "If you no longer need a released volume, delete its directory, which `fairlead volume ls` shows."
        if UsageState.COPY in states:
            yield "`fairlead volume confirm` deletes the previous contents of a restored or moved volume."
        if _has_mostly_volumes(filesystem, shortage.is_inodes):
            return
    elif filesystem.purposes != [SHARED]:
        yield "Free up disk space on the node."
    yield from (_REMEDIES[purpose] for purpose in filesystem.purposes if purpose in _REMEDIES)


def _measure_share(filesystem: _FileSystem, is_inodes: bool) -> tuple[int, int]:
    """Return the bytes or inodes that the volumes use, and those in use on their disk.

    Cloned files share their space, and a measurement can be old. The first value is therefore limited to the second.
    """
    disk = filesystem.disk
    directories = [item.directory for item in filesystem.volumes]
    if is_inodes:
        used = disk.total_inodes - disk.free_inodes
        return min(sum(item.files for item in directories), used), used
    used = disk.total_bytes - disk.free_bytes
    return min(sum(item.used_bytes for item in directories), used), used


def _has_mostly_volumes(filesystem: _FileSystem, is_inodes: bool) -> bool:
    by_volumes, used = _measure_share(filesystem, is_inodes)
    return 2 * by_volumes > used


def _has_major_volumes(shortage: _Shortage) -> bool:
    by_volumes, used = _measure_share(shortage.filesystem, shortage.is_inodes)
    is_partial = any(item.directory.is_partial for item in shortage.filesystem.volumes)
    return is_partial or by_volumes * 100 > used * MINOR_SHARE_PERCENT


def _format_volumes(volumes: Sequence[VolumeUsage], counts_files: bool = False) -> str:
    named = ", ".join(_format_volume(item, counts_files) for item in volumes[:MAX_NAMED_VOLUMES])
    omitted = len(volumes) - MAX_NAMED_VOLUMES
    return f"{named} and {omitted} more" if omitted > 0 else named


def _format_volume(volume: VolumeUsage, counts_files: bool) -> str:
    directory = volume.directory
    size = f"{directory.files:,} files" if counts_files else _format_bytes(directory.used_bytes)
    if directory.is_partial:
        size = f"at least {size}"
    if volume.is_over_capacity and not counts_files:
        size += f", requests {format_size(volume.requested_bytes)}"
    # A new PVC can have the name of a released volume's former PVC.
    name = volume.claim if volume.state is UsageState.BOUND else directory.path
    return f"{name} ({size})"


def _format_bytes(size: int) -> str:
    return format_size(size) or "0 KiB"
