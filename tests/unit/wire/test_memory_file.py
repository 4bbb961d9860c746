"""In-memory files work on every Python build, and never use a disk."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest

from fairlead_wire.util.memory_file import create_memory_file, get_descriptor_path, open_memory_files


def test_secret_stays_in_memory_without_os_memfd_create(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(os, "memfd_create", raising=False)
    with open_memory_files(key=b"secret") as files:
        path = Path(get_descriptor_path(files["key"]))
        assert path.read_bytes() == b"secret"
        assert str(path.readlink()) == "/memfd:key (deleted)"
        assert not os.get_inheritable(files["key"])


def test_error_of_the_system_call_is_raised() -> None:
    with pytest.raises(OSError) as raised:
        create_memory_file("x" * 300, b"")
    assert raised.value.errno == errno.EINVAL
