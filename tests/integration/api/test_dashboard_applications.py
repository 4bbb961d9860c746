"""The dashboard's sites, workloads, backups, capacity, charts and pods."""

from __future__ import annotations

import asyncio
import json
import math
import re
import time
import tracemalloc
from copy import deepcopy
from dataclasses import replace

import pytest
from playwright.async_api import expect

from fairlead.agent.v1 import session_pb2
from fairlead.api.v1 import applications_pb2 as pb
from fairlead.api.v1 import clusters_pb2, nodes_pb2
from fairlead_cli.local_state import contexts
from fairlead_controller.api.actions import live_objects
from fairlead_controller.api.views.fleet_status import FleetStatusCollector
from fairlead_controller.model.usage_history import UsageHistory, UsageSample
from fairlead_controller.web import pods
from fairlead_controller.web.overview import find_worst_backups, render_overview, sum_capacity
from fairlead_controller.web.pages import PageRequest, Pages
from fairlead_testing.controller.browser import check_usable, open_dashboard, run_web_command
from fairlead_testing.controller.restartable_controller import wait_until
from fairlead_testing.docker_cli.scripted_agent import add_docker_agent
from fairlead_testing.docker_cli.scripted_responses import build_endless_log_handler
from fairlead_wire.display.fleet_summary import FleetSummary
from fairlead_wire.errors import Invalid
from fairlead_wire.protocol.usage import Disk, Usage
from fairlead_wire.security.identity import Role

UNTRUSTED_TEXT = '<img src=x onerror="alert(1)"> `&` {{ 7 * 7 }}'
UP, DOWN = pb.APPLICATION_STATE_UP, pb.APPLICATION_STATE_DOWN
NOW = int(time.time())
RUNNING = {"name": "nginx", "ready": True, "containerID": "containerd://57", "state": {"running": {}}}
CRASHING = {**RUNNING, "ready": False, "restartCount": 7, "state": {"waiting": {"reason": "CrashLoopBackOff"}}}
READY = [{"type": "Ready", "status": "True"}]


def build_pod(name, container=None, namespace="shop", node="shop-1", **status):
    spec = {"nodeName": node, "containers": [{"name": "nginx", "env": [{"name": "KEY", "value": "hunter2"}]}]}
    statuses = {"containerStatuses": [container]} if container else {}
    metadata = {"name": name, "namespace": namespace}
    return {"metadata": metadata, "spec": spec, "status": {"phase": "Running", **statuses, **status}}


def build_backup(kind, age=None, state=pb.OFF_SITE_BACKUP_STATE_SCHEDULED, **counts):
    return pb.OffSiteBackup(kind=kind, state=state, backup_time={"seconds": NOW - age} if age else None, **counts)


def build_cluster(name, *backups, **applications):
    return clusters_pb2.Cluster(name=f"clusters/{name}", applications=applications or None, off_site_backups=backups)


def render_text(card, *clusters, max_rows=8):
    html = render_overview(FleetSummary(clusters=clusters), NOW, max_rows, can_list_pods=False)[card]
    return html.striptags()


@pytest.mark.parametrize(
    ("pod", "state", "health"),
    [
        (build_pod("a", RUNNING, conditions=READY), "Running", "healthy"),
        (build_pod("a", RUNNING, conditions=[{"type": "Ready", "status": "False"}]), "NotReady", "changing"),
        (build_pod("a", CRASHING), "CrashLoopBackOff", "unhealthy"),
        (build_pod("a", phase="Pending", initContainerStatuses=[CRASHING]), "CrashLoopBackOff", "unhealthy"),
        (build_pod("a", phase="Failed", reason="Evicted"), "Evicted", "unhealthy"),
        (build_pod("a", phase="Succeeded"), "Completed", "completed"),
        (build_pod("a", phase="Pending"), "Pending", "changing"),
        (
            build_pod("a", phase="Pending", conditions=[{"type": "PodScheduled", "reason": "Unschedulable"}]),
            "Unschedulable",
            "unhealthy",
        ),
    ],
)
def test_the_state_of_a_pod(pod, state, health):
    row = pods.build_pod_row(pod)

    assert (row.state, row.health) == (state, health)


@pytest.mark.parametrize(
    ("container_id", "target"), [("containerd://57", "shop/a/nginx"), (f"docker://{'5' * 64}", "5" * 12), ("", None)]
)
def test_the_log_link_depends_on_the_runtime(container_id, target):
    [link] = pods.build_pod_row(build_pod("a", {**RUNNING, "containerID": container_id})).containers

    assert link.query.get("container") == target


def test_a_failing_site_of_any_cluster_comes_first():
    healthy = build_cluster("a", sites=[pb.Site(hostname=f"{name}.test", state=UP) for name in "xyz"], total_sites=3)
    broken = build_cluster("b", sites=[pb.Site(hostname="broken.test", state=DOWN)], total_sites=1, failing_sites=1)

    assert re.findall(r"\w+\.test|\d+ more", render_text("sites", healthy, broken, max_rows=2)) == [
        "broken.test",
        "x.test",
        "2 more",
    ]


@pytest.mark.parametrize("card", ["sites", "workloads"])
@pytest.mark.parametrize("applications", [{}, {"error": "No response."}])
def test_unknown_applications_are_not_shown_as_absent(card, applications):
    text = render_text(card, build_cluster("a", **applications))

    assert ("unknown" in text, f"No {card}" in text) == (True, False)


def test_the_cards_show_requests_failed_cron_jobs_and_the_age_of_an_outdated_report():
    site = pb.Site(
        hostname="shop.test", state=UP, recent_requests={"total": 120, "server_errors": 37, "measured": True}
    )
    job = pb.Workload(kind="CronJob", name="shop/dump", state=DOWN)
    fields = {"sites": [site], "total_sites": 1, "total_workloads": 1, "failed_cron_jobs": [job]}
    current = build_cluster("a", **fields)
    outdated = build_cluster("a", outdated_report_time={"seconds": 1}, **fields)

    assert re.search(r"120 requests.* 37 ", render_text("sites", current))
    assert ["outdated" in render_text("sites", cluster) for cluster in (current, outdated)] == [False, True]
    assert re.search(r"shop/dump\s+failed", render_text("workloads", current))


def test_the_fleet_shows_the_least_protected_cluster_for_each_kind_of_data():
    partial = build_backup("volumes", 60, total_items=2, backed_up_items=1)
    first = build_cluster("a", partial, build_backup("etcd", 60))
    second = build_cluster("b", build_backup("volumes", 9000), build_backup("etcd", 9000))

    rows = [(cluster.name, backup.kind, has_gap) for cluster, backup, has_gap in find_worst_backups([first, second])]

    assert rows == [("clusters/a", "volumes", True), ("clusters/b", "etcd", False)]


def test_a_cluster_without_volumes_neither_has_a_gap_nor_hides_an_old_backup():
    empty = build_cluster("a", build_backup("volumes"))
    old = build_cluster("b", build_backup("volumes", 9000, total_items=1, backed_up_items=1))

    [(cluster, _, has_gap)] = find_worst_backups([empty, old])

    assert (cluster.name, has_gap) == ("clusters/b", False)


def test_capacity_counts_only_reporting_nodes_and_names_the_fullest_disk():
    def build_node(name, cpus, cpu, free):
        usage = {"cpu": cpu, "memory_bytes": 1, "disks": [{"free_bytes": free, "total_bytes": 100}]}
        return nodes_pb2.Node(name=name, cpus=cpus, memory_bytes=4, usage=usage)

    sums = sum_capacity([build_node("a", 2, 1.0, 5), build_node("b", 8, 0.25, 50), nodes_pb2.Node(cpus=64)])

    assert (sums.nodes, sums.used_cpus, sums.cpus, sums.memory_bytes, sums.disk_node) == (2, 4.0, 10, 8, "a")


def test_capacity_does_not_attribute_the_shared_file_system_to_a_node():
    disks = [{"purpose": "docker", "free_bytes": 50, "total_bytes": 100}, {"purpose": "shared", "total_bytes": 100}]

    assert sum_capacity([nodes_pb2.Node(usage={"memory_bytes": 1, "disks": disks})]).disk.purpose == "docker"


@pytest.mark.parametrize(
    ("disks", "titles"),
    [
        ([("docker", 9, 1), ("etcd", 9, 2), ("kubelet", 8, 1), ("volumes", 9, 1)], ["Docker disk", "etcd disk"]),
        ([("docker", 9, 0), ("etcd", 9, 0), ("containerd", 5, 0)], ["Docker disk", "containerd disk"]),
    ],
)
def test_the_node_page_has_one_gauge_for_each_file_system(beside, disks, titles):
    reported = tuple(Disk(purpose, free, 100, filesystem_id) for purpose, free, filesystem_id in disks)
    beside.agent("lab-1", usage=Usage(250, 2**31, reported, 2**26, 1500))
    beside.do(wait_until(lambda: beside.server.deps.sessions.get_usage("id-lab-1")))
    fragments = Pages(beside.server.deps).get_page(PageRequest("node", "lab-1", "", Role.VIEWER, ())).fragments

    beside.do(fragments.cache.get())

    html = fragments.html_by_id["use"]
    assert re.findall(r"<h2>(.* disk)</h2>", html) == titles
    assert all(disk.purpose in html.lower() for disk in reported)


@pytest.fixture
def agent(beside, fairlead, spec):
    agent = beside.agent("lab-1", usage=Usage(250, 2**31, (Disk("docker", 2**34, 2**36),), 2**26, 1500))
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    agent.objects["pods"] = [
        build_pod("website-7d4b9c8f6d-x2x9k", RUNNING, conditions=READY),
        build_pod("api-5c6f7b9d44-q8w7z", CRASHING),
        build_pod("report-0", namespace="jobs", node="", phase="Pending", reason=UNTRUSTED_TEXT),
    ]
    return agent


def test_the_pod_list_is_bounded_and_omits_the_spec(beside, agent, monkeypatch):
    monkeypatch.setattr(pods, "MAX_LISTED_PODS", 2)
    monkeypatch.setattr(pods, "MAX_POD_ROWS", 1)
    table = pods.PodTable(beside.server.deps)

    html = beside.do(table.render("lab"))

    assert [text in html for text in ("api-5c6f", "website", "report", "hunter2")] == [True, False, False, False]
    assert "first 2 pods" in html
    assert "Cannot list the pods" in beside.do(pods.PodTable(beside.server.deps).render("missing"))


def test_only_one_page_of_whole_pods_is_in_memory(beside, agent, monkeypatch):
    pod = build_pod("large")
    pod["metadata"]["annotations"] = {"large": "x" * 2**20}
    result = session_pb2.InstructionResult(object_page={"items": json.dumps([pod]), "next_page_token": "more"})

    async def return_page(*arguments):
        return None, result

    monkeypatch.setattr(live_objects, "run_on_control_plane", return_page)
    monkeypatch.setattr(pods, "MAX_LISTED_PODS", 60)
    tracemalloc.start()
    try:
        html = beside.do(pods.PodTable(beside.server.deps).render("lab"))
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()

    assert html.count("<li>") == 60
    assert peak < 20 * 2**20


@pytest.fixture
def applications(beside, agent, monkeypatch):
    """Add sites and backups to the collected status, and give the node a month of usage with one outage."""
    expiry = {"seconds": NOW + 60 * 86_400}
    problem = "Container nginx of pod shop/api-5c6f7b9d44-q8w7z keeps crashing with exit code 1."
    sites = [
        pb.Site(hostname="api.example.com", state=DOWN, desired_pods=1, problem=problem),
        pb.Site(hostname="www.example.com", state=UP, ready_pods=2, desired_pods=2, certificate_expire_time=expiry),
        pb.Site(hostname=f"{'long-' * 11}name.example.com", state=UP, problem=UNTRUSTED_TEXT),
    ]
    workload = pb.Workload(kind="Deployment", name="shop/api", state=DOWN, desired_pods=1, problem=problem)
    counts = {"total_sites": 3, "failing_sites": 1, "total_workloads": 4, "total_unready_workloads": 1}
    volumes = build_backup("volumes", 7200, total_items=3, backed_up_items=2)
    backups = (volumes, build_backup("etcd", 900), build_backup("controller", 300), build_backup("images"))
    additions = build_cluster("lab", *backups, sites=sites, unready_workloads=[workload], **counts)
    collect = FleetStatusCollector.collect

    async def collect_with_applications(collector):
        survey = await collect(collector)
        cluster = deepcopy(survey.clusters[0])
        cluster.ClearField("applications")
        cluster.ClearField("off_site_backups")
        cluster.MergeFrom(additions)
        return replace(survey, clusters=[cluster])

    monkeypatch.setattr(FleetStatusCollector, "collect", collect_with_applications)
    history = UsageHistory()
    for step in (*range(-3000, -50), *range(-40, 1)):
        sample = UsageSample(int(30 + 20 * math.sin(step / 23)) + step % 7, 50 + step // 20 % 9, 75 + step // 100)
        history = history.add(NOW + step * 600, sample)
    beside.server.deps.usage_histories["id-lab-1"] = history


@pytest.mark.browser
@pytest.mark.timeout(400)
@pytest.mark.usefixtures("applications")
async def test_a_failing_site_leads_to_the_log_of_its_pod(beside, fairlead):
    responses = {"ReadLogs": build_endless_log_handler(UNTRUSTED_TEXT)}
    node = add_docker_agent(beside, "shop-1", responses, wanted_cluster="other")
    async with run_web_command("test") as link, open_dashboard(link) as page:
        await expect(page.locator("h1")).to_contain_text("1 site is down")
        await expect(page.locator("#sites li")).to_contain_text(["0/1 pods", "certificate expires", UNTRUSTED_TEXT])
        await expect(page.locator("#offsite")).to_contain_text("only 2 of 3")
        await expect(page.locator("#capacity")).to_contain_text("16.0 GiB free on lab-1")
        await check_usable(page)

        await page.get_by_role("link", name="shop/api").click()
        await expect(page.locator("#pods li")).to_contain_text(["CrashLoopBackOff"])
        await expect(page.locator("#pods li")).to_have_count(1)
        await check_usable(page)

        await page.get_by_role("link", name="nginx").click()
        await expect(page.locator("#log")).to_have_text(UNTRUSTED_TEXT)
        request = node.calls[-1].first
        assert (request.container, request.pod_container) == ("", "shop/api-5c6f7b9d44-q8w7z/nginx")

        node.answers["ReadLogs"] = Invalid("Invalid container name or ID ''.", "")
        await page.reload()
        await expect(page.locator("#log")).to_contain_text("fairlead fleet agents upgrade")

        await page.goto("/nodes/lab-1")
        await expect(page.locator("#charts figure")).to_have_count(6)
        await expect(page.locator("#pods")).to_contain_text(UNTRUSTED_TEXT)
        await check_usable(page)
    audit = await asyncio.to_thread(fairlead, "audit", "ls")
    assert "ReadLogs nodes/shop-1 pod_container=shop/api-5c6f7b9d44-q8w7z/nginx" in audit.out


@pytest.mark.browser
@pytest.mark.timeout(400)
@pytest.mark.usefixtures("applications")
async def test_pods_and_their_logs_need_an_operator_of_their_cluster(beside):
    credentials = beside.server.authority.issue_user("ben", Role.OPERATOR, clusters=("other",))
    identity = {"certificate": credentials.chain.decode(), "key": credentials.key.decode()}
    contexts.save(replace(contexts.find("test"), name="ben", **identity))
    logs = "/logs?container=shop/web/nginx&on=lab-1"
    async with run_web_command("test", "--role", "viewer") as link, open_dashboard(link) as page:
        await expect(page.locator("#workloads")).to_contain_text("shop/api")
        await expect(page.locator("#workloads a")).to_have_count(0)
        assert [(await page.goto(address)).status for address in ("/clusters/lab/pods", logs)] == [403, 403]
        stream = await page.request.get("/live/0/clusters/lab/pods")
        assert await stream.text() == "event: over\ndata: null\n\n"
        await page.goto("/nodes/lab-1")
        await expect(page.locator("#pods")).to_have_count(0)
    async with run_web_command("ben") as link, open_dashboard(link) as page:
        assert "example.com" not in await page.content()
        assert (await page.goto("/clusters/lab/pods")).status == 403
        await page.goto(logs)
        await expect(page.locator("#log")).to_have_text(re.compile("^Permission denied"))
