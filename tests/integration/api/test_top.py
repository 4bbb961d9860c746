"""`fairlead fleet top`, driven by key presses."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fairlead_cli.connection.client import connect
from fairlead_cli.lab import product_cli
from fairlead_cli.local_state import contexts
from fairlead_cli.top.fleet import TopApp
from fairlead_testing.controller.top_screen import wait_for_screen
from fairlead_testing.docker_cli.scripted_agent import add_docker_agent, add_offline_node
from fairlead_testing.docker_cli.scripted_responses import build_endless_log_handler
from fairlead_testing.docker_cli.terminal import run_in_terminal
from fairlead_testing.ports import reserve_port

pytestmark = pytest.mark.slow


async def test_top_sorts_worst_first_and_keeps_the_selected_node(beside, cluster):
    add_docker_agent(
        beside, "quay", {"ReadLogs": build_endless_log_handler("[bold]as it is[/]")}, wanted_cluster="other"
    )
    async with connect(contexts.find()) as client, TopApp(client).run_test(size=(120, 40)) as pilot:
        await wait_for_screen(pilot, "Cluster lab is ready · no concerns")
        add_offline_node(beside, "zulu")
        await wait_for_screen(pilot, r"zulu +unreachable.*lab-1 +healthy.*quay +free")
        await pilot.press("enter")
        await wait_for_screen(pilot, r"Node: +lab-1.*kubelet +healthy")
        await pilot.press("escape", "e")
        await wait_for_screen(pilot, "1 unhealthy node.* by state")
        await pilot.press("escape", "s", "/", "q", "u", "enter")
        await wait_for_screen(pilot, "1 node.* by cluster")
        await pilot.press("l")
        await wait_for_screen(pilot, r"agent on quay.*\[bold\]as it is")
        await pilot.press("?")
        await wait_for_screen(pilot, "Scroll Up")


async def test_top_starts_and_reports_an_unreachable_controller(beside):
    async with (
        connect(replace(contexts.find(), endpoint=f"127.0.0.1:{reserve_port()}")) as client,
        TopApp(client).run_test() as pilot,
    ):
        assert "no concerns" not in await wait_for_screen(pilot, "Cannot connect")


def test_top_restores_the_terminal_on_exit(cluster):
    with run_in_terminal(str(product_cli.find_executable("fairlead")), "top") as terminal:
        terminal.read_until(b"lab-1")
        terminal.send_keys(b"q")
        terminal.read_until(b"\x1b[?1049l")
        assert (terminal.wait_for_exit()[0], terminal.is_raw()) == (0, False)


def test_top_without_a_terminal_suggests_status_watch(fairlead):
    assert "status --watch" in fairlead("top").err
