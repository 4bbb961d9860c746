"""The agent remembers unplanned boots, and the controller warns about repeated ones."""

import asyncio

import pytest

from fairlead.agent.v1 import session_pb2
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
    history = BootHistory(directory / "boots.json", lambda: boot_id, lambda: now)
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


@pytest.mark.parametrize("content", ["", "[]", '{"boot_id": "a", "expects_reboot": false, "unplanned": ["x"]}'])
def test_a_damaged_file_starts_a_new_history(tmp_path, content):
    (tmp_path / "boots.json").write_text(content)
    assert start_agent(tmp_path, "b", 100).list_unplanned_boots() == ()
    assert start_agent(tmp_path, "c", 200).list_unplanned_boots() == (200,)
