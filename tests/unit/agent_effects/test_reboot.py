"""The agent reboots its server once, only if allowed, and through the host's init system. No command is really run."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest

from fairlead.agent.v1 import reboot_pb2, session_pb2
from fairlead_agent.effects import HostFailure, PermanentFailure
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.host.reboot import HostRebooter
from fairlead_agent.machine.view import PersistentState
from fairlead_agent.policy import NodePolicy
from fairlead_agent.session.commands import CommandHandlers, ControllerCommand
from fairlead_agent.supervisor import wait_for_first
from fairlead_testing.agent.tasks import build_assignment, build_service
from fairlead_wire.protocol.facts import Facts

SYSTEMCTL = ("systemctl", "reboot")


class Shutdown(BaseException):
    """The agent's process ends, because the server reboots."""


@dataclass
class FakeServer:
    """A host in a directory, which records commands. Each command raises `outcome`, if set."""

    root: Path
    boot_id: str = "boot-1"
    outcome: BaseException | None = field(default_factory=Shutdown)
    commands: list[tuple[str, ...]] = field(default_factory=list)

    def create(self, *paths: str) -> None:
        for path in paths:
            (self.root / path).mkdir(parents=True)

    def start_agent(self, refusal: str = "") -> HostRebooter:
        paths, record = HostPaths(str(self.root)), self.root / "last-reboot"
        return HostRebooter(paths, record, lambda: self.boot_id, refusal, self._run, lambda _: asyncio.sleep(0))

    async def _run(self, argv: Sequence[str]) -> None:
        self.commands.append(tuple(argv))
        if self.outcome is not None:
            raise self.outcome


@pytest.fixture
def server(tmp_path: Path) -> FakeServer:
    server = FakeServer(tmp_path)
    server.create("run/systemd/system", "sbin/reboot")
    return server


async def test_operation_completes_only_in_a_later_boot(server: FakeServer) -> None:
    for _ in range(2):  # the agent restarts before the server does
        with pytest.raises(Shutdown):
            await server.start_agent().reboot_once("first")
    server.boot_id = "boot-2"
    await server.start_agent("the policy has changed since").reboot_once("first")
    assert server.commands == [SYSTEMCTL] * 2
    with pytest.raises(Shutdown):
        await server.start_agent().reboot_once("second")


async def test_node_prepares_only_before_its_reboot(server: FakeServer) -> None:
    async def prepare() -> None:
        server.commands.append(("prepare",))

    with pytest.raises(Shutdown):
        await replace(server.start_agent(), prepare=prepare).reboot_once("first")
    server.boot_id = "boot-2"
    await replace(server.start_agent(), prepare=prepare).reboot_once("first")
    assert server.commands == [("prepare",), SYSTEMCTL]


@pytest.mark.parametrize(("outcome", "message"), [(None, "still running 600 s"), (HostFailure("denied"), "denied")])
async def test_server_that_keeps_running_fails(server: FakeServer, outcome: Exception | None, message: str) -> None:
    server.outcome = outcome
    with pytest.raises(PermanentFailure, match=message):
        await server.start_agent().reboot_once("first")


async def test_default_policy_refuses_and_is_reported(server: FakeServer) -> None:
    rebooter = server.start_agent(NodePolicy().find_reboot_refusal())
    assert "node policy" in rebooter.add_facts(Facts("a")).reboot_refusal
    for request in (rebooter.reboot_once("first"), rebooter.end_boot("boot-1")):
        with pytest.raises(PermanentFailure, match="node policy"):
            await request
    assert server.commands == []


async def test_host_without_systemd_needs_a_reboot_program(tmp_path: Path) -> None:
    server = FakeServer(tmp_path, outcome=None)
    assert "neither systemd" in server.start_agent().add_facts(Facts("a")).reboot_refusal
    server.create("usr/sbin/reboot")
    await server.start_agent().end_boot("boot-1")
    assert server.commands == [("/usr/sbin/reboot",)]


async def test_reboot_required_file_changes_the_facts(server: FakeServer) -> None:
    rebooter = server.start_agent()
    reported = rebooter.add_facts(Facts("a"))
    assert reported == Facts("a", boot_id="boot-1")
    asyncio.get_running_loop().call_soon(server.create, "run/reboot-required")
    await asyncio.wait_for(wait_for_first(rebooter.wait_for_change(reported), asyncio.Future()), 5)
    assert rebooter.add_facts(Facts("a")).reboot_required


@pytest.mark.parametrize(
    ("boot_id", "is_free", "commands"), [("boot-1", True, [SYSTEMCTL]), ("boot-0", True, []), ("boot-1", False, [])]
)
async def test_instruction_reboots_only_a_free_node_in_the_named_boot(
    server: FakeServer, boot_id: str, is_free: bool, commands: list[tuple[str, ...]]
) -> None:
    server.outcome = None
    state = PersistentState() if is_free else PersistentState(build_assignment(build_service("etcd")))
    instruction = session_pb2.Instruction(reboot_host=reboot_pb2.RebootHost(boot_id=boot_id))
    result = await CommandHandlers(rebooter=server.start_agent()).execute(ControllerCommand(instruction, state))
    assert (server.commands, not result.error) == (commands, is_free)
