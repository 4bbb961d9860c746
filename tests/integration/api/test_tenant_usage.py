"""The quotas and usage of tenants, and what a member sees in `status` and on the dashboard."""

from __future__ import annotations

import asyncio
import csv
import json
import re
from contextlib import AsyncExitStack
from dataclasses import replace
from datetime import UTC, datetime

import pytest
import typer

from fairlead.api.v1 import tenants_pb2
from fairlead_cli.commands import status
from fairlead_cli.render.tenants import format_usage_csv, list_usage_records
from fairlead_controller.api import member_limits
from fairlead_controller.api.services.sso import DASHBOARD_CALLBACK_PATH
from fairlead_controller.model.user import SessionKind
from fairlead_controller.web.pages import Pages
from fairlead_controller.web.routes import Routes
from fairlead_controller.web.sign_in import SessionAuthenticator
from fairlead_controller.web.sso import START_PATH
from fairlead_testing.applications.objects import HOST, build_ingress, build_node, build_workload
from fairlead_testing.applications.pods import build_pod, build_unscheduled_pod, crashing, mark_unready
from fairlead_testing.controller.browser import check_usable, open_dashboard, run_web_command
from fairlead_testing.controller.tenant_lab import NEIGHBOR, SHOP, Browser, Lab
from fairlead_wire.security.identity import TENANT_ROLES, Role

FOREIGN_TEXTS = re.compile("rival|lab-1|17")


@pytest.fixture
def lab(beside, fairlead, spec):
    return Lab(beside, fairlead, spec)


def test_ls_and_the_metrics_show_the_sum_of_a_tenants_namespaces(lab):
    assert lab.read("tenant ls")[0]["cpu"] == {"quota": 4, "requested": None, "used": None}
    lab.sample(0)

    shop, _ = lab.read("tenant ls")
    assert shop["cpu"] == {"quota": 4, "requested": 1.5, "used": 0.5}
    assert (shop["pods"]["used"], shop["storage"]["used"], shop["images"]["used"]) == (4, None, 0)
    assert (shop["namespaces"], shop["image_prefix"]) == (["shop", "shop-staging"], "lab.fairlead.internal/shop/")
    assert "1.5 / 4" in lab.run("tenant ls -o wide").out
    metrics = lab.run("metrics show").out
    assert 'fairlead_tenant_used{cluster="lab",resource="cpu",tenant="shop"} 0.5' in metrics
    assert 'fairlead_tenant_used{cluster="lab",resource="storage"' not in metrics


def test_an_hour_of_a_known_load_is_reported_in_each_format(lab):
    lab.sample(*range(0, 61, 2))

    [usage] = lab.read(f"tenant usage shop --month {lab.month}")
    assert (usage["cpu_requested_hours"], usage["cpu_used_hours"]) == (1.5, 0.5)
    assert (usage["memory_requested_gib_hours"], usage["memory_used_gib_hours"]) == (2, 0.5)
    assert (usage["storage_requested_gib_hours"], usage["storage_used_gib_hours"]) == (10, None)
    days = csv.DictReader(lab.run("tenant usage shop --daily -o csv").out.splitlines())
    assert [(day["cpu_requested_hours"], day["storage_used_gib_hours"]) for day in days] == [("0.75", "")] * 2
    row = lab.run("tenant usage").out.splitlines()[1]
    assert " ".join(row.split()[3:]) == "1.0 1.50 0.50 2.00 0.50 10.00 ?"
    assert lab.read(f"tenant usage --month {lab.month.shift(-1)}") == []
    assert lab.run("tenant usage --month 2027-13").code == 1


def test_outages_are_gaps_and_no_time_is_counted_twice(lab):
    lab.sample(0, 1, 2)
    lab.beside.server.deps.tenant_samples.clear()  # The controller restarts, with a clock that is behind.
    lab.sample(1, 2, 3)
    lab.agent.objects["podmetrics"] = []
    lab.sample(4, 5, 15, 16)
    lab.agent.listing_error = "The API server is down."
    lab.sample(17, 18, 20)

    [usage] = lab.read("tenant usage shop")
    assert [usage[f"{key}_seconds"] for key in ("period", "requested_covered", "used_covered")] == [1200, 360, 180]
    assert (usage["cpu_requested_hours"], usage["cpu_used_hours"]) == (0.15, 0.025)
    assert "0.15 (30%)" in lab.run("tenant usage shop").out
    assert lab.read("tenant ls")[0]["cpu"]["requested"] is None


def test_a_running_pod_without_metrics_is_a_gap_only_for_its_tenant(lab):
    def read_used(age):
        started_at = datetime.fromtimestamp(lab.start - (age or 0), UTC).isoformat()
        state = {"running": {"startedAt": started_at}} if age else {"waiting": {}}
        pod = {"metadata": {"name": "db", "namespace": "shop"}, "status": {"containerStatuses": [{"state": state}]}}
        lab.agent.objects["pods"] = [pod]
        lab.sample(0)
        return [sample.used and sample.used.cpu for sample in lab.beside.server.deps.tenant_samples["lab"].values()]

    assert read_used(age=3600) == [None, 2]
    assert read_used(age=5) == read_used(age=None) == [0.5, 2]


def test_a_cluster_without_tenants_is_not_read(lab, monkeypatch):
    lab.sample(0)
    lab.apply("    {}\n")
    monkeypatch.setattr(lab.agent, "_list_objects", lambda query: pytest.fail(query.resource))

    lab.sample(1)

    assert lab.beside.server.deps.tenant_samples == {}


def test_the_members_of_a_new_tenant_do_not_get_the_history_of_its_name(lab):
    lab.sample(0, 1, 2)
    lab.apply(NEIGHBOR)
    lab.apply(SHOP + NEIGHBOR)
    lab.add_context("successor", Role.TENANT_ADMIN, "lab/shop")
    assert lab.read("tenant usage", "successor") == []

    lab.sample(3, 4)

    def list_histories(context):
        return [(item["deleted"], item["requested_covered_seconds"]) for item in lab.read("tenant usage shop", context)]

    assert list_histories("successor") == [(False, 60)]
    assert list_histories("test") == [(True, 120), (False, 60)]


def test_users_get_only_the_tenants_in_their_scope(lab):
    lab.sample(0, 1)
    lab.add_context("outsider", Role.VIEWER, "other")

    assert [item["name"] for item in lab.read("tenant ls", "member")] == ["shop"]
    assert [item["tenant"] for item in lab.read("tenant usage --cluster lab", "member")] == ["shop"]
    assert lab.read("tenant ls", "outsider") == lab.read("tenant usage", "outsider") == []
    for context in ("member", "outsider"):
        foreign, unknown = (lab.run(f"tenant usage {name}", context) for name in ("shop-rival", "absent"))
        assert (foreign.code, foreign.err.splitlines()[0]) == (1, unknown.err.splitlines()[0])


def test_status_shows_a_member_only_the_tenants_applications(lab):
    lab.deploy(
        build_node(is_ready=False),
        mark_unready(build_pod(), 600),
        build_workload(key="shop-staging/job"),
        build_unscheduled_pod("0/17 nodes are available: 17 Insufficient cpu.", app="shop-staging/job"),
        build_workload(key="shop-rival/web"),
        build_pod(crashing(), app="shop-rival/web"),
        build_ingress("shop-rival/web", "rival.example.org"),
        build_ingress("shop-rival/same-host", path="/rival", service="rival"),
    )

    [tenant] = lab.read("status", "member")["tenants"]

    summary = tenant["applications"]
    assert [site["hostname"] for site in summary["sites"]] == [HOST]
    assert [item["name"] for item in summary["unready_workloads"]] == ["shop-staging/job", "shop/web"]
    assert (summary["total_sites"], summary["total_workloads"]) == (1, 2)
    text = lab.run("status", "member").out
    assert "Insufficient cpu" in text
    assert not re.search("rival|lab-1", json.dumps(tenant))
    assert not FOREIGN_TEXTS.search(text)
    assert lab.run("status other", "member").code == 1


def test_a_member_can_watch_the_status(lab, monkeypatch):
    reports = []

    def show_twice(report):
        reports.append(report.without_volatile_fields())
        if len(reports) == 2:
            raise typer.Exit

    monkeypatch.setattr(status, "REFRESH_INTERVAL_SECONDS", 0.05)
    monkeypatch.setattr(status, "_create_status_printer", lambda output: show_twice)

    assert lab.run("status --watch", "member").code == 0
    assert [[tenant["name"] for tenant in report] for report in reports] == [["shop"]] * 2


def test_no_cell_of_the_csv_is_a_formula():
    usage = tenants_pb2.TenantUsage(tenant="=1+1", cluster="clusters/@a")

    [row] = csv.DictReader(format_usage_csv(list_usage_records("2027-01", [usage])).splitlines())

    assert (row["tenant"], row["cluster"]) == ("'=1+1", "'@a")


def list_requests(deps):
    """Return the method and a path for every route of the dashboard. The last request signs out."""
    authenticator = SessionAuthenticator(deps, SessionKind.BROWSER)
    requests = []
    for route in Routes(deps, Pages(deps), authenticator, asyncio.Event()).list_routes():
        name = "lab-1" if "/nodes/" in route.path else "lab"
        path = route.path_format.format(name=name, version="0", path="live.js")
        requests += [(method, path) for method in sorted(getattr(route, "methods", {"GET"}) - {"HEAD"})]
    return sorted(requests, key=lambda request: request[1] == "/logout")


@pytest.mark.parametrize("role", TENANT_ROLES)
async def test_no_dashboard_route_shows_a_member_more_than_the_tenants_own_pages(lab, role):
    await asyncio.to_thread(lab.sample, 0, 1)
    await asyncio.to_thread(lab.deploy, build_ingress("shop-rival/web", "rival.example.org"))
    lab.add_context("colleague", role, "lab/shop")
    expected_statuses = {"/": 303, "/login": 200, "/metrics": 401, "/static/live.js": 200}
    own_pages = ("/tenants", "/clusters/lab/pods", "/events", "/logs")
    expected_statuses |= dict.fromkeys(own_pages, 200)
    expected_statuses |= {START_PATH: 404, DASHBOARD_CALLBACK_PATH: 404}  # A tunnel has no single sign-on.
    async with run_web_command("test") as admin_link, run_web_command("colleague") as member_link:
        admin, member = Browser(admin_link), Browser(member_link)
        assert "shop-rival" in admin.get("/tenants")[1]
        assert member.get("/") == (303, "/tenants")
        _, page = member.get("/tenants")
        assert re.findall('href="([^"]*)"', re.search("<nav.*</nav>", page, re.DOTALL)[0]) == [*own_pages[:3]]
        assert HOST in page

        for method, path in list_requests(lab.beside.server.deps):
            for query in ("", "?name=lab/shop-rival"):
                if method == "POST":
                    status, text = member.send(method, path + query)
                    assert status == (303 if path == "/logout" else 403), path
                elif path.startswith("/live/"):
                    text = member.read_stream(path.removeprefix("/live/0") + query)
                    is_own = path.removeprefix("/live/0") in own_pages
                    assert ("event: over" in text, "<" in text) == (not is_own, is_own), path
                else:
                    admin.get(path + query)  # fills the page's cache
                    status, text = member.get(path + query)
                    assert status == expected_statuses.get(path, 403), path
                assert not re.search(r"\brival|lab-1", text.replace(path, "")), path
    assert (await asyncio.to_thread(lab.run, "metrics show", "colleague")).code == 1


async def test_a_tenant_cannot_use_up_the_dashboards_streams(lab, monkeypatch):
    monkeypatch.setattr(member_limits, "LIVE_PAGES", replace(member_limits.LIVE_PAGES, per_member=2, total=3))
    lab.add_context("neighbor", Role.TENANT_ADMIN, "lab/shop-rival")
    async with AsyncExitStack() as stack:
        links = [await stack.enter_async_context(run_web_command(name)) for name in ("member", "neighbor", "test")]
        member, neighbor, admin = map(Browser, links)

        def is_admitted(browser):
            return stack.enter_context(browser.open_stream("/tenants")).readline() != b"event: busy\n"

        assert [is_admitted(member) for _ in range(3)] == [True, True, False]
        assert [is_admitted(neighbor) for _ in range(2)] == [True, False]
        assert [is_admitted(admin) for _ in range(3)] == [True] * 3
        assert member.get("/tenants")[0] == 200


@pytest.mark.browser
@pytest.mark.timeout(400)
async def test_the_tenants_page_is_usable(lab):
    await asyncio.to_thread(lab.sample, 29, 31)
    await asyncio.to_thread(lab.deploy)
    async with run_web_command("member") as link, open_dashboard(link) as page:
        assert await page.locator("#usage svg").count() == 6
        await check_usable(page)
