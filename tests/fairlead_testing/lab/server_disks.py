"""Gives each server its own sparse disk, so that its free space does not depend on this machine's.

On a disk that is mostly full, kubelets evict pods, and agents do not pull the images for a takeover.
"""

import shutil
import subprocess
from pathlib import Path

from fairlead_cli.lab.host import docker
from fairlead_testing.small_disk import create_loop_device

DISK_MEBIBYTES = 40 * 1024
_DIRECTORY = Path("/var/tmp/fairlead-server-disks")
# Without barriers, one server's fsync does not wait for the writes of all others. A server's power loss is
# `docker kill`, which discards no cache.
_MOUNT_OPTIONS = "nobarrier,discard"


def create_disk(lab, node, mebibytes=DISK_MEBIBYTES):
    """Mount an empty disk, and create the volumes of a server on it before `fairlead lab servers` does."""
    disk = _DIRECTORY / node
    disk.mkdir(parents=True)
    with create_loop_device("ext4", mebibytes) as device:
        subprocess.run(["mount", "-o", _MOUNT_OPTIONS, device, disk], check=True, timeout=30)
    for volume in lab.get_volumes(node):
        (disk / volume).mkdir()
        options = ("--opt=type=none", "--opt=o=bind", f"--opt=device={disk / volume}")
        docker.run("volume", "create", f"--label={lab.label}", *options, volume)


def fill_disk(node, fraction):
    """Make a server's disk this full, with blocks that are never written and so use no space on this machine."""
    usage = shutil.disk_usage(_DIRECTORY / node)
    size = usage.free - int(usage.total * (1 - fraction))
    subprocess.run(["fallocate", f"--length={size}", _DIRECTORY / node / "ballast"], check=True, timeout=120)


def remove_disk(node):
    """Discard the disk of a removed server, if it has one."""
    disk = _DIRECTORY / node
    if disk.is_mount():
        subprocess.run(["umount", "--lazy", disk], check=True, timeout=120)
    if disk.exists():
        disk.rmdir()


def remove_disks(lab_name):
    """Discard the disks of a removed lab."""
    for disk in _DIRECTORY.glob(f"{lab_name}-*"):
        remove_disk(disk.name)
