"""Creates in-memory files that pass secrets to a child process or a library without writing them to disk."""

from __future__ import annotations

import ctypes
import os
from collections.abc import Iterator
from contextlib import contextmanager

_MFD_CLOEXEC = 1


def create_memory_file(name: str, content: bytes) -> int:
    """Create an in-memory file and return its descriptor, which the caller must close. Raises `OSError`."""
    # Python has no `os.memfd_create` if it was built against an old C library, as conda-forge's builds are.
    descriptor: int = ctypes.CDLL(None, use_errno=True).memfd_create(name.encode(), _MFD_CLOEXEC)
    if descriptor < 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
    try:
        with os.fdopen(descriptor, "wb", closefd=False) as file:
            file.write(content)
    except BaseException:
        os.close(descriptor)
        raise
    return descriptor


@contextmanager
def open_memory_files(**contents: bytes) -> Iterator[dict[str, int]]:
    """Create in-memory files for the duration of the block, and yield their descriptors by name.

    A child process inherits only the descriptors that are passed to it. Raises `OSError`.
    """
    descriptors: dict[str, int] = {}
    try:
        for name, content in contents.items():
            descriptors[name] = create_memory_file(name, content)
        yield descriptors
    finally:
        for descriptor in descriptors.values():
            os.close(descriptor)


def get_descriptor_path(descriptor: int) -> str:
    """Return the path at which a process can open one of its own descriptors and read it from the start."""
    return f"/proc/self/fd/{descriptor}"
