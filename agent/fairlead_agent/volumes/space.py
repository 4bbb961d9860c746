"""Measures how much a volume operation may write before the kubelet evicts pods or the disk is full."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from fairlead.agent.v1 import volumes_pb2
from fairlead_agent.host.paths import HostPaths
from fairlead_wire.protocol.disk_margin import OUT_OF_INODES, compute_margin_bytes
from fairlead_wire.protocol.volumes import VOLUME_DIRECTORY

INODE_EVICTION_PERCENT = 5
"""The kubelet's default for `nodefs.inodesFree` and `imagefs.inodesFree`."""
INODE_MARGIN_PERCENT = 1


def compute_usable_bytes(paths: HostPaths, command: volumes_pb2.VolumeCommand, directory: Path) -> int:
    """Return the bytes that Fairlead may still write on the file system of a directory, which need not exist.

    `directory` is the agent's path. The result is negative below the reserve, and if inodes run short. This function
    blocks, and raises `OSError`.
    """
    directory = find_existing_parent(directory)
    if VOLUME_DIRECTORY.fullmatch(directory.name) and not directory.is_mount():
        directory = directory.parent  # a directory with a project quota reports that quota as its disk's size
    disk = os.statvfs(directory)
    total_bytes = disk.f_blocks * disk.f_frsize
    thresholds = [
        max(item.free_bytes, int(item.free_fraction * total_bytes))
        for item in command.eviction_thresholds
        if is_same_file_system(directory, paths.resolve(item.path))
    ]
    inode_percent = INODE_MARGIN_PERCENT + (INODE_EVICTION_PERCENT if thresholds else 0)
    if 0 <= 100 * disk.f_favail < inode_percent * disk.f_files:  # CephFS reports -1
        return OUT_OF_INODES
    return disk.f_bavail * disk.f_frsize - max(thresholds, default=0) - compute_margin_bytes(total_bytes)


def find_existing_parent(directory: Path) -> Path:
    """Return a directory if it exists, or else its nearest parent that does."""
    return next(path for path in (directory, *directory.parents) if path.exists())


def is_same_file_system(first: Path, second: Path) -> bool:
    """Return whether two directories exist and share their free space."""
    try:
        if first.stat().st_dev == second.stat().st_dev:
            return True
        first_disk = os.statvfs(first)
        second_disk = os.statvfs(second)
    except FileNotFoundError:
        return False
    # Each Btrfs subvolume has its own device number. Btrfs reports no inodes.
    return first_disk.f_files == second_disk.f_files == 0 and first_disk.f_blocks == second_disk.f_blocks


def measure_tree(directory: Path) -> int:
    """Return the disk space that a directory's files use. The directory may change or be missing."""
    used_bytes = 0
    for parent, _, names in os.walk(directory):
        for name in names:
            with suppress(FileNotFoundError):
                status = Path(parent, name).lstat()
                used_bytes += status.st_blocks * 512 // max(status.st_nlink, 1)
    return used_bytes


def measure_space(paths: HostPaths, command: volumes_pb2.VolumeCommand, directory: Path) -> volumes_pb2.VolumeResult:
    """Perform the step `measure_space`."""
    copy_bytes = measure_tree(directory) if command.copy else 0
    return volumes_pb2.VolumeResult(usable_bytes=compute_usable_bytes(paths, command, directory), copy_bytes=copy_bytes)
