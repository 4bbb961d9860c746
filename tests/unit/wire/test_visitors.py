"""The report's routers, CronJobs, replicas on one node, and long lists."""

from dataclasses import replace

import pytest

from fairlead.agent.v1 import applications_pb2
from fairlead_controller.plan.status import visitor_concerns
from fairlead_controller.plan.status.site_traffic import RouterIndex
from fairlead_testing.applications.api import FakeKubernetes
from fairlead_testing.applications.objects import (
    HOST,
    build_cron_job,
    build_http_route,
    build_ingress,
    build_job,
    build_metered_traefik,
    build_node,
    build_site,
    build_workload,
)
from fairlead_testing.applications.pods import NOW, build_pod, crashing, format_age, running, waiting
from fairlead_wire.applications import summary
from fairlead_wire.applications.reading import read_objects
from fairlead_wire.applications.routers import parse_counters
from fairlead_wire.protocol.applications import RouterCounter, SiteTraffic, SummaryRequest, TenantNamespaces, Traffic
from fairlead_wire.protocol.codec import to_message

TENANTS = (TenantNamespaces("shop", ("shop",)), TenantNamespaces("blog", ("blog",)))
REQUEST = SummaryRequest(knows_addons=True, has_ingress=True, tenants=TENANTS)
DIGEST = "0123456789abcdef0123"


async def summarize(*changes, **request):
    objects = await read_objects(FakeKubernetes(build_site(*changes)).fetch, NOW)
    return summary.summarize_applications(objects, replace(REQUEST, **request), NOW)


def list_subjects(concerns):
    return [concern.subject for concern in concerns]


def test_only_5xx_responses_of_the_users_routers_count_as_errors():
    def build_line(code, value, router="web-a@kubernetes", metric="requests_total"):
        labels = f'code="{code}",method="GET",protocol="http",router="{router}",service="a-80@kubernetes"'
        return f"traefik_router_{metric}{{{labels}}} {value}\n".encode()

    lines = [
        b"# TYPE traefik_router_requests_total counter\n",
        build_line(200, "1.000001e+06"),
        build_line(404, 20),
        build_line(500, 3),
        build_line(503, 4, f"web-a-{DIGEST}@kubernetes"),
        build_line(500, "NaN"),
        build_line(500, 9, "redirect@file"),
        build_line(500, 9, metric="requests_bytes_total"),
    ]
    assert parse_counters(lines) == [RouterCounter("web-a", 1_000_028, 7)]


@pytest.mark.parametrize(
    ("router", "hosts"),
    [
        ("web-shop-web-shop-example-com", [HOST]),
        ("websecure-shop-api-api-example-com-v1-orders", ["api.example.com"]),
        ("shop-tls-example-com", ["*.example.com"]),
        ("httproute-shop-web-gw-gw-system-gw-ep-web-0", [HOST]),
        ("web-shop-web-shop-example-com-other", []),
        ("web-shop-admin-x-a-test", []),  # Two namespaces have this name.
    ],
)
async def test_a_router_counts_for_the_hostname_of_its_rule(router, hosts):
    report = await summarize(
        build_metered_traefik(),
        build_http_route(),
        build_ingress("shop/api", "api.example.com", path="/v1/orders"),
        build_ingress(
            "shop/tls", "*.example.com", annotations={"traefik.ingress.kubernetes.io/router.entrypoints": "websecure"}
        ),
        build_ingress("shop/admin-x", "a.test"),
        build_ingress("shop-admin/x", "a.test"),
    )
    assert [host for host, _ in RouterIndex(report.site_routers).find_sites(router)] == hosts


async def test_a_tenant_gets_only_the_findings_and_requests_of_its_own_namespaces():
    traffic = (SiteTraffic(HOST, "shop", Traffic(True, 10, 9, NOW)), SiteTraffic(HOST, "admin", Traffic(True, 500)))
    report = await summarize(
        build_ingress("admin/path", path="/admin"),
        build_cron_job(),
        build_job("Failed", 60),
        *REPLICAS,
        build_node("lab-2"),
        has_traffic=True,
        traffic=traffic,
    )
    shop, blog = report.tenants
    assert (report.sites[0].traffic.requests, shop.sites[0].traffic.requests) == (510, 10)
    assert list_subjects(visitor_concerns.list_site_errors(shop.sites)) == [HOST]
    assert list_subjects(visitor_concerns.list_sites_on_one_node(shop.sites)) == [HOST]
    assert list_subjects(visitor_concerns.list_cron_job_failures(shop.failed_cron_jobs)) == ["shop/dump"]
    assert (blog.sites, blog.failed_cron_jobs, "lab-1" in repr(shop)) == ((), (), False)


SCHEDULED = {"lastScheduleTime": format_age(100)}
SHORT_TTL = {"spec": {"ttlSecondsAfterFinished": 0}}
CRON_JOBS = {
    "never ran": (False, [build_cron_job()]),
    "failed": (True, [build_cron_job(status=SCHEDULED), build_job("Complete", 200), build_job("Failed", 100)]),
    "recovered": (False, [build_cron_job(status=SCHEDULED), build_job("Complete", 100), build_job("Failed", 200)]),
    "runs again": (True, [build_cron_job(), build_job("Failed", 200), build_job("", 100)]),
    "first run": (False, [build_cron_job(status={**SCHEDULED, "active": [{}]}), build_job("", 100)]),
    "suspended": (False, [build_cron_job(suspend=True), build_job("Failed", 100)]),
    "deleted success": (
        False,
        [build_cron_job(status={"lastSuccessfulTime": format_age(50)}), build_job("Failed", 99)],
    ),
    "deleted failure": (True, [build_cron_job(status=SCHEDULED), build_job("Complete", 200)]),
    "unrecorded success": (False, [build_cron_job(status=SCHEDULED, jobTemplate=SHORT_TTL)]),
    "another namespace": (False, [build_cron_job(), build_job("Failed", 100, "blog/dump")]),
}


@pytest.mark.parametrize(("is_failing", "objects"), CRON_JOBS.values(), ids=CRON_JOBS)
async def test_a_cron_job_fails_with_its_latest_finished_run(is_failing, objects):
    assert bool((await summarize(*objects)).failed_cron_jobs) == is_failing


def build_replicas(**options):
    return [build_workload(2), build_pod(**options), build_pod(suffix="b", **options)]


def build_other_node(**spec):
    return build_node("lab-2") | {"spec": spec}


REPLICAS = build_replicas()
OTHER = build_other_node()
TAINTED = build_other_node(taints=[{"key": "gpu", "value": "yes", "effect": "NoSchedule"}])
AFFINITY = {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "a"}]}}
PLACEMENTS = {
    "free node": (True, [*REPLICAS, OTHER]),
    "tolerated": (True, [*build_replicas(tolerations=[{"key": "gpu", "operator": "Exists"}]), TAINTED]),
    "tainted": (False, [*REPLICAS, TAINTED]),
    "one node": (False, REPLICAS),
    "one replica": (False, [OTHER]),
    "spread": (False, [*REPLICAS, build_pod(suffix="b", node="lab-2"), OTHER]),
    "failed node": (False, [*REPLICAS, build_node("lab-2", is_ready=False)]),
    "maintenance": (False, [*REPLICAS, build_other_node(unschedulable=True), build_node("lab-3")]),
    "rollout": (False, [*REPLICAS, build_pod(running(5, ready=False), 5, suffix="c"), OTHER]),
    "just moved": (False, [*build_replicas(age=30), OTHER]),
    "volume": (False, [*build_replicas(claim="data"), OTHER]),
    "selector": (False, [*build_replicas(nodeSelector={"kubernetes.io/hostname": "lab-1"}), OTHER]),
    "affinity": (False, [*build_replicas(affinity=AFFINITY), OTHER]),
}


@pytest.mark.parametrize(("is_reported", "objects"), PLACEMENTS.values(), ids=PLACEMENTS)
async def test_replicas_on_one_node_are_reported_only_if_they_could_spread(is_reported, objects):
    assert bool((await summarize(*objects)).sites[0].colocated_workload) == is_reported


async def test_the_report_lists_a_thousand_failing_sites_and_workloads():
    numbers = range(summary.MAX_FAILING_REPORTS + 1)
    report = await summarize(
        *(build_ingress(f"shop/{number}", f"{number}.test", service="gone") for number in numbers),
        *(build_pod(crashing(), app=f"shop/worker-{number}") for number in numbers),
    )
    assert [*map(len, (report.sites, report.workloads))] == [1000, 1000]
    assert all(site.state.is_failing for site in report.sites)


async def test_long_messages_shorten_a_list(monkeypatch):
    monkeypatch.setattr(summary, "MAX_LIST_BYTES", 20_000)
    status = waiting("ErrImagePull", "\N{GRINNING FACE}" * 1000)
    report = await summarize(*(build_pod(status, app=f"shop/worker-{number}") for number in range(100)))
    assert 10_000 < to_message(report, applications_pb2.ApplicationReport).ByteSize() < 30_000
    assert report.total_unready_workloads == 100
