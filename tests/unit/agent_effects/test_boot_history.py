"""The agent remembers unplanned boots, and the controller warns about repeated ones."""

import asyncio
import errno

import pytest

from fairlead.agent.v1 import session_pb2
from fairlead_agent.host import boot_history
from fairlead_agent.host.boot_history import BootHistory
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.host.reboot import HostRebooter
from fairlead_agent.host.usage import UsageMeter
from fairlead_controller.dispatch.usage import _sanitize_usage
from fairlead_controller.plan.status.checks import run_checks
from fairlead_controller.plan.status.facts import NodeFacts
from fairlead_testing.planner.world import build_node
from fairlead_wire.protocol.codec import to_message
from fairlead_wire.protocol.usage import BOOT_HISTORY_SECONDS


def start_agent(directory, boot_id, now):
    history = BootHistory(directory / "boots.json", lambda: boot_id, lambda: now, lambda: now)
    history.list_unplanned_boots()
    return history


async def test_the_third_unplanned_boot_in_a_day_is_a_warning(tmp_path):
    async def list_subjects(boot_id, now):
        history = start_agent(tmp_path, boot_id, now)
        meter = UsageMeter(HostPaths(str(tmp_path)), dict, list_unplanned_boots=history.list_unplanned_boots)
        usage = _sanitize_usage(to_message(await meter.read(0), session_pb2.Usage), now)
        concerns = run_checks(NodeFacts(build_node(1), usage=usage))
        return [item.subject for item in concerns if item.code == "node-rebooting-repeatedly"]

    # The first boot is the installation, and a restart of the agent is not a boot.
    assert [await list_subjects(boot_id, 100) for boot_id in "abbcd"] == [[], [], [], [], ["lab-1"]]
    assert await list_subjects("d", 100 + BOOT_HISTORY_SECONDS) == []


async def test_only_the_boot_that_fairlead_requested_is_planned(tmp_path):
    (tmp_path / "run/systemd/system").mkdir(parents=True)
    history = start_agent(tmp_path, "a", 100)
    rebooter = HostRebooter(
        HostPaths(str(tmp_path)), tmp_path / "record", lambda: "a", "", lambda _: asyncio.sleep(0), boots=history
    )
    await rebooter.end_boot("a")
    start_agent(tmp_path, "a", 150)
    assert start_agent(tmp_path, "b", 200).list_unplanned_boots() == ()
    assert start_agent(tmp_path, "c", 300).list_unplanned_boots() == (300,)


@pytest.mark.parametrize(
    "content", ["", "[]", '{"boot_id": "a", "booted_at": 0, "planned_until": 0, "unplanned": ["x"]}']
)
def test_a_damaged_file_starts_a_new_history(tmp_path, content):
    (tmp_path / "boots.json").write_text(content)
    assert start_agent(tmp_path, "b", 100).list_unplanned_boots() == ()
    assert start_agent(tmp_path, "c", 200).list_unplanned_boots() == (200,)


def test_boots_are_counted_on_a_full_disk(tmp_path, monkeypatch):
    def fail(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    start_agent(tmp_path, "a", 100)
    size = (tmp_path / "boots.json").stat().st_size
    monkeypatch.setattr(boot_history, "write_private", fail)
    assert [len(start_agent(tmp_path, boot_id, 200).list_unplanned_boots()) for boot_id in "bcd"] == [1, 2, 3]
    assert (tmp_path / "boots.json").stat().st_size == size


def test_boots_are_counted_after_the_clock_is_synchronized(tmp_path):
    def list_boots(boot_id, now, uptime):
        return BootHistory(tmp_path / "boots.json", lambda: boot_id, lambda: now, lambda: uptime).list_unplanned_boots()

    today = 1_800_000_000
    list_boots("a", today - 9 * BOOT_HISTORY_SECONDS, 10)
    list_boots("b", today - 8 * BOOT_HISTORY_SECONDS, 10)
    for boot_id in "cde":
        list_boots(boot_id, 1000, 10)
    assert list_boots("e", today, 40) == (today - 30,) * 3
    assert len(list_boots("f", today + 100, 10)) == 4


@pytest.mark.parametrize("is_clock_reset", [False, True])
def test_a_requested_reboot_that_did_not_happen_excuses_no_later_boot(tmp_path, is_clock_reset):
    start_agent(tmp_path, "a", 100).expect_reboot()
    now = 100 + BOOT_HISTORY_SECONDS
    if is_clock_reset:
        start_agent(tmp_path, "a", now)
        now = 50
    assert start_agent(tmp_path, "b", now).list_unplanned_boots() == (now,)
