"""The updater finishes or rolls back, wherever a crash or a reboot interrupts it."""

from __future__ import annotations

from itertools import count
from pathlib import Path

import pytest

from fairlead_agent.timeouts import extend_timeouts_while
from fairlead_agent.upgrade.record import CURRENT_TAG, PREVIOUS_TAG, Phase, UpgradeFiles, UpgradeRecord
from fairlead_agent.upgrade.steps import TRIAL_TIMEOUT_SECONDS, Action
from fairlead_agent.upgrade.updater import Updater
from fairlead_controller.reconcile.agent_upgrades import SILENCE_TIMEOUT_SECONDS
from fairlead_testing.agent.fake_agent_docker import AGENT, BODY, BOOT_TAG, OLD_ID, FakeAgentDocker

NEW_IMAGE, NEW_ID = "fairlead/agent:0.3.0-build.bbbbbbbbbbbb", f"sha256:{'b' * 64}"
RECORD = UpgradeRecord("first", NEW_IMAGE, NEW_ID, OLD_ID, AGENT, BODY, (BOOT_TAG,))


class MemoryFiles:
    """The upgrade's files. While `is_full` is set, nothing can be saved."""

    def __init__(self) -> None:
        self.record, self.passed, self.is_full = RECORD, False, False

    def save(self, record: UpgradeRecord) -> None:
        if self.is_full:
            raise OSError("No space left on device")
        self.record = record

    def has_passed(self, upgrade_id: str) -> bool:
        return self.passed


class Server:
    """A server whose new agent has a fault of `FakeAgentDocker`, never connects ("silent"), or is healthy ("")."""

    def __init__(self, fault: str) -> None:
        self.docker, self.files, self.fault, self.now = FakeAgentDocker(), MemoryFiles(), fault, 0.0
        self.docker.tags[NEW_IMAGE], self.docker.faults[NEW_ID] = NEW_ID, fault
        self.restart_updater()

    def restart_updater(self) -> None:
        self.updater = Updater(self.docker.containers, self.files, self.files.record, lambda: self.now)

    async def run(self, steps: int = 50) -> bool:
        """Run a number of steps, and return whether the updater has finished."""
        for _ in range(steps):
            action = await self.updater.advance()
            assert len(self.docker.list_running_agents()) <= 1
            if action is Action.FINISH:
                return True
            if action is Action.WAIT:
                self.now += 100
                self.files.passed |= not self.fault and self.docker.list_running_agents() == [NEW_ID]
        return False

    def assert_runs_only(self, image_id: str) -> None:
        assert list(self.docker.by_name) == [AGENT]
        assert self.docker.list_running_agents() == [image_id]
        assert self.docker.by_name[AGENT]["HostConfig"] == BODY["HostConfig"]
        assert self.docker.tags[BOOT_TAG] == image_id


@pytest.mark.parametrize("interruption", ["crash", "reboot", "reboot-with-unit"])
@pytest.mark.parametrize("fault", ["", "start", "crash", "silent"])
async def test_interruption_before_and_after_every_step_leaves_one_working_agent(fault: str, interruption: str) -> None:
    for steps in count():
        server = Server(fault)
        has_finished = await server.run(steps)
        if interruption != "crash":
            server.docker.reboot(has_unit=interruption == "reboot-with-unit")
        server.restart_updater()
        assert await server.run(), steps
        has_succeeded = server.files.record.phase is Phase.SUCCEEDED
        server.assert_runs_only(NEW_ID if has_succeeded else OLD_ID)
        # The unit replaces an agent that is on trial, which causes a rollback.
        assert has_succeeded == (not fault) or (interruption == "reboot-with-unit" and not has_succeeded), steps
        if has_finished:
            break
    assert steps > 8


async def test_success_keeps_both_images_under_names_that_are_never_collected() -> None:
    server = Server("")
    assert await server.run()
    assert (server.docker.tags[CURRENT_TAG], server.docker.tags[PREVIOUS_TAG]) == (NEW_ID, OLD_ID)
    server.docker.reboot(has_unit=True)
    server.assert_runs_only(NEW_ID)


@pytest.mark.parametrize(("fault", "term"), [("start", "exec format error"), ("crash", "code 4"), ("silent", "180 s")])
async def test_rollback_restores_the_old_container_and_records_the_reason_and_log(fault: str, term: str) -> None:
    server = Server(fault)
    old = server.docker.by_name[AGENT]
    assert await server.run()
    assert server.docker.by_name[AGENT] is old
    assert term in server.files.record.reason
    assert server.files.record.log == f"log of {NEW_ID}"


async def test_overloaded_server_gets_a_longer_trial_and_rolls_back_before_the_controller_gives_up() -> None:
    server = Server("silent")
    with extend_timeouts_while(lambda: True):
        assert await server.run()
    server.assert_runs_only(OLD_ID)
    assert 2 * TRIAL_TIMEOUT_SECONDS < server.now < SILENCE_TIMEOUT_SECONDS


async def test_full_disk_does_not_block_a_rollback() -> None:
    server = Server("crash")
    server.files.is_full = True
    assert not await server.run()
    server.assert_runs_only(OLD_ID)
    server.files.is_full = False
    assert await server.run()
    assert server.files.record.phase is Phase.ROLLED_BACK


def test_record_of_a_newer_release_is_readable_and_a_damaged_one_is_ignored(tmp_path: Path) -> None:
    files, path = UpgradeFiles(tmp_path), tmp_path / "upgrade.json"
    files.save(RECORD)
    path.write_text(path.read_text().replace("{", '{"added": 1,', 1))
    assert files.load() == RECORD
    path.write_text("[]")
    assert files.load() is None
