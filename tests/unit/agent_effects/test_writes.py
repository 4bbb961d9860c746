"""Batched file writes succeed or fail independently and need few fsync calls."""

from __future__ import annotations

import asyncio
import os
import threading
from pathlib import Path

import pytest

from fairlead_agent.effects import HostFailure
from fairlead_agent.host.facts import FactsReader
from fairlead_agent.host.files import append_line
from fairlead_agent.host.ledger import Ledger
from fairlead_agent.host.linux_host import LinuxHost
from fairlead_agent.host.paths import HostPaths
from fairlead_wire.protocol.assignment import FileSpec
from fairlead_wire.util.atomic_files import FileWrite, replace_files

CLUSTER = "lab"


@pytest.fixture
def host(tmp_path: Path) -> LinuxHost:
    (tmp_path / "root").mkdir()
    reader = FactsReader(controller="192.0.2.1", agent_version="0.1.0")
    return LinuxHost(
        facts=reader, guard=lambda path: "", paths=HostPaths(str(tmp_path / "root")), state=tmp_path / "state"
    )


@pytest.fixture
def waits(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The file descriptors that were passed to `os.fsync`, one per call."""
    descriptors: list[int] = []
    real_fsync = os.fsync

    def fsync(descriptor: int) -> None:
        descriptors.append(descriptor)
        real_fsync(descriptor)

    monkeypatch.setattr(os, "fsync", fsync)
    return descriptors


async def test_concurrent_writes_share_directory_syncs(host: LinuxHost, waits: list[int], tmp_path: Path) -> None:
    specs = [FileSpec.from_content(f"/etc/kubernetes/pki/{number}", f"content {number}") for number in range(20)]
    await asyncio.gather(*(host.write_file(spec, CLUSTER) for spec in specs))
    # 20 files, 3 modified directories, and the ledger's entries file and directory.
    assert len(waits) <= 20 + 3 + 1 + 2
    assert [(tmp_path / f"root{spec.path}").read_bytes() for spec in specs] == [spec.content for spec in specs]
    assert await host.undo_ledger(CLUSTER) == ()
    assert list((tmp_path / "root").iterdir()) == []


async def test_failed_write_does_not_affect_others(host: LinuxHost, tmp_path: Path) -> None:
    (tmp_path / "root/etc/taken").mkdir(parents=True)
    results = await asyncio.gather(
        host.write_file(FileSpec.from_content("/etc/good", "1"), CLUSTER),
        host.write_file(FileSpec.from_content("/etc/taken", "2"), CLUSTER),
        host.write_file(FileSpec.from_content("/etc/also", "3"), "other"),
        return_exceptions=True,
    )
    assert [type(result) for result in results] == [type(None), HostFailure, type(None)]
    assert sorted(path.name for path in (tmp_path / "root/etc").iterdir()) == ["also", "good", "taken"]
    assert [entry.path for entry in Ledger(tmp_path / "state", "other").read_entries()] == ["/etc/also"]


async def test_canceled_write_does_not_affect_others(host: LinuxHost, tmp_path: Path) -> None:
    first = asyncio.create_task(host.write_file(FileSpec.from_content("/etc/first", "1"), CLUSTER))
    second = asyncio.create_task(host.write_file(FileSpec.from_content("/etc/second", "2"), CLUSTER))
    await asyncio.sleep(0)
    first.cancel()
    await asyncio.wait_for(second, 10)
    assert (tmp_path / "root/etc/second").read_text() == "2"


def test_failed_write_leaves_no_temporary_file(tmp_path: Path) -> None:
    (tmp_path / "folder").mkdir()
    good, bad = FileWrite(tmp_path / "good", b"1", 0o600), FileWrite(tmp_path / "folder", b"2", 0o600)
    missing = FileWrite(tmp_path / "none/x", b"3", 0o600)
    errors = replace_files([bad, missing, good])
    assert [type(error) for error in errors] == [IsADirectoryError, FileNotFoundError, type(None)]
    assert sorted(path.name for path in tmp_path.rglob("*")) == ["folder", "good"]


async def test_canceled_write_waits_for_its_thread(
    host: LinuxHost, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Two threads that write to one ledger would lose entries, and their changes could not be reverted."""
    stalled, resumed, real_fsync = threading.Event(), threading.Event(), os.fsync

    def fsync(descriptor: int) -> None:
        stalled.set()
        resumed.wait(10)
        real_fsync(descriptor)

    monkeypatch.setattr(os, "fsync", fsync)
    first = asyncio.create_task(host.write_file(FileSpec.from_content("/etc/first", "1"), CLUSTER))
    await asyncio.to_thread(stalled.wait, 10)
    first.cancel()
    second = asyncio.create_task(host.write_file(FileSpec.from_content("/etc/second", "2"), CLUSTER))
    done, _ = await asyncio.wait([first, second], timeout=0.1)
    assert not done
    resumed.set()
    async with asyncio.timeout(10):
        await second
    assert first.cancelled()
    assert {entry.path for entry in Ledger(tmp_path / "state", CLUSTER).read_entries()} == {
        "/etc",
        "/etc/first",
        "/etc/second",
    }


def test_partial_append_is_completed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    real_write = os.write
    monkeypatch.setattr(os, "write", lambda descriptor, content: real_write(descriptor, bytes(content)[:3]))
    append_line(tmp_path / "entries", "first\nsecond")
    append_line(tmp_path / "entries", "third")
    assert (tmp_path / "entries").read_text() == "first\nsecond\nthird\n"
