"""The dashboard in a real Chromium, through `fairlead web --local`."""

from __future__ import annotations

import asyncio
import re
import time
from dataclasses import replace

import pytest
from playwright.async_api import expect

from fairlead.api.v1 import docker_pb2
from fairlead_cli.local_state import contexts
from fairlead_controller.model.event import Event
from fairlead_controller.model.operation import Operation, OperationKind
from fairlead_controller.model.phased_operation import PhasedOperation, RestoreSettings
from fairlead_testing.controller.browser import (
    check_usable,
    measure_page_size,
    open_dashboard,
    run_web_command,
    wait_until_live,
)
from fairlead_testing.controller.operation_state import set_operation_state
from fairlead_testing.docker_cli.scripted_agent import add_docker_agent, add_offline_node
from fairlead_testing.docker_cli.scripted_responses import build_endless_log_handler
from fairlead_testing.planner.snapshot_records import FAILED, build_snapshot_record
from fairlead_testing.planner.world import build_node
from fairlead_wire.protocol.usage import Disk, Usage
from fairlead_wire.security.identity import Role

pytestmark = [pytest.mark.browser, pytest.mark.timeout(400)]

UNTRUSTED_TEXT = '<img src=x onerror="alert(1)"> & {{ 7 * 7 }}'
DOCKER_RESPONSES = {
    "ReadLogs": build_endless_log_handler("\x1b[31mstarted\x1b[0m", UNTRUSTED_TEXT, "event: over"),
    "ListContainers": docker_pb2.ListContainersResponse(containers=[docker_pb2.DockerContainer(names=["shop"])]),
    "WatchStats": docker_pb2.WatchStatsResponse(stats=[docker_pb2.DockerStats(name="shop", cpu=0.25, memory=2**27)]),
}


@pytest.fixture
def fleet(beside, fairlead, spec):
    beside.agent("lab-1", usage=Usage(250, 2**31, (Disk("docker", 2**30, 2**36),), 2**26, 1500))
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    add_docker_agent(beside, "shop-1", DOCKER_RESPONSES, wanted_cluster="other", labels=(("note", UNTRUSTED_TEXT),))


def record_events(beside, *messages):
    async def append_events():
        for message in messages:
            beside.server.store.now(lambda stored, text=message: stored.events.append(Event("test", text), 1e9))
        beside.server.feed.publish("events")

    beside.do(append_events())


def add_user_context(beside, name, role, **options):
    credentials = beside.server.authority.issue_user(name, role, **options)
    contexts.save(
        replace(contexts.find("test"), name=name, certificate=credentials.chain.decode(), key=credentials.key.decode())
    )


async def test_each_page_shows_its_content_and_is_accessible(beside, fleet):
    add_offline_node(beside, "gone-1")
    record_events(beside, UNTRUSTED_TEXT)
    pages = {
        "/": ["2 of 3 nodes", "Docker on lab-1", "Cluster lab is ready", UNTRUSTED_TEXT],
        "/nodes?find=lab": ["1 node found", re.compile("25%")],
        "/nodes/lab-1": ["kube-apiserver", "1.0 GiB free"],
        "/nodes/shop-1": ["128 MiB", UNTRUSTED_TEXT],
        "/nodes/gone-1": ["last known state", "gone-1 is unreachable"],
        "/clusters/lab": ["Revision 1", "anna", "No snapshots", "every 6 h"],
        "/clusters/lab/revisions?number=1": ["+kind: Cluster"],
        "/clusters/lab/pods": ["No pods found"],
        "/events?kind=task-healthy": ["Deploy kubelet on lab-1", "revision 1 of cluster lab"],
        "/logs?container=shop&on=shop-1+gone-1": [f"started{UNTRUSTED_TEXT}event: over", "gone-1 is unreachable"],
        "/nodes/none": ["'none' not found"],
        "/login": ["fairlead web"],
    }
    async with run_web_command("test") as link, open_dashboard(link) as page:
        for address, texts in pages.items():
            await page.goto(address)
            for text in texts:
                await expect(page.locator("main")).to_contain_text(text)
            await check_usable(page)


async def test_page_updates_live_starting_from_an_empty_fleet(beside, fairlead, spec):
    async with run_web_command("test") as link, open_dashboard(link) as page:
        await expect(page.locator("h1")).to_have_text("No nodes yet")
        beside.agent("lab-1", report=lambda assignment: ())
        await expect(page.locator("#n-lab-1")).to_contain_text("free")
        await page.locator("#n-lab-1").focus()
        assert (await asyncio.to_thread(fairlead, "apply", "-f", "cluster.yaml", "--no-wait")).code == 0
        await expect(page.locator("[data-group=lab] #n-lab-1")).to_contain_text("changing")
        await expect(page.locator("#changes")).to_contain_text("Revision 1 of lab by anna")
        await expect(page.locator("#n-lab-1")).to_be_focused()
        await check_usable(page)

        record_events(beside, *(f"Number {number}." for number in range(40)))
        await page.goto("/events")
        await page.evaluate("scrollTo(0, 400)")
        record_events(beside, "The newest.")
        await expect(page.locator("#events.held")).not_to_contain_text("The newest.")
        await page.evaluate("scrollTo(0, 0)")
        await expect(page.locator("#events li").first).to_contain_text("The newest.")
    assert beside.store(lambda stored: stored.web_sessions.all()) == ()


async def test_cluster_page_shows_snapshots_and_follows_a_restore(beside, fleet):
    now = time.time()
    verified, damaged = build_snapshot_record(now), build_snapshot_record(now + 5, verification=FAILED)
    settings = RestoreSettings(verified.name, member_ids=("id-lab-1",))

    def start_restore(stored):
        stored.operations.put(Operation("op", "lab", OperationKind.RESTORE, 1, created_at=now))
        phased = PhasedOperation("op", OperationKind.RESTORE, "stage", now, now, settings)
        set_operation_state(stored, "lab", phased=phased)

    beside.store(lambda stored: [stored.snapshots.put(record) for record in (verified, damaged)])
    async with run_web_command("test") as link, open_dashboard(link) as page:
        await page.goto("/clusters/lab")
        await expect(page.locator("#backups tbody tr")).to_contain_text(["failed", "1,234 objects"])
        await expect(page.locator("#restore")).to_be_hidden()
        beside.store(start_restore)
        record_events(beside, "The restore has started.")
        await expect(page.locator("#restore [aria-current]")).to_contain_text("Prepare the restored data")
        await check_usable(page)


async def test_page_with_1000_nodes_is_small_and_keyboard_navigable(beside):
    def add_nodes(repositories):
        for number in range(1000):
            repositories.nodes.put(build_node(number, f"node-{number:03}", {"rack": str(number // 40)}))

    beside.store(add_nodes)
    async with run_web_command("test") as link, open_dashboard(link) as page:
        await expect(page.locator(".tiles a")).to_have_count(1000)
        await expect(page.locator("#troubles li")).to_have_count(1)
        size = await measure_page_size(page)
        assert 5_000 < size < 60_000
        await page.keyboard.type("/rack=1")
        await expect(page.locator("#peek")).to_have_text("40 nodes found")
        for key in ("Escape", "Tab", "ArrowRight", "ArrowDown", "ArrowRight", "ArrowUp"):
            await page.keyboard.press(key)
        await expect(page.locator("#peek")).to_have_text("node-001, unreachable")
        for key, name in (("Enter", "node-001"), ("j", "node-002"), ("k", "node-001")):
            await page.keyboard.press(key)
            await expect(page.locator("h1")).to_contain_text(name)
            await wait_until_live(page)
        await page.get_by_label("Light or dark").press("Enter")
        await page.goto("/nodes")
        await expect(page.locator("html")).to_have_attribute("data-theme", "dark")
        await expect(page.locator("#table")).to_contain_text(re.compile("1,000 nodes.* first 200"))


async def test_pages_use_the_same_permissions_as_api_calls(beside, fleet):
    add_user_context(beside, "ben", Role.OPERATOR, clusters=("lab",))
    async with run_web_command("test", "--role", "viewer") as link, open_dashboard(link) as page:
        assert (await page.goto("/logs?container=shop&on=shop-1")).status == 403
        await page.goto("/nodes/shop-1")
        await expect(page.locator("#containers")).to_have_count(0)
    async with run_web_command("ben") as link, open_dashboard(link) as page:
        for address in ("/", "/nodes", "/nodes/lab-1", "/events", "/clusters/lab"):
            text = await (await page.goto(address)).text()
            assert ("lab-1" in text, "shop-1" in text) == (True, False), address
        for address in ("/nodes/shop-1", "/clusters/other", "/clusters/other/revisions"):
            assert (await page.goto(address)).status == 403
        await page.goto("/logs?container=shop&on=shop-1")
        await expect(page.locator("#log")).to_have_text(re.compile("^Permission denied: ben .* only for lab"))


async def test_an_open_log_ends_with_its_session(beside, fairlead, fleet):
    async with run_web_command("test") as link, open_dashboard(link) as page:
        await page.goto("/logs?container=shop&on=shop-1")
        await page.get_by_label("Search").fill("start")
        await expect(page.locator("#log p:visible")).to_have_text(["started"])
        session = (await asyncio.to_thread(fairlead, "web", "ls", "-o", "name")).out.strip()
        await asyncio.to_thread(fairlead, "web", "revoke", session)
        await expect(page.locator("h1")).to_have_text("Sign in")
        await page.goto(link)
        await page.get_by_role("button").click()
        await expect(page.locator("main")).to_contain_text("already used")
    assert "ReadLogs nodes/shop-1 container=shop" in (await asyncio.to_thread(fairlead, "audit", "ls")).out


async def test_login_code_lasts_a_minute_and_session_twelve_hours(beside):
    async with run_web_command("test") as link, run_web_command("test") as expired_link, open_dashboard(link) as page:
        beside.server.ahead = 61
        url, _, code = expired_link.partition("#")
        assert (
            await page.request.post(url, form={"code": code}, headers={"sec-fetch-site": "same-origin"})
        ).status == 403
        for hours, heading in ((11.9, "No nodes yet"), (12, "Sign in")):
            beside.server.ahead = hours * 3600
            await page.reload()
            await expect(page.locator("h1")).to_have_text(heading)
