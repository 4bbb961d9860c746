"""What a tenant's member sees of the tenant's applications: `why`, fixes, quotas, and the dashboard's pages."""

from __future__ import annotations

import asyncio
import json
import re
from dataclasses import replace
from importlib.metadata import version

import pytest
from playwright.async_api import expect

from fairlead.api.v1 import docker_pb2
from fairlead_controller.model.edition import Edition
from fairlead_controller.tenants import explain_service, live_objects
from fairlead_controller.web import member_pages
from fairlead_testing.applications import agent
from fairlead_testing.applications.objects import HOST, build_cron_job, build_ingress, build_node, build_workload
from fairlead_testing.applications.pods import build_object, build_pod, crashing, mark_unready
from fairlead_testing.controller.browser import check_usable, open_dashboard, run_web_command
from fairlead_testing.controller.tenant_lab import NEIGHBOR, SHOP, Browser, Lab
from fairlead_testing.controller.tenant_world import FLEET_DETAILS, TenantWorld
from fairlead_testing.docker_cli.scripted_agent import add_docker_agent
from fairlead_testing.docker_cli.scripted_responses import build_endless_log_handler
from fairlead_wire.applications import summary
from fairlead_wire.applications.tenants import ADMIN_FIX
from fairlead_wire.errors import Missing
from fairlead_wire.security.identity import Role

FOREIGN_TEXTS = re.compile(r"rival|lab-1|server-7|hunter2|0/17")
UNTRUSTED_TEXT = '<img src=x onerror="alert(1)"> `&` {{ 7 * 7 }}'
RIVAL = (
    build_workload(key="shop-rival/vault"),
    build_pod(crashing(), app="shop-rival/vault"),
    build_ingress("shop-rival/vault", "rival.example.org"),
)


@pytest.fixture
def lab(beside, fairlead, spec, monkeypatch):
    monkeypatch.setattr(explain_service, "PAUSE_SECONDS", 0.0)
    lab = Lab(beside, fairlead, spec)
    lab.agent.objects |= {
        "deployments": [
            build_deployment("shop", "web", "web:1.4"),
            build_deployment("shop-staging", "worker", UNTRUSTED_TEXT),
            build_deployment("shop-rival", "vault", "rival:1"),
        ],
        "pods": [
            build_listed_pod("shop", "web-1"),
            build_listed_pod("shop-staging", "db-1", "docker://" + "5" * 64, owner="Cluster"),
            build_listed_pod("shop-rival", "vault-1"),
        ],
        "events": [
            build_event("shop", "Successfully assigned shop/web-1 to server-7"),
            build_event("shop", "0/17 nodes are available: 17 Insufficient cpu."),
            build_event("shop", "Preempted by another pod, which needs lab-1."),
            build_event("shop-staging", UNTRUSTED_TEXT),
            build_event("shop-rival", "Started"),
        ],
    }
    return lab


def build_deployment(namespace, name, image):
    container = {"name": "main", "image": image, "env": [{"name": "KEY", "value": "hunter2"}]}
    spec = {"replicas": 1, "template": {"spec": {"containers": [container]}}}
    return {"metadata": {"namespace": namespace, "name": name}, "spec": spec, "status": {"readyReplicas": 1}}


def build_listed_pod(namespace, name, container_id="containerd://57", owner="DaemonSet"):
    reference = {"apiVersion": "v1", "kind": owner, "name": name.partition("-")[0], "controller": True}
    return {
        "metadata": {"namespace": namespace, "name": name, "ownerReferences": [reference]},
        "spec": {"nodeName": "server-7", "containers": [{"name": "main", "image": "postgres:18"}]},
        "status": {
            "phase": "Running",
            "conditions": [{"type": "Ready", "status": "True"}],
            "containerStatuses": [{"name": "main", "ready": True, "containerID": container_id}],
        },
    }


def build_event(namespace, message):
    return {
        "metadata": {"namespace": namespace, "name": "event"},
        "involvedObject": {"kind": "Pod", "name": "web-1"},
        "source": {"host": "lab-1"},
        "reason": "Example",
        "message": message,
        "lastTimestamp": "2027-01-05T08:00:00Z",
    }


def get_cause(explanation):
    return explanation["facts"][-1]["component"]


def test_why_explains_a_members_site_and_workload_with_the_fix(lab):
    lab.deploy(build_pod(crashing()), *RIVAL)

    [problem] = lab.read("why", "member")

    assert (problem["code"], get_cause(problem)) == ("site-down", "crash-loop")
    assert problem["cure"] == lab.read(f"why {HOST}")[0]["cure"] != ""
    assert lab.read(f"why https://{HOST}/cart", "member") == [problem]
    for name in ("shop/web", "web"):
        [workload] = lab.read(f"why {name}", "member")
        assert (workload["code"], workload["cure"]) == ("workload-not-ready", problem["cure"])
    assert not FOREIGN_TEXTS.search(json.dumps([problem, workload]))
    assert lab.run("status", "member").out.count(problem["cure"]) == 1


def test_a_member_gets_the_fix_for_only_the_tenants_failed_cron_job(lab):
    dump = {"status": {"lastScheduleTime": "2020-01-01T00:00:00Z"}, "spec": {"schedule": "@daily"}}
    lab.deploy(build_object("CronJob", "shop/dump", **dump), build_object("CronJob", "shop-rival/dump", **dump))

    [problem] = lab.read("why", "member")

    assert get_cause(problem) == "job-failed"
    assert lab.read("why dump", "member") == [problem]
    assert "`kubectl -n shop " in problem["cure"]
    assert problem["cure"] in lab.run("status", "member").out


def test_why_shows_a_member_a_repair_at_once(lab):
    lab.deploy(build_pod(crashing()))
    lab.kubernetes.objects = [*lab.kubernetes.objects, *RIVAL]
    lab.kubernetes.objects = [build_pod() if item == build_pod(crashing()) else item for item in lab.kubernetes.objects]

    for name in ("", HOST, "shop/web", "shop-staging/db"):
        assert [(item["well"], item["code"]) for item in lab.read(f"why {name}", "member")] == [(True, "")], name


def test_why_tells_a_member_that_a_workload_is_scaled_to_zero(lab):
    lab.agent.objects["deployments"][0] |= {"spec": {"replicas": 0}, "status": {}}
    lab.deploy(build_workload(0))

    [workload] = lab.read("why shop/web", "member")

    assert (get_cause(workload), workload["cure"]) == ("scaled-to-zero", lab.read("why shop/web")[0]["cure"])


@pytest.mark.parametrize("ready_pods", [0, 1])
def test_a_workload_that_is_cut_from_the_report_is_not_called_ready(lab, monkeypatch, ready_pods):
    monkeypatch.setattr(summary, "MAX_TENANT_REPORTS", 1)
    lab.agent.objects["deployments"][0]["status"] = {"readyReplicas": ready_pods}
    lab.deploy(build_pod(crashing(), app="shop/api"), build_pod(crashing()))

    assert get_cause(lab.read("why shop/web", "member")[0]) == "not-checked"


def test_a_cron_job_is_not_called_healthy_if_the_agent_is_too_old_to_check_it(lab, monkeypatch):
    async def build_old_report(*arguments):
        report = await build_report(*arguments)
        for tenant in report.tenants:
            for field, _ in tenant.ListFields():
                if field.number > 7:
                    tenant.ClearField(field.name)
        return report

    build_report = agent.build_report
    lab.agent.objects["cronjobs"] = [build_cron_job()]
    lab.deploy(build_cron_job())
    assert get_cause(lab.read("why dump", "member")[0]) == ""

    monkeypatch.setattr(agent, "build_report", build_old_report)
    assert get_cause(lab.read("why dump", "member")[0]) == "not-checked"


def test_why_has_one_error_for_every_name_outside_the_tenant(lab):
    lab.deploy(*RIVAL)
    names = ("absent", "absent.example.net", "rival.example.org", "shop-rival/vault", "vault", "lab-1", "kubelet")

    results = {(result.code, result.out, result.err) for name in names if (result := lab.run(f"why {name}", "member"))}

    [(code, _, error)] = results
    assert (code, lab.run(f"why {HOST}", "member").code) == (1, 0)
    assert not FOREIGN_TEXTS.search(error)


def test_a_member_is_sent_to_an_admin_for_a_failed_server(lab):
    lab.deploy(build_node(is_ready=False), mark_unready(build_pod(), 600))

    [problem] = lab.read("why", "member")
    [tenant] = lab.read("status", "member")["tenants"]

    assert (get_cause(problem), problem["cure"]) == ("node-not-ready", ADMIN_FIX)
    assert tenant["fixes"] == [{"kind": "Site", "name": HOST, "code": "node-not-ready", "fix": ADMIN_FIX}]
    node = build_node()["metadata"]["name"]
    assert node in json.dumps(lab.read(f"why {HOST}"))
    assert node not in json.dumps([problem, tenant])


def test_an_unreadable_cluster_is_not_reported_as_a_missing_site(lab):
    lab.deploy()
    lab.agent.error = lab.agent.listing_error = "The API server on lab-1 is down."

    errors = [lab.run("why shop.site.test").err for _ in range(3)]

    assert " why lab`" in errors[0]
    for command in ("why", f"why {HOST}"):
        result = lab.run(command, "member")
        assert (result.code, FOREIGN_TEXTS.search(result.err)) == (1, None)


def test_a_new_tenant_is_not_told_to_upgrade_agents(lab):
    lab.deploy()
    lab.apply(f"{SHOP}{NEIGHBOR}    blog: {{}}\n")
    lab.add_context("blogger", Role.TENANT_DEVELOPER, "lab/blog")

    assert "upgrade" not in lab.run("status", "blogger").out
    assert lab.read("why", "blogger")[0]["well"]


def test_status_shows_the_quota_of_each_namespace(lab):
    def read_cpu():
        [tenant] = lab.read("status", "member")["tenants"]
        return {item["name"]: (item["cpu"]["requested"], item["cpu"]["quota"]) for item in tenant["namespace_quotas"]}

    assert read_cpu() == {"shop": (None, 2), "shop-staging": (None, 2)}
    lab.sample(0)

    assert read_cpu() == {"shop": (1, 2), "shop-staging": (0.5, 2)}
    assert re.search(r"^shop-staging +0.5 / 2 ", lab.run("status", "member").out, re.MULTILINE)


def test_a_member_gets_the_controllers_version(lab):
    assert lab.read("version", "member")["controller"] == version("fairlead")


def test_a_call_updates_the_time_that_a_user_was_last_seen(lab):
    def read_user():
        return lab.beside.store(lambda stored: stored.users.get("member"))

    lab.read("tenant ls", "member")
    earlier = replace(read_user(), seen_at=read_user().seen_at - 120)
    lab.beside.do(lab.beside.server.deps.store.write(lambda stored: stored.users.put(earlier)))

    lab.read("tenant ls", "member")

    assert read_user().seen_at >= earlier.seen_at + 120


async def test_the_dashboard_shows_a_member_only_the_tenants_objects(lab):
    await asyncio.to_thread(lab.sample, 0)
    await asyncio.to_thread(lab.deploy, build_pod(crashing()), *RIVAL)
    async with run_web_command("test") as admin_link, run_web_command("member") as link:
        admin, member = Browser(admin_link), Browser(link)
        assert "rival" in admin.read_stream("/clusters/lab/pods")

        tenant = member.read_stream("/tenants", "Deployed images", "<h2>Volumes", "Suggested fixes")
        pods = member.read_stream("/clusters/lab/pods")
        events = member.read_stream("/events")
        foreign, unknown = (member.read_stream(f"/clusters/lab/pods?namespace={name}") for name in ("shop-rival", "x"))

        assert all(text in tenant for text in ("web:1.4", "postgres:18", "kubectl -n shop logs", "0.5 / 2"))
        assert re.findall(r"container=([\w%-]+)", pods) == ["shop%2Fweb-1%2Fmain", "shop-staging%2Fdb-1%2Fmain"]
        assert events.count("Example") == 4
        assert "<li>" not in foreign + unknown
        assert not FOREIGN_TEXTS.search(tenant + pods + events + foreign)
        assert "<img" not in tenant + events
        assert member.get("/clusters/other/pods")[0] == 404


async def test_a_member_reads_only_the_logs_of_the_tenants_pods(lab, monkeypatch):
    responses = {"ReadLogs": build_endless_log_handler("hello")}
    node = await asyncio.to_thread(add_docker_agent, lab.beside, "server-7", responses, wanted_cluster="other")
    async with run_web_command("member") as link:
        member = Browser(link)

        def read_log(target):
            text = member.read_stream(f"/logs?container={target}&on=server-7&component=etcd", "event: lines")
            return json.loads(re.search("event: lines\ndata: (.*)", text)[1])

        targets = ("shop/absent/main", "shop-rival/vault-1/main", "fairlead-etcd", "5" * 12, "shop/*/main")
        assert len({json.dumps(read_log(target)) for target in targets}) == 1
        assert node.calls == []

        assert read_log("shop/web-1/main") == read_log("shop-staging/db-1/main") == {"node": "", "lines": ["hello"]}
        expected = docker_pb2.ReadLogsRequest(node="nodes/server-7", follow=True, tail=500, container="5" * 12)
        assert [node.calls[0].first.pod_container, node.calls[1].first] == ["shop/web-1/main", expected]

        node.answers["ReadLogs"] = Missing("Node server-7 has no such log.")
        assert not FOREIGN_TEXTS.search(read_log("shop/web-1/main")["ending"])
        monkeypatch.setattr(member_pages, "MAX_TENANT_LOGS", 0)
        assert (bool(read_log("shop/web-1/main")["ending"]), len(node.calls)) == (True, 3)


async def test_members_share_listings_and_get_no_error_of_an_agent(lab, monkeypatch):
    queries = []
    list_objects = lab.agent._list_objects
    monkeypatch.setattr(lab.agent, "_list_objects", lambda query: queries.append(query) or list_objects(query))
    async with run_web_command("member") as link:
        member = Browser(link)
        for number in range(3):
            member.read_stream(f"/clusters/lab/pods?find={number}")
        assert [query.namespace for query in queries if query.resource == "pods"] == ["shop", "shop-staging"]

        lab.agent.listing_error = "The API server on lab-1 is down."
        text = member.read_stream("/events")
        assert ("kubectl get events" in text, FOREIGN_TEXTS.search(text)) == (True, None)


async def test_a_cluster_without_roles_for_members_shows_no_objects(lab, monkeypatch):
    require_cluster = live_objects.TenantObjects.require_cluster

    async def require_old_cluster(self, scope):
        return replace(await require_cluster(self, scope), edition=Edition(Edition.TENANT_MEMBERS - 1))

    monkeypatch.setattr(live_objects.TenantObjects, "require_cluster", require_old_cluster)
    async with run_web_command("member") as link:
        assert "web-1" not in Browser(link).read_stream("/clusters/lab/pods")


async def test_the_dashboard_shows_the_latest_backup_of_the_tenants_volumes(beside, monkeypatch, tmp_path, fairlead):
    await asyncio.to_thread(TenantWorld, beside, monkeypatch, tmp_path, fairlead)
    async with run_web_command("member") as link:
        text = Browser(link).read_stream("/tenants", "<h2>Volumes")

    card = re.search("<h2>Volumes.*?</section>", text)[0]
    assert re.findall(r"shop[\w-]*/\w+", card) == ["shop-staging/data", "shop/data"]
    assert card.count("<time") == 2
    assert not FLEET_DETAILS.search(card)


@pytest.mark.browser
@pytest.mark.timeout(400)
async def test_a_members_pages_are_usable_and_show_text_as_text(lab):
    await asyncio.to_thread(lab.sample, 29, 31)
    await asyncio.to_thread(lab.deploy, build_pod(crashing()))
    responses = {"ReadLogs": build_endless_log_handler(UNTRUSTED_TEXT)}
    await asyncio.to_thread(add_docker_agent, lab.beside, "server-7", responses, wanted_cluster="other")
    async with run_web_command("member") as link, open_dashboard(link) as page:
        await expect(page.locator("#deployed")).to_contain_text(UNTRUSTED_TEXT)
        await check_usable(page)

        await page.locator("#deployed").get_by_role("link", name="shop/web").click()
        await page.get_by_role("link", name="main").click()
        await expect(page.locator("#log")).to_have_text(UNTRUSTED_TEXT)
        await check_usable(page)

        await page.get_by_role("link", name="Events").click()
        await expect(page.locator("#events")).to_contain_text(UNTRUSTED_TEXT)
        await check_usable(page)
