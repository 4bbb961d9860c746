"""External file edits are reported immediately. The agent's own writes are not."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from fairlead_agent.effects import FileChangeSource
from fairlead_agent.host.facts import FactsReader
from fairlead_agent.host.linux_host import LinuxHost
from fairlead_agent.host.paths import HostPaths
from fairlead_wire.protocol.assignment import FileSpec


@pytest.fixture
def host(tmp_path: Path) -> LinuxHost:
    return LinuxHost(
        facts=FactsReader(controller="192.0.2.1", agent_version="0"),
        guard=lambda path: "",
        paths=HostPaths(str(tmp_path / "root")),
        state=tmp_path / "state",
    )


async def test_only_external_edits_are_reported(host: LinuxHost, tmp_path: Path) -> None:
    assert isinstance(host, FileChangeSource)
    (tmp_path / "root").mkdir()
    await host.write_file(FileSpec.from_content("/etc/one", "1"), "lab")
    changes = host.watch_changes()
    first_change = asyncio.ensure_future(anext(changes))
    await asyncio.sleep(0)  # Let the watcher start.
    await host.write_file(FileSpec.from_content("/etc/one", "2"), "lab")
    await host.write_file(FileSpec.from_content("/etc/deep/two", "2"), "lab")
    await host.read_file_digest("/etc/three")
    (tmp_path / "root/etc/other").write_text("not ours")
    (tmp_path / "root/etc/deep/two").write_text("edited")
    async with asyncio.timeout(10):
        assert await first_change == "/etc/deep/two"
        (tmp_path / "root/etc/one").unlink()
        assert await anext(changes) == "/etc/one"
        (tmp_path / "root/etc/three").write_text("made by somebody")
        assert await anext(changes) == "/etc/three"
        (tmp_path / "root/etc/deep/two").unlink()
        (tmp_path / "root/etc/deep").rmdir()
        assert await anext(changes) == "/etc/deep/two"
        await host.write_file(FileSpec.from_content("/etc/deep/two", "again"), "lab")
        (tmp_path / "root/etc/deep/two").chmod(0o777)
        assert await anext(changes) == "/etc/deep/two"
