"""Blocked pods, cordons, roles and unknown components are shown alike by the CLI, `top`, JSON and the metrics."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from playwright.async_api import expect

from fairlead_cli.connection.client import connect
from fairlead_cli.local_state import contexts
from fairlead_cli.top.fleet import TopApp
from fairlead_controller.model.event import Event
from fairlead_testing.controller.api_server import ThreadedServer, run_responsive_agent
from fairlead_testing.controller.browser import open_dashboard, run_web_command
from fairlead_testing.controller.cli_runner import SPEC, Run
from fairlead_testing.controller.fake_agent import report_all_healthy
from fairlead_testing.controller.top_screen import wait_for_screen
from fairlead_wire.protocol.assignment import Assignment, Observation, ObservationReason, Subject
from fairlead_wire.protocol.conditions import CORDONED_NODES, DISK_PRESSURE, observe_condition
from fairlead_wire.protocol.usage import Disk, Usage

pytestmark = pytest.mark.slow


def create_cluster(beside: ThreadedServer, fairlead: Run, spec: Path, conditions: dict[str, str]) -> AsyncExitStack:
    """Create cluster lab with two workers. Its control plane node reports these conditions.

    Closing the result disconnects lab-3.
    """

    def report(assignment: Assignment) -> Iterable[Observation]:
        return (*(observe_condition(*condition) for condition in conditions.items()), *report_all_healthy(assignment))

    beside.agent("lab-1", report=report, wanted_cluster="lab")
    beside.agent("lab-2", wanted_cluster="lab")
    lab_3 = AsyncExitStack()
    beside.do(beside.keep(lab_3))
    beside.do(lab_3.enter_async_context(run_responsive_agent(beside.server, "lab-3", wanted_cluster="lab")))
    spec.write_text(SPEC + "  workers: {match: {}}\n")
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    return lab_3


def get_json(fairlead: Run, *command: str) -> Any:
    return json.loads(fairlead(*command, "-o", "json").out)


def test_a_cluster_under_pressure_is_degraded_until_an_apply_fixes_it(
    beside: ThreadedServer, fairlead: Run, spec: Path
) -> None:
    conditions = {DISK_PRESSURE: "kubelet has disk pressure"}
    create_cluster(beside, fairlead, spec, conditions)
    [cluster] = get_json(fairlead, "status")["clusters"]
    assert cluster["state"] == "degraded"
    assert [(concern["subject"], concern["nodes"]) for concern in cluster["concerns"]] == [("pressure", ["lab-1"])]
    for command in (("status",), ("why",), ("why", "lab-1"), ("node", "show", "lab-1")):
        assert DISK_PRESSURE in fairlead(*command).out, command

    conditions[DISK_PRESSURE] = ""
    spec.write_text(spec.read_text() + "  components: {kubelet: {config: {maxPods: 50}}}\n")
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    assert get_json(fairlead, "status")["clusters"][0]["state"] == "ready"
    assert re.findall("concern-[a-z]+", fairlead("events", "--kind", "concern-over").out) == ["concern-over"]


async def test_top_shows_role_and_cordon(cordoned_cluster: None) -> None:
    async with connect(contexts.find()) as client, TopApp(client).run_test(size=(120, 40)) as pilot:
        await wait_for_screen(pilot, r"lab-2 +healthy +lab +worker, cordoned")


@pytest.fixture
def cordoned_cluster(beside: ThreadedServer, fairlead: Run, spec: Path) -> None:
    create_cluster(beside, fairlead, spec, {CORDONED_NODES: "lab-2"})


def test_a_liveness_restart_is_a_warning_everywhere(beside: ThreadedServer, fairlead: Run, spec: Path) -> None:
    def report(assignment: Assignment) -> Iterable[Observation]:
        for item in report_all_healthy(assignment):
            has_hung = item.identity == (Subject.TASK, "etcd")
            yield replace(item, reason=ObservationReason.LIVENESS_RESTART, message="restarted") if has_hung else item

    beside.agent("lab-1", report=report, wanted_cluster="lab")
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    status = get_json(fairlead, "status")
    assert status["clusters"][0]["state"] == "ready"
    assert ("liveness", "warning") in [(entry["subject"], entry["severity"]) for entry in status["concerns"]]
    for command in (("why",), ("node", "show", "lab-1")):
        assert "fairlead-etcd" in str(get_json(fairlead, *command)), command
    assert 'severity="warning",subject="liveness"} 1.0' in fairlead("metrics", "show").out


def test_every_command_shows_role_and_cordon(fairlead: Run, cordoned_cluster: None) -> None:
    status = get_json(fairlead, "status")
    assert status["clusters"][0]["state"] == "ready"
    assert [(entry["role"], entry["cordoned"]) for entry in status["nodes"]] == [
        ("control-plane", False),
        ("worker", True),
        ("worker", False),
    ]
    concerns = [(entry["subject"], entry["severity"]) for entry in status["concerns"]]
    assert concerns == [("cordon", "warning"), ("control-plane", "warning")]
    assert get_json(fairlead, "node", "show", "lab-2")["cordoned"] is True
    for command in (("status",), ("node", "ls")):
        table = fairlead(*command).out
        assert re.search(r"^lab-1 +reachable .* control-plane ", table, re.MULTILINE)
        assert re.search(r"^lab-2 +reachable, cordoned .* worker ", table, re.MULTILINE)
    for command in (("why",), ("why", "lab-2"), ("node", "show", "lab-2")):
        assert "`fairlead node uncordon lab-2`" in fairlead(*command).out, command
    assert 'fairlead_node_cordoned{cluster="lab",node="lab-2"} 1.0' in fairlead("metrics", "show").out


@pytest.fixture
def unreachable_worker(beside: ThreadedServer, fairlead: Run, spec: Path) -> None:
    beside.do(create_cluster(beside, fairlead, spec, {}).aclose())

    async def expire_heartbeat() -> None:
        beside.server.dispatch.sessions.forget("id-lab-3")
        beside.server.feed.publish("events")

    beside.do(expire_heartbeat())


def test_components_on_an_unreachable_node_are_unknown(fairlead: Run, unreachable_worker: None) -> None:
    [cluster] = get_json(fairlead, "status")["clusters"]
    states = {(component["node"], component["state"]) for component in cluster["components"]}
    assert states == {("lab-1", "healthy"), ("lab-2", "healthy"), ("lab-3", "unknown")}
    assert cluster["component_counts"] == {"total": 25, "healthy": 18, "unknown": 7}
    status = fairlead("status").out
    assert "18/25 healthy, 7 unknown" in status
    assert "kubelet" not in status, "the node's concern covers its components"
    assert 'fairlead_components{cluster="lab",state="unknown"} 7.0' in fairlead("metrics", "show").out


async def test_top_counts_unknown_components(unreachable_worker: None) -> None:
    async with connect(contexts.find()) as client, TopApp(client).run_test(size=(120, 40)) as pilot:
        await wait_for_screen(pilot, "18/25 healthy, 7 unknown")
        await pilot.press("enter")
        await wait_for_screen(pilot, r"Node: +lab-3.*kubelet +unknown")


@pytest.mark.browser
@pytest.mark.timeout(400)
async def test_the_dashboard_counts_unknown_components(unreachable_worker: None) -> None:
    pages = {"/": "18/25 healthy, 7 unknown", "/clusters/lab": "18/25 healthy, 7 unknown", "/nodes/lab-3": "unknown"}
    async with run_web_command("test") as link, open_dashboard(link) as page:
        for address, text in pages.items():
            await page.goto(address)
            await expect(page.locator("main")).to_contain_text(text)


@pytest.mark.browser
@pytest.mark.timeout(400)
async def test_the_first_page_omits_routine_events_and_keeps_units_with_their_numbers(
    beside: ThreadedServer, cluster: str
) -> None:
    beside.agent("spare", usage=Usage(1000, 8 * 2**30, (Disk("docker", 0, 2**36),), 2**26, 1500))
    beside.store(lambda stored: stored.events.append(Event("object-healthy", "patch/node/lab-1 is healthy."), 2e9))
    async with run_web_command("test") as link, open_dashboard(link) as page:
        await expect(page.locator("#n-spare").get_by_text(re.compile(r"^CPU 100%$"))).to_have_css(
            "white-space", "nowrap"
        )
        await expect(page.locator("#events")).not_to_contain_text("patch/node")
        await page.goto("/events")
        await expect(page.locator("#events")).to_contain_text("patch/node")


@pytest.mark.browser
@pytest.mark.timeout(400)
async def test_the_dashboard_shows_role_and_cordon(cordoned_cluster: None) -> None:
    async with run_web_command("test") as link, open_dashboard(link) as page:
        await expect(page.locator("#n-lab-2")).to_contain_text("worker, cordoned")
        await page.goto("/nodes/lab-2")
        await expect(page.locator("#head")).to_contain_text(re.compile("worker .* cordoned"))
