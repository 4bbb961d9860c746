"""The CLI and the client work without the modules and functions that Python lacks on Windows or macOS."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from fairlead_cli.docker import terminal
from fairlead_cli.docker.files import build_context
from fairlead_wire.errors import Refused
from fairlead_wire.util.atomic_files import write_private

MISSING_IN_OS = [
    "O_NOFOLLOW",
    "O_CLOEXEC",
    "O_DIRECTORY",
    "O_NONBLOCK",
    "fchmod",
    "fchown",
    "chown",
    "geteuid",
    "getuid",
    "getgid",
    "getxattr",
    "killpg",
]
IMPORT_EVERYTHING = f"""
import asyncio, importlib, os, pkgutil, shutil, signal, sys, tempfile  # these choose their variant by sys.platform

sys.modules.update(dict.fromkeys(("fcntl", "termios", "tty", "pty", "grp", "resource")))
for name in {MISSING_IN_OS}:
    delattr(os, name)
for name in ("SIGHUP", "SIGQUIT", "SIGWINCH", "SIGKILL", "SIGPIPE"):
    delattr(signal, name)
for package in ("fairlead.client", "fairlead_wire", "fairlead_cli"):
    for module in pkgutil.walk_packages(importlib.import_module(package).__path__, package + "."):
        if not module.name.startswith("fairlead_cli.top."):  # Textual chooses its driver by sys.platform
            importlib.import_module(module.name)
"""


@pytest.fixture
def _windows_os(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in MISSING_IN_OS:
        monkeypatch.delattr(os, name)


def test_every_module_can_be_imported() -> None:
    result = subprocess.run(
        [sys.executable, "-c", IMPORT_EVERYTHING], capture_output=True, text=True, timeout=120, check=False
    )
    assert result.returncode == 0, result.stderr


@pytest.mark.usefixtures("_windows_os")
def test_context_file_can_be_written_and_replaced(tmp_path: Path) -> None:
    for content in (b"first", b"second\n"):
        write_private(tmp_path / "context.json", content)
    assert [path.read_bytes() for path in tmp_path.iterdir()] == [b"second\n"]


@pytest.mark.usefixtures("_windows_os")
def test_file_can_be_added_to_a_build_context(tmp_path: Path) -> None:
    (tmp_path / "Dockerfile").write_bytes(b"FROM scratch")
    blocks = build_context._encode_regular_file(tmp_path / "Dockerfile", build_context.tarfile.TarInfo("Dockerfile"))
    assert b"FROM scratch" in b"".join(blocks)


async def test_input_and_signals_are_forwarded_without_support_from_the_event_loop(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def refuse(*_: object) -> None:
        raise NotImplementedError

    for method in ("add_reader", "add_signal_handler", "remove_signal_handler"):
        monkeypatch.setattr(asyncio.get_running_loop(), method, refuse)
    reader, writer = os.pipe()
    os.write(writer, b"input")
    os.close(writer)
    signals: asyncio.Queue[signal.Signals] = asyncio.Queue()
    with terminal.handle_signals(signals.put_nowait, signal.SIGINT), os.fdopen(reader):
        signal.raise_signal(signal.SIGINT)
        assert await signals.get() is signal.SIGINT
        assert [block async for block in terminal.read_input_blocks(reader)] == [b"input"]


def test_raw_mode_is_refused_with_an_alternative(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "termios", None)
    with pytest.raises(Refused, match="Omit -t"), terminal.use_raw_mode():
        pass
