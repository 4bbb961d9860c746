"""Temporary file systems for tests that fill a disk or depend on its type. They require root."""

from __future__ import annotations

import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

# Without reserved blocks, a disk is full for root and for other users at the same time.
_FORMAT_OPTIONS = {"ext4": ("-m0",), "xfs": ("-m", "reflink=1")}


@contextmanager
def mount_small_disk(directory: Path, kibibytes: int) -> Iterator[Path]:
    """Mount a tmpfs of the given size on a new directory for the duration of the block."""
    with _mount(directory, "-t", "tmpfs", "-o", f"size={kibibytes}k", "small"):
        yield directory


@contextmanager
def mount_file_system(directory: Path, kind: str, mebibytes: int = 1024) -> Iterator[Path]:
    """Mount a file system of `create_loop_device` on a new directory for the duration of the block."""
    with create_loop_device(kind, mebibytes) as device, _mount(directory, device):
        yield directory


@contextmanager
def create_loop_device(kind: str, mebibytes: int) -> Iterator[str]:
    """Provide a sparse device with an empty `ext4` or `xfs` file system. XFS has reflinks, and needs 300 MiB.

    A mount outlives the block. The device and its data are freed with the last mount.
    """
    with tempfile.NamedTemporaryFile(dir="/var/tmp") as image:  # /tmp can be a tmpfs
        image.truncate(mebibytes * 1024**2)
        subprocess.run([f"mkfs.{kind}", "-q", *_FORMAT_OPTIONS[kind], image.name], check=True, timeout=60)
        # Direct I/O avoids a second page cache, which a real disk does not have.
        command = ["losetup", "--find", "--show", "--direct-io=on", image.name]
        device = subprocess.check_output(command, text=True, timeout=30).strip()
    try:
        yield device
    finally:
        subprocess.run(["losetup", "--detach", device], check=True, timeout=30)


@contextmanager
def _mount(directory: Path, *arguments: str) -> Iterator[None]:
    directory.mkdir()
    subprocess.run(["mount", *arguments, directory], check=True, timeout=30)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", directory], check=True, timeout=60)
