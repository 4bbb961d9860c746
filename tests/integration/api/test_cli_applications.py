"""`status` and `why` show the sites and workloads that a control plane agent reports, as warnings only."""

from __future__ import annotations

import asyncio
import json
import re
import time
from dataclasses import replace

import pytest

from fairlead.api.v1.events_pb2 import ExplainRequest
from fairlead.client.connection import CALL_SECONDS
from fairlead_cli.connection.client import Client
from fairlead_cli.local_state import contexts
from fairlead_controller.api.views import application_explanations
from fairlead_controller.api.views.applications import MAX_HIDDEN_FAILURES
from fairlead_controller.plan.status.application_concerns import MAX_READ_FAILURES, MAX_WARNINGS, OVERFLOW_SUBJECT
from fairlead_controller.reconcile import applications
from fairlead_testing.applications.agent import run_application_agent
from fairlead_testing.applications.api import FakeKubernetes
from fairlead_testing.applications.objects import (
    HOST,
    build_cron_job,
    build_ingress,
    build_job,
    build_metered_traefik,
    build_service,
    build_site,
    build_tls_secret,
    build_workload,
)
from fairlead_testing.applications.pods import build_pod, crashing, waiting
from fairlead_testing.controller.cluster_client import SPEC
from fairlead_wire.applications.summary import MAX_REPORTS
from fairlead_wire.protocol.applications import PodSockets, RouterCounter
from fairlead_wire.security.identity import Role

CRASHING = build_pod(crashing())
WORKER = build_pod(waiting("ImagePullBackOff"), app="shop/worker")
ONE_CONTROL_PLANE = "  controlPlane: {nodes: [lab-1]}\n  workers: {}\n"


class Lab:
    """The cluster "lab", whose agents all read the same API server."""

    def __init__(self, beside, fairlead, path):
        self.beside = beside
        self.fairlead = fairlead
        self.path = path
        self.kubernetes = FakeKubernetes(build_site())
        self.agents = []

    def create(self, nodes=1, settings="", is_old=False):
        for number in range(1, nodes + 1):
            agent = run_application_agent(self.beside.server, f"lab-{number}", self.kubernetes, is_old)
            self.agents.append(self.beside.do(self.beside.keep(agent)))
        self.apply(settings)
        return self

    def apply(self, settings):
        self.path.write_text(SPEC + settings)
        result = self.fairlead("apply", "-f", str(self.path), "-y")
        assert result.code == 0, result

    def deploy(self, *changes):
        self.kubernetes.objects = build_site(*changes)

    def refresh(self, times=1):
        """Do what the controller's background worker does at each interval."""
        [cluster] = self.beside.store(lambda stored: stored.clusters.all())
        for _ in range(times):
            self.beside.do(self.beside.server.deps.applications.poll(cluster))

    def read(self, *arguments):
        result = self.fairlead(*arguments, "-o", "json")
        assert result.code == 0, result
        return json.loads(result.out)

    def read_summary(self):
        return self.read("status")["clusters"][0].get("applications")

    def list_warnings(self):
        return [(warning["code"], warning["subject"]) for warning in self.read("status")["warnings"]]

    def explain(self, *names):
        """Return the code of each explanation, and that of its first broken link."""
        return [(item["code"], item["facts"][-1]["component"]) for item in self.read("why", *names)]


@pytest.fixture
def lab(beside, fairlead, spec):
    return Lab(beside, fairlead, spec)


def test_status_lists_a_healthy_site_without_a_warning(lab, fairlead):
    lab.create().deploy(build_ingress(secret="tls"), build_tls_secret())
    lab.refresh()
    summary = lab.read_summary()
    [site] = summary["sites"]
    assert (site["hostname"], site["state"], site["ready_pods"], site["desired_pods"]) == (HOST, "up", 1, 1)
    assert (summary["total_workloads"], summary["unready_workloads"], lab.list_warnings()) == (1, [], [])
    assert re.search(rf"^{HOST} +up +1/1 +expires in", fairlead("status").out, re.M)
    assert lab.explain(HOST) == [("", "")]


def test_json_distinguishes_an_unread_cluster_from_one_without_failures(lab):
    lab.create().kubernetes.objects = []
    unread = lab.read_summary()
    lab.refresh()
    assert lab.read_summary() != unread


def test_failures_are_warnings_that_change_no_state_and_no_exit_code(lab, fairlead):
    blog = (build_ingress("shop/blog", "blog.example.com", service="blog", secret="gone"), build_service("shop/blog"))
    lab.create().deploy(
        CRASHING, WORKER, *blog, build_pod(app="shop/blog"), build_service("shop/db", type="LoadBalancer")
    )
    lab.refresh()
    expected = [
        ("site-down", HOST),  # This also explains its Deployment.
        ("site-degraded", "blog.example.com"),
        ("workload-not-ready", "shop/worker"),
        ("load-balancer-pending", "shop/db"),
    ]
    assert lab.list_warnings() == expected
    status = lab.read("status", "--cluster", "lab")
    assert (status["clusters"][0]["state"], status["concerns"], len(status["warnings"])) == ("ready", [], 4)
    text = fairlead("status")
    assert (text.code, text.err) == (0, "")
    assert re.search(rf"^{HOST} +down +0/1.*^shop/worker +Deployment +down +0/1", text.out, re.M | re.S)
    explanations = lab.read("why")
    assert all(item["well"] for item in explanations)
    assert {item["code"] for item in explanations} >= {code for code, _ in expected}
    lab.apply("")

    lab.deploy()
    assert [code for code, _ in lab.explain() if code] == lab.list_warnings() == []


def test_warnings_and_rows_are_limited(lab, fairlead):
    lab.create().deploy(*(build_ingress(f"shop/{n}", f"site-{n}.example.com", service="gone") for n in range(150)))
    lab.refresh()
    summary = lab.read_summary()
    assert (len(summary["sites"]), summary["total_sites"], summary["failing_sites"]) == (100, 151, 150)
    assert len(lab.list_warnings()) == MAX_WARNINGS + 1
    assert len(re.findall(r"^site-\d+\.example\.com +down", fairlead("status").out, re.M)) == 10


@pytest.mark.parametrize("count", [MAX_WARNINGS, MAX_WARNINGS + 1, MAX_REPORTS + 5])
def test_one_warning_of_each_code_counts_the_omitted_failures(lab, count):
    objects = []
    for n in range(count):
        objects += [
            build_ingress(f"shop/down-{n}", f"down-{n}.example.com", service="gone"),
            build_ingress(f"shop/degraded-{n}", f"degraded-{n}.example.com"),
            build_ingress(f"shop/path-{n}", f"degraded-{n}.example.com", service="gone", path="/api"),
            build_pod(crashing(), app=f"shop/worker-{n}"),
            build_service(f"shop/lb-{n}", type="LoadBalancer"),
        ]
    lab.create().deploy(*objects)
    lab.refresh()
    warnings = lab.read("status")["warnings"]
    for code in ("site-down", "site-degraded", "workload-not-ready", "load-balancer-pending"):
        reasons = {item["subject"]: item["reason"] for item in warnings if item["code"] == code}
        omitted = re.findall(r"\d+", reasons.pop(OVERFLOW_SUBJECT, ""))
        assert len(reasons) <= MAX_WARNINGS
        assert (len(reasons) + sum(map(int, omitted)), bool(omitted)) == (count, count > MAX_WARNINGS), code


def test_why_reads_the_cluster_again_and_accepts_urls_and_workloads(lab, fairlead):
    lab.create().refresh()
    lab.deploy(CRASHING, WORKER, build_ingress("shop/books", "xn--bcher-kva.example.com"))
    for name in (HOST, f"https://user@{HOST.upper()}:8443/cart?id=1", f"{HOST}./cart", "bücher.example.com"):
        assert lab.explain(name) == [("site-down", "crash-loop")], name
    for names in (["shop/worker"], ["worker"], ["lab", "worker"]):
        assert lab.explain(*names) == [("workload-not-ready", "image-pull-failed")], names
    text = fairlead("why", HOST)
    assert text.code == 0
    assert re.search("Ingress shop/web.*Service shop/web.*pod shop/web-a.*kubectl -n shop logs", text.out, re.S)
    fairlead("why", "shop.exmaple.com").expect_error(f"{HOST}?")
    fairlead("why", "shop/wroker").expect_error("shop/worker?")
    fairlead("why", "unrelated.invalid").expect_error("unrelated.invalid")
    fairlead("why", HOST, "worker").expect_error(HOST, "worker")
    for name in ("", "https://", "a" * 5000, "..", "\x1b[2J"):
        result = fairlead("why", name)
        assert (result.code, "\x1b" in result.err, "nternal" in result.err) == (1, False, False), result


def test_settings_of_the_ingress_reach_the_diagnosis(lab):
    lab.create(settings="  addons: {ingress: {hostPorts: true}}\n")
    lab.deploy(build_ingress(annotations={"traefik.ingress.kubernetes.io/router.middlewares": "shop-auth@file"}))
    assert lab.explain(HOST) == [("site-down", "middleware-unknown")]


def test_user_of_another_cluster_sees_nothing(lab, beside, fairlead):
    lab.create().deploy(CRASHING)
    lab.refresh()
    for name, cluster in (("outsider", "other"), ("insider", "lab")):
        user = beside.server.authority.issue_user(name, Role.VIEWER, clusters=(cluster,))
        contexts.save(replace(contexts.find("test"), name=name, certificate=user.chain.decode(), key=user.key.decode()))
    lab.agents[0].commands.clear()
    for command in ("status", "status -o json", "why", "why shop.exmaple.com", "why web", f"why lab {HOST}"):
        result = fairlead("--context", "outsider", *command.split())
        assert not re.search(f"{HOST}|shop/", result.out + result.err), result
    assert (fairlead("--context", "outsider", "why", HOST).code, lab.agents[0].commands) == (1, [])
    assert lab.read("--context", "insider", "why", HOST)[0]["code"] == "site-down"


def test_next_control_plane_agent_takes_over_and_stays_the_reporter(lab):
    first, second, third = lab.create(3, "  controlPlane: {count: 3, schedulable: true}\n").agents
    lab.deploy(CRASHING)
    first.error = "connection refused"
    lab.refresh(2)
    assert [len(agent.commands) for agent in (first, second, third)] == [1, 2, 0]
    assert lab.list_warnings() == [("site-down", HOST)]


def test_unreadable_cluster_keeps_its_warnings_and_later_becomes_a_warning_itself(lab, fairlead):
    [agent] = lab.create().agents
    lab.deploy(CRASHING)
    lab.refresh()
    agent.error = "connection refused"
    lab.refresh(MAX_HIDDEN_FAILURES)
    assert lab.read_summary()["total_sites"] == 1
    lab.refresh(MAX_READ_FAILURES - MAX_HIDDEN_FAILURES - 1)
    summary = lab.read_summary()
    assert (agent.error in summary["error"], summary["sites"]) == (True, [])
    assert agent.error in fairlead("status").out
    assert lab.list_warnings() == [("site-down", HOST)]
    lab.refresh()
    assert lab.list_warnings() == [("site-down", HOST), ("applications-unknown", "applications")]
    fairlead("why", HOST).expect_error(agent.error)

    agent.error = ""
    lab.deploy()
    lab.refresh()
    assert (lab.list_warnings(), lab.read_summary()["error"]) == ([], "")


def test_old_agent_gets_no_new_command(lab, fairlead):
    [agent] = lab.create(is_old=True).agents
    lab.refresh(MAX_READ_FAILURES)
    [cluster] = lab.read("status")["clusters"]
    assert (cluster["state"], bool(cluster["applications"]["error"])) == ("ready", True)
    assert lab.list_warnings() == [("applications-unknown", "applications")]
    fairlead("why", HOST).expect_error("too old")
    assert (fairlead("why").code, agent.commands) == (0, [])


def test_node_of_the_pod_reports_its_sockets_until_the_port_is_open(lab):
    control_plane, worker = lab.create(2, ONE_CONTROL_PLANE).agents
    lab.deploy(build_pod(node="lab-2"))
    worker.sockets = PodSockets("", (), (8080,))
    assert lab.explain(HOST) == [("site-down", "listens-on-localhost")]
    worker.error = "timed out"  # A failed check is not a repair.
    assert lab.explain(HOST) == [("site-down", "listens-on-localhost")]
    worker.error, worker.sockets = "", PodSockets("", (8080,))
    assert lab.explain(HOST) == [("", "")]
    assert (set(control_plane.commands), set(worker.commands)) == ({"summarize_applications"}, {"list_pod_sockets"})

    for agent in lab.agents:
        agent.commands.clear()
    lab.refresh()
    assert (len(control_plane.commands), worker.commands) == (1, [])
    lab.deploy(build_pod(node="lab-2"), build_service(target=80))
    assert lab.explain(HOST) == [("site-down", "port-closed")]


def test_why_checks_an_open_port_again(lab):
    [agent] = lab.create().agents
    lab.refresh()
    agent.sockets = PodSockets("")
    assert lab.explain(HOST) == [("site-down", "port-closed")]


def test_open_port_is_checked_again_after_an_interval(lab, monkeypatch):
    [agent] = lab.create().agents
    lab.refresh()
    agent.sockets = PodSockets("")
    monkeypatch.setattr(applications, "PORT_RECHECK_SECONDS", 0)
    lab.refresh()
    assert lab.list_warnings() == [("site-down", HOST)]


@pytest.mark.parametrize(("nodes", "codes"), [(2, []), (3, ["single-control-plane"])])
def test_three_servers_with_one_control_plane_node_are_a_warning(lab, nodes, codes):
    lab.create(nodes, ONE_CONTROL_PLANE)
    assert [code for code, _ in lab.list_warnings()] == codes
    assert [code for code, _ in lab.explain(HOST)] == ["", *codes]


def test_background_worker_reads_a_new_cluster(lab, beside, monkeypatch):
    monkeypatch.setattr(applications, "TICK_SECONDS", 0.01)
    lab.create().deploy(build_workload(0), CRASHING)
    monitor = beside.server.deps.applications
    refresh, has_refreshed = monitor.refresh, asyncio.Event()

    async def record_refresh(cluster):
        await refresh(cluster)
        has_refreshed.set()

    monkeypatch.setattr(monitor, "refresh", record_refresh)
    worker = beside.begin(monitor.run())
    beside.do(has_refreshed.wait())
    worker.cancel()
    assert [site["state"] for site in lab.read_summary()["sites"]] == ["stopped"]


def test_why_outlasts_the_controllers_wait_for_an_agent(fairlead, monkeypatch):
    call, deadlines = Client.call, []

    async def record_deadline(client, method, request, timeout=CALL_SECONDS):
        if isinstance(request, ExplainRequest):
            deadlines.append(timeout)
        return await call(client, method, request, timeout)

    monkeypatch.setattr(Client, "call", record_deadline)
    fairlead("why", "shop.example.com")
    assert min(deadlines) > application_explanations.TIMEOUT_SECONDS


class Visitors:
    """Adds requests for `HOST` to the counters of the lab's agents. Each round takes 30 seconds."""

    def __init__(self, lab, monkeypatch):
        self.lab = lab
        self.now = time.time()
        self.totals = RouterCounter("websecure-shop-web-shop-example-com")
        monitor = lab.beside.server.deps.applications
        monkeypatch.setattr(monitor, "_clock", replace(monitor._clock, now=lambda: self.now))

    def visit(self, requests, errors, rounds=1):
        for _ in range(rounds):
            self.now += 30
            totals = self.totals
            self.totals = replace(totals, requests=totals.requests + requests, errors=totals.errors + errors)
            for agent in self.lab.agents:
                if agent.counters is not None:
                    agent.counters = [self.totals]
            self.lab.refresh()


def test_sustained_server_errors_on_the_reachable_nodes_are_reported_until_requests_succeed(lab, fairlead, monkeypatch):
    lab.create(3, ONE_CONTROL_PLANE).deploy(*(build_metered_traefik(f"lab-{number}") for number in (1, 2, 3)))
    lab.agents[2].counters = None
    visitors = Visitors(lab, monkeypatch)
    visitors.visit(100, 100, rounds=2)
    assert not lab.read_summary()["sites"][0]["recent_requests"]["measured"]

    visitors.visit(10, 9, rounds=3)
    [site] = lab.read_summary()["sites"]
    assert (site["state"], site["recent_requests"]) == (
        "degraded",
        {"total": 60, "server_errors": 54, "measured": True, "minutes": 5},
    )
    assert [item for item in lab.list_warnings() if item[1] == HOST] == [("site-errors", HOST)]
    assert re.search(rf"^{HOST} +degraded +1/1 +none +60 +54$", fairlead("status").out, re.M)
    assert lab.explain(HOST)[0][1] == "server-errors"
    assert "No problem" not in fairlead("why", HOST).out

    visitors.visit(10, 0)
    assert (lab.read_summary()["sites"][0]["state"], HOST in dict(map(reversed, lab.list_warnings()))) == ("up", False)


def test_the_errors_of_a_site_that_is_down_cause_no_second_warning_during_or_after_the_outage(lab, monkeypatch):
    lab.create().deploy(build_metered_traefik(), CRASHING)
    visitors = Visitors(lab, monkeypatch)
    visitors.visit(10, 10, rounds=8)
    assert lab.list_warnings() == [("site-down", HOST)]
    lab.deploy(build_metered_traefik())
    visitors.visit(10, 10)
    assert lab.list_warnings() == []
    visitors.visit(0, 0)
    assert lab.list_warnings() == []


def test_status_and_why_do_not_wait_for_counters(lab):
    lab.create().deploy(build_metered_traefik())
    lab.refresh()
    lab.beside.server.deps.applications._clock = replace(lab.beside.server.clock, now=lambda: time.time() + 60)
    lab.agents[0].commands.clear()
    lab.read_summary()
    lab.explain(HOST)
    assert "read_request_counters" not in lab.agents[0].commands


def test_frequent_refreshes_do_not_postpone_the_counters(lab, beside, monkeypatch):
    monkeypatch.setattr(applications, "TICK_SECONDS", 0.01)
    monkeypatch.setattr(applications, "INTERVAL_SECONDS", 0.5)
    lab.create().deploy(build_metered_traefik())
    monitor = beside.server.deps.applications
    [cluster] = beside.store(lambda stored: stored.clusters.all())

    async def refresh_until_measured():
        for _ in range(200):
            if (await monitor.refresh(cluster)).sites[0].traffic.is_measured:
                return True
            await asyncio.sleep(0.05)
        return False

    worker = beside.begin(monitor.run())
    try:
        assert beside.do(refresh_until_measured())
    finally:
        worker.cancel()


def test_a_running_refresh_does_not_postpone_the_counters(lab, beside, monkeypatch):
    monkeypatch.setattr(applications, "_compute_interval", lambda _: 0.0)
    lab.create().deploy(build_metered_traefik())
    lab.refresh()
    [watch] = beside.server.deps.applications._watches.values()

    async def check_during_refresh():
        async with watch.lock:
            return watch.is_due()

    assert beside.do(check_during_refresh())


def test_an_agent_that_cannot_read_counters_is_not_asked(lab, monkeypatch):
    lab.create(settings=ONE_CONTROL_PLANE).deploy(build_metered_traefik("lab-2"))
    agent = run_application_agent(lab.beside.server, "lab-2", lab.kubernetes, is_old=True)
    old = lab.beside.do(lab.beside.keep(agent))
    lab.apply(ONE_CONTROL_PLANE)
    Visitors(lab, monkeypatch).visit(10, 10, rounds=3)
    assert (old.commands, lab.read_summary()["sites"][0]["recent_requests"]["measured"]) == ([], False)


def test_a_failed_cron_job_is_a_warning_that_status_and_why_show(lab, fairlead):
    lab.create().deploy(build_cron_job(), build_job("Failed", 600))
    lab.refresh()
    assert lab.list_warnings() == [("cronjob-failed", "shop/dump")]
    assert [item["name"] for item in lab.read_summary()["failed_cron_jobs"]] == ["shop/dump"]
    text = fairlead("status").out
    assert re.search("^shop/dump +CronJob +failed", text, re.M)
    assert "No problem" not in text
    assert lab.explain("shop/dump")[0][1] == "job-failed"


def test_status_shows_the_age_of_a_report_only_while_it_is_outdated(lab, fairlead):
    lab.create().refresh()
    assert not lab.read_summary().get("outdated_report_time")
    lab.agents[0].error = "The API server is unreachable."
    lab.refresh()
    assert lab.read_summary()["outdated_report_time"]
    assert re.search(r"outdated.*\d s ago", fairlead("status").out)
    lab.agents[0].error = ""
    lab.refresh()
    assert not lab.read_summary().get("outdated_report_time")
