"""`fairlead fleet agents` against a controller, with the agent's real handler and updater on a fake Docker Engine."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator
from dataclasses import replace
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from fairlead.agent.v1 import session_pb2
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.upgrade.handler import AgentInstallation, UpgradeHandler
from fairlead_agent.upgrade.record import UpgradeFiles
from fairlead_agent.upgrade.updater import Updater
from fairlead_cli.commands import agents as agent_commands
from fairlead_controller.reconcile import agent_upgrades
from fairlead_controller.reconcile.pinned_images import list_pinned_images
from fairlead_testing.agent.fake_agent_docker import AGENT, BOOT_TAG, OLD_ID, FakeAgentDocker
from fairlead_testing.controller.api_server import (
    ThreadedServer,
    add_ready_node,
    keep_agent_connected,
    run_threaded_server,
)
from fairlead_testing.controller.cli_runner import Run
from fairlead_testing.controller.fake_agent import AgentSession, FakeAgent
from fairlead_testing.controller.fleet_server import IMAGE, FleetServer
from fairlead_testing.images.fake_fleet_images import FakeFleetImages, build_fleet_image
from fairlead_wire.images.build_tags import add_build_tag
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.security.identity import Role

pytestmark = pytest.mark.slow

AMD, ARM = build_fleet_image(IMAGE), build_fleet_image(IMAGE, platform="linux/arm64")


class UpgradableAgent(FakeAgent):
    """An agent whose updater executes one step for each instruction. Image pulls wait for `gate`."""

    def install(self, root: Path, refusal: str) -> None:
        self.docker, self.files, seconds = FakeAgentDocker(), UpgradeFiles(root), count(step=10)
        installation = AgentInstallation(AGENT, HostPaths(str(root)), ["update"], lambda image: refusal)
        self.handler = UpgradeHandler(self.docker.containers, self.files, installation, self.pull, seconds.__next__)

    async def pull(self, reference: str) -> None:
        await self.gate.wait()
        self.fetched.append(reference)
        builds = {add_build_tag(IMAGE, [image.image_id]): image.image_id for image in (AMD, ARM)}
        self.docker.tags[reference] = builds[reference]

    async def _execute_instruction(self, session: AgentSession, instruction: session_pb2.Instruction) -> None:
        if (record := self.files.load()) and record.updater_name in self.docker.by_name:
            updater = Updater(self.docker.containers, self.files, record)
            await updater.advance()
            while not self.docker.list_running_agents() or self.files.load().is_finished:
                if (await updater.advance()).name == "FINISH":
                    break
        report = await self.handler.handle(instruction.upgrade_agent)
        await session.send_result(instruction, session_pb2.InstructionResult(agent_upgrade=report))


@pytest.fixture
def beside(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ThreadedServer]:
    """A controller whose registry has the agent's image for two platforms."""
    monkeypatch.setenv("FAIRLEAD_CONFIG", str(tmp_path / "config"))
    monkeypatch.delenv("FAIRLEAD_CONTEXT", raising=False)
    monkeypatch.setattr(agent_upgrades, "POLL_SECONDS", 0.001)
    monkeypatch.setattr(agent_commands, "POLL_SECONDS", 0.02)
    images = FakeFleetImages()
    images.add_images(AMD, ARM)
    with run_threaded_server(tmp_path / "config", lambda: FleetServer(fake_images=images)) as controller:
        yield controller


def add_agent(beside: ThreadedServer, name: str, refusal: str = "", architecture: str = "amd64") -> UpgradableAgent:
    async def connect() -> UpgradableAgent:
        node, credentials = add_ready_node(beside.server, name, architecture=architecture)
        facts = replace(node.facts, capabilities=(Capability.AGENT_UPGRADE.value,))
        agent = UpgradableAgent(beside.server.fleet_endpoint, credentials, facts)
        agent.install(beside.folder / name, refusal)
        await beside.keep(keep_agent_connected(beside.server, agent))
        return agent

    return beside.do(connect())


async def call(function: Any) -> None:
    function()
    await asyncio.sleep(0)


def read_nodes(output: str, key: str = "state") -> dict[str, Any]:
    return {node["node"].removeprefix("nodes/"): node[key] for node in json.loads(output)["nodes"]}


def test_upgrade_reaches_each_platform_and_lists_the_skipped_nodes(fairlead: Run, beside: ThreadedServer) -> None:
    amd, arm = add_agent(beside, "amd"), add_agent(beside, "arm", architecture="arm64")
    add_agent(beside, "locked", refusal="the node policy does not allow agent upgrades")
    add_agent(beside, "mainframe", architecture="s390x")
    beside.agent("released")
    beside.do(call(lambda: add_ready_node(beside.server, "offline")))
    plan = fairlead("agents", "upgrade", "--dry-run", "-o", "json")
    assert (plan.code, amd.fetched) == (0, [])
    assert read_nodes(plan.out, "reason") == {
        "amd": "",
        "arm": "",
        "locked": "NODE_POLICY",
        "mainframe": "IMAGE_NOT_FOUND",
        "offline": "NODE_AWAY",
        "released": "AGENT_TOO_OLD",
    }
    result = fairlead("agents", "upgrade", "--yes")
    assert result.code == 2, result
    assert "docker rm -f fairlead-agent" in result.out
    for agent, image in ((amd, AMD), (arm, ARM)):
        assert agent.docker.list_running_agents() == [image.image_id] == [agent.docker.tags[BOOT_TAG]]
    assert [event.node for event in beside.server.events("agent-upgraded")] == ["amd", "arm"]
    assert 'fairlead_agent_upgrade_nodes{state="upgraded"} 2.0' in fairlead("metrics", "show").out
    again = fairlead("agents", "upgrade", "--node", "amd", "-o", "json")
    assert (again.code, read_nodes(again.out)) == (0, {"amd": "current"})


@pytest.mark.parametrize(("fault", "kind"), [("dry-run", "agent-not-upgraded"), ("crash", "agent-rolled-back")])
def test_broken_image_stops_at_the_canary(fairlead: Run, beside: ThreadedServer, fault: str, kind: str) -> None:
    canary, other = add_agent(beside, "a"), add_agent(beside, "b")
    canary.docker.faults[AMD.image_id] = fault
    result = fairlead("agents", "upgrade", "--yes")
    assert result.code == 1
    assert f"log of {AMD.image_id}" in result.out
    assert (canary.docker.list_running_agents(), other.fetched) == ([OLD_ID], [])
    assert [event.node for event in beside.server.events(kind)] == ["a"]
    beside.context("viewer", Role.VIEWER)
    for options, has_log in (((), True), (("--context", "viewer"), False)):
        [node, _] = json.loads(fairlead(*options, "agents", "status", "-o", "json").out)["nodes"]
        assert bool(node["log"]) == has_log


def test_upgrade_resumes_after_a_restart_and_cancel_stops_it_after_the_wave(
    fairlead: Run, beside: ThreadedServer
) -> None:
    canary, other, deps = add_agent(beside, "a"), add_agent(beside, "b"), beside.server.deps
    canary.gate.clear()
    assert fairlead("agents", "upgrade", "--yes", "--no-wait").code == 0
    fairlead("agents", "upgrade", "--yes").expect_error("fairlead fleet agents cancel")
    assert add_build_tag(AMD.reference, [AMD.image_id]) in beside.store(list_pinned_images)
    beside.do(deps.agent_upgrader.close())
    assert fairlead("agents", "cancel").code == 0
    restarted = agent_upgrades.AgentUpgrader(deps.store, deps.feed, deps.clock, deps.sessions, deps.instructions)
    beside.do(call(lambda: (canary.gate.set(), restarted.wake())))
    result = fairlead("agents", "status", "--wait", "-o", "json")
    assert (result.code, json.loads(result.out)["state"]) == (1, "canceled")
    assert (read_nodes(result.out), other.fetched) == ({"a": "upgraded", "b": "pending"}, [])


def test_restored_database_cancels_its_upgrade(fairlead: Run, beside: ThreadedServer) -> None:
    add_agent(beside, "a").gate.clear()
    assert fairlead("agents", "upgrade", "--yes", "--no-wait").code == 0
    beside.store(lambda stored: stored.fleets.put(replace(stored.fleets.get(), restored_at=1.0)))
    assert json.loads(fairlead("agents", "status", "--wait", "-o", "json").out)["state"] == "canceled"
    fairlead("agents", "upgrade", "--yes").expect_error("fairlead fleet confirm")


def test_invalid_requests_start_nothing(fairlead: Run, beside: ThreadedServer) -> None:
    fairlead("agents", "upgrade", "--image", "fairlead/agent:9", "--yes").expect_error("fairlead images push")
    fairlead("agents", "upgrade", "--image", "not a reference", "--yes").expect_error("not a reference")
    fairlead("agents", "upgrade", "--node", "typo", "--yes").expect_error("typo")
    fairlead("agents", "upgrade", "--cluster", "typo", "--yes").expect_error("typo")
    fairlead("agents", "cancel").expect_error("No agent upgrade")
    assert json.loads(fairlead("agents", "status", "-o", "json").out) is None


def test_rollout_commands_control_the_upgrade_or_name_the_alternative(fairlead: Run, beside: ThreadedServer) -> None:
    canary, _ = add_agent(beside, "a"), add_agent(beside, "b")
    canary.gate.clear()
    assert fairlead("agents", "upgrade", "--yes", "--no-wait").code == 0
    advice = {"pause": "cancel --agents", "resume": "agents upgrade", "confirm": "status --agents", "undo": "--image"}
    for verb, alternative in advice.items():
        fairlead("rollout", verb, "--agents").expect_error(alternative)
    assert json.loads(fairlead("rollout", "status", "--agents", "-o", "json").out)["state"] == "running"
    assert fairlead("rollout", "cancel", "--agents").code == 0
    beside.do(call(canary.gate.set))
    result = fairlead("rollout", "status", "--agents", "--wait", "-o", "json")
    assert (result.code, json.loads(result.out)["state"]) == (1, "canceled")
