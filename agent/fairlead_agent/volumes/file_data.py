"""Gives one open file the data of another: with a reflink, or by writing the blocks that differ."""

from __future__ import annotations

import errno
import fcntl
import os
import struct
import tempfile
from collections.abc import Callable
from pathlib import Path

BLOCK_BYTES = 256 * 1024
"""Two blocks fit in a CPU's cache, which makes their comparison several times faster."""
CLONE_PART_BYTES = 16 * 1024**2
_FICLONERANGE = 0x4020940D
_NO_REFLINKS = (errno.EOPNOTSUPP, errno.EXDEV, errno.EINVAL, errno.ENOTTY, errno.ENOSYS)


def has_reflinks(directory: Path) -> bool:
    """Return whether the files in a directory can share their data, as on XFS and Btrfs."""
    with tempfile.TemporaryFile(dir=directory) as source, tempfile.TemporaryFile(dir=directory) as target:
        os.write(source.fileno(), bytes(4096))
        return clone_data(source.fileno(), target.fileno())


def clone_data(source_fd: int, target_fd: int, offset: int = 0, length: int = 0) -> bool:
    """Share a file's bytes, by default up to its end, with a file that is not longer. Return whether that worked."""
    try:
        fcntl.ioctl(target_fd, _FICLONERANGE, struct.pack("qQQQ", source_fd, offset, length, offset))
    except OSError as error:
        if error.errno not in _NO_REFLINKS:
            raise
        return False
    return True


def clone_in_parts(source_fd: int, target_fd: int, size: int, check: Callable[[], None]) -> bool:
    """Like `clone_data`, for a file in use. A clone blocks the file's writers, which continue between the parts."""
    offset = 0
    while size - offset > CLONE_PART_BYTES:
        check()
        if not clone_data(source_fd, target_fd, offset, CLONE_PART_BYTES):
            return False
        offset += CLONE_PART_BYTES
    return clone_data(source_fd, target_fd, offset)


def copy_changed_blocks(source_fd: int, target_fd: int, size: int, check: Callable[[], None]) -> None:
    """Make the target equal to the source's first `size` bytes. Holes are skipped. `check` runs before each block."""
    os.ftruncate(target_fd, size)
    wanted = bytearray(min(size, BLOCK_BYTES))
    present = bytearray(len(wanted))
    offset = 0
    while True:
        target_data = _find_data(target_fd, offset, size)
        offset = min(_find_data(source_fd, offset, size), target_data)
        if offset >= size:
            return
        check()
        del wanted[size - offset :], present[size - offset :]
        _read_block(source_fd, wanted, offset)
        is_hole = target_data >= offset + len(wanted)
        if not is_hole:
            _read_block(target_fd, present, offset)
        if is_hole or wanted != present:
            _write_block(target_fd, wanted, offset)
        offset += len(wanted)


def _find_data(fd: int, offset: int, size: int) -> int:
    """Return the first position from an offset on that is not in a hole, or else `size`."""
    try:
        return os.lseek(fd, offset, os.SEEK_DATA)
    except OSError as error:
        if error.errno != errno.ENXIO:
            raise
        return size


def _read_block(fd: int, block: bytearray, offset: int) -> None:
    """Fill a block. If a running pod has shortened the file, the rest stays as it is, and the next pass corrects it."""
    done = 0
    while done < len(block) and (count := os.preadv(fd, [memoryview(block)[done:]], offset + done)):
        done += count


def _write_block(fd: int, block: bytearray, offset: int) -> None:
    done = 0
    while done < len(block):
        done += os.pwrite(fd, memoryview(block)[done:], offset + done)
