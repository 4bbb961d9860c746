"""Writes output files atomically."""

from __future__ import annotations

import contextlib
import errno
import os
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import IO

from fairlead_wire.errors import Refused
from fairlead_wire.util.atomic_files import sync_directory


@contextlib.contextmanager
def open_atomically(out: Path, total_bytes: int) -> Iterator[IO[bytes]]:
    """Yield a stream to a temporary file that replaces `out` on success and is removed on failure.

    `total_bytes` is the expected size. Raises Refused if the disk has too little space or fills up.
    """
    check_destination(out, total_bytes)
    descriptor, name = tempfile.mkstemp(prefix=f".{out.name}.", suffix=".part", dir=out.parent)
    temporary = Path(name)
    try:
        with os.fdopen(descriptor, "wb") as stream:
            yield stream
            stream.flush()
            os.fsync(descriptor)
        temporary.chmod(0o666 & ~_read_umask())
        temporary.replace(out)
        sync_directory(out.parent)
    except OSError as error:
        if error.errno in (errno.ENOSPC, errno.EDQUOT):
            raise _build_disk_full_error(out, total_bytes) from error
        raise
    finally:
        temporary.unlink(missing_ok=True)


def check_destination(out: Path, total_bytes: int = 0) -> None:
    """Raise Refused unless `out` can be a file in an existing directory with enough free space."""
    if not out.parent.is_dir():
        raise Refused(f"Directory {out.parent} does not exist.", "Create the directory, or choose another path.")
    if out.is_dir():
        raise Refused(f"Cannot write to {out}: it is a directory.", "Specify a file name.")
    if shutil.disk_usage(out.parent).free < total_bytes:
        raise _build_disk_full_error(out, total_bytes)


def _build_disk_full_error(out: Path, total_bytes: int) -> Refused:
    """Return the error for an output file that does not fit on its disk."""
    return Refused(
        f"Not enough disk space in {out.parent.absolute()}: {total_bytes / 1e6:.0f} MB required. Nothing was written.",
        "Free up space, or write to another disk.",
    )


def _read_umask() -> int:
    """Return the process's umask, which can be read only by setting and restoring it."""
    mask = os.umask(0o077)
    os.umask(mask)
    return mask
