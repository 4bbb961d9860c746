"""The agent's handling of a repeated `UpgradeAgent` instruction."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from fairlead.agent.v1 import agent_upgrades_pb2 as pb
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.upgrade.handler import AgentInstallation, UpgradeHandler
from fairlead_agent.upgrade.record import UpgradeFiles
from fairlead_testing.agent.fake_agent_docker import AGENT, BOOT_TAG, OLD_ID, FakeAgentDocker

NEW_IMAGE, NEW_ID = "fairlead/agent:0.3.0-build.bbbbbbbbbbbb", f"sha256:{'b' * 64}"


async def prepare(docker: FakeAgentDocker, root: Path, pulled_id: str = NEW_ID) -> UpgradeHandler:
    """Return a handler that has received the instruction once and has finished its preparation."""

    async def pull(reference: str) -> None:
        docker.tags[reference] = pulled_id

    installation = AgentInstallation(AGENT, HostPaths(str(root)), ["update"], lambda image: "")
    handler, tasks = UpgradeHandler(docker.containers, UpgradeFiles(root), installation, pull), asyncio.all_tasks()
    await handler.handle(build_request())
    await asyncio.gather(*asyncio.all_tasks() - tasks)
    return handler


def build_request(wait_for: str = "") -> pb.UpgradeAgent:
    return pb.UpgradeAgent(upgrade_id="first", image=NEW_IMAGE, image_ids=[NEW_ID], wait_for=wait_for)


async def test_one_updater_starts_from_the_old_image_after_the_restore(tmp_path: Path) -> None:
    docker = FakeAgentDocker()
    handler = await prepare(docker, tmp_path)
    await handler.handle(build_request("the restore of cluster prod"))
    assert list(docker.by_name) == [AGENT]
    await handler.handle(build_request())
    updater = docker.by_name["fairlead-agent-updater"]
    await handler.handle(build_request())
    assert docker.by_name["fairlead-agent-updater"] is updater
    assert updater["Image"] == OLD_ID


async def test_unit_of_an_earlier_release_has_its_tag_moved_too(tmp_path: Path) -> None:
    unit = tmp_path / "etc/systemd/system/fairlead-agent.service"
    unit.parent.mkdir(parents=True)
    unit.write_text("ExecStart=/usr/bin/docker run -d fairlead/agent:0.1.0 run --controller ${CONTROLLER}\n")
    await prepare(FakeAgentDocker(), tmp_path)
    assert UpgradeFiles(tmp_path).load().boot_tags == (BOOT_TAG, "fairlead/agent:0.1.0")


@pytest.mark.parametrize(
    ("driver", "before", "after"),
    [
        ("json-file", {"tag": "a"}, {"tag": "a", "max-size": "10m", "max-file": "3"}),
        ("json-file", {"max-size": "1g"}, {"max-size": "1g"}),
        ("journald", {}, {}),
    ],
)
async def test_upgrade_limits_only_an_unlimited_log(tmp_path: Path, driver: str, before: dict, after: dict) -> None:
    docker = FakeAgentDocker()
    agent = docker.by_name[AGENT]
    agent["HostConfig"] = {**agent["HostConfig"], "LogConfig": {"Type": driver, "Config": before}}
    await prepare(docker, tmp_path)
    assert UpgradeFiles(tmp_path).load().body["HostConfig"]["LogConfig"] == {"Type": driver, "Config": after}


async def test_image_with_another_id_is_never_started(tmp_path: Path) -> None:
    docker = FakeAgentDocker()
    handler = await prepare(docker, tmp_path, pulled_id=f"sha256:{'c' * 64}")
    assert (await handler.handle(build_request())).status == pb.UPGRADE_STATUS_FAILED
    assert list(docker.by_name) == [AGENT]
