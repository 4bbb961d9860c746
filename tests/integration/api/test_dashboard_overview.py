"""The dashboard's overview page: which events it lists, and how its node tiles wrap."""

from __future__ import annotations

import re

import pytest
from playwright.async_api import expect

from fairlead_controller.model.event import Event
from fairlead_controller.model.security.fleet_ca import FleetCaRotation
from fairlead_controller.web.pages import PageRequest, Pages
from fairlead_testing.controller.browser import open_dashboard, run_web_command
from fairlead_wire.protocol.usage import Disk, Usage
from fairlead_wire.security.identity import Role

IMPORTANT = (
    "node-enrolled",
    "revision-accepted",
    "container-died",
    "concern-begun",
    "operation-failed",
    "operation-succeeded",
    "node-removed",
    "kind-of-a-newer-agent",
)
ROUTINE = ("move-begun", "task-healthy", "object-healthy", "certificates-issued", "node-connected", "snapshot-created")

# Returns the text of each value in a tile that is on more than one line. Each value is one text node.
FIND_WRAPPED_VALUES = """tile => {
  const walker = document.createTreeWalker(tile, NodeFilter.SHOW_TEXT), range = new Range(), wrapped = [];
  while (walker.nextNode()) {
    range.selectNode(walker.currentNode);
    const lines = new Set([...range.getClientRects()].map(box => box.top));
    if (/\\w/.test(walker.currentNode.data) && lines.size > 1) wrapped.push(walker.currentNode.data);
  }
  return wrapped;
}"""


def record(beside, events):
    beside.store(lambda stored: [stored.events.append(event, 2e9) for event in events])


def list_shown_kinds(beside, page, clusters=()):
    """Return the kind of each entry in a page's event list, oldest first."""

    async def render():
        fragments = Pages(beside.server.deps).get_page(PageRequest(page, "", "", Role.VIEWER, clusters)).fragments
        await fragments.cache.get()
        return fragments.html_by_id["events"]

    return re.findall(r'data-kind="([^"]+)"', beside.do(render()))[::-1]


def test_important_events_stay_on_the_overview_after_hundreds_of_routine_events(beside):
    record(beside, [Event(kind, f"Event {kind}.", "lab", "lab-1") for kind in (*IMPORTANT, *ROUTINE * 100)])

    assert list_shown_kinds(beside, "fleet") == [*IMPORTANT]
    assert set(list_shown_kinds(beside, "events")) == {*ROUTINE}


def test_the_events_page_lists_important_and_routine_events(beside):
    record(beside, [Event(kind, f"Event {kind}.", "lab", "lab-1") for kind in (*IMPORTANT, *ROUTINE)])

    assert list_shown_kinds(beside, "events", ("lab",)) == [*IMPORTANT, *ROUTINE]


def test_the_overview_shows_a_routine_event_only_if_it_ends_a_failure(beside):
    history = (
        ("task-healthy", "lab-1", "etcd"),
        ("task-unhealthy", "lab-1", "etcd"),
        ("task-healthy", "lab-1", "kubelet"),
        ("task-healthy", "lab-2", "etcd"),
        ("node-unreachable", "lab-2", ""),
        ("task-healthy", "lab-1", "etcd"),
        ("node-connected", "lab-2", ""),
        ("task-healthy", "lab-1", "etcd"),
        ("task-unhealthy", "lab-1", "etcd"),
    )
    record(beside, [Event(kind, f"Event {kind}.", "lab", node, component) for kind, node, component in history])

    expected = ["task-unhealthy", "node-unreachable", "task-healthy", "node-connected", "task-unhealthy"]
    assert list_shown_kinds(beside, "fleet", ("lab",)) == expected


def test_the_overview_omits_a_recovery_outside_the_users_clusters(beside):
    record(beside, [Event("node-unreachable", "Lost.", "lab", "n1"), Event("node-connected", "Back.", "other", "n1")])

    assert list_shown_kinds(beside, "fleet", ("lab",)) == ["node-unreachable"]


@pytest.mark.browser
@pytest.mark.timeout(400)
async def test_a_node_tile_does_not_wrap_inside_a_value(beside):
    name = "storage-worker-in-rack-17-of-the-second-data-center-0001"
    beside.agent(name, usage=Usage(1000, 8 * 2**30, (Disk("docker", 0, 2**36),), 2**26, 1500))
    async with run_web_command("test") as link, open_dashboard(link) as page:
        tile = page.locator(f"#n-{name}")
        await expect(tile).to_contain_text("CPU 100")
        for width in (1280, 830, 390, 280):
            await page.set_viewport_size({"width": width, "height": 720})
            assert await tile.evaluate(FIND_WRAPPED_VALUES) == [], width
            assert await tile.evaluate("tile => tile.scrollWidth <= tile.clientWidth"), width


def test_the_overview_shows_a_fleet_ca_rotation_to_users_of_the_whole_fleet(beside):
    async def render(*clusters):
        fragments = Pages(beside.server.deps).get_page(PageRequest("fleet", "", "", Role.VIEWER, clusters)).fragments
        await fragments.cache.get()
        return fragments.html_by_id["summary"]

    assert "CA rotation" not in beside.do(render())
    beside.store(lambda stored: stored.fleet_ca.put_rotation(FleetCaRotation("", "old", "new", "anna", 1.0, 1.0)))

    assert "Fleet CA rotation: phase trust" in beside.do(render())
    assert "CA rotation" not in beside.do(render("lab"))
