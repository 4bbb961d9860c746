"""The report's routers, CronJobs, replicas on one node, and long lists."""

from dataclasses import replace

import pytest

from fairlead.agent.v1 import applications_pb2
from fairlead_cli.render.applications import format_applications
from fairlead_controller.plan.status import visitor_concerns
from fairlead_controller.plan.status.application_concerns import is_cut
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
from fairlead_testing.applications.pods import (
    NOW,
    build_object,
    build_pod,
    build_unscheduled_pod,
    crashing,
    format_age,
    running,
    waiting,
)
from fairlead_wire.applications import routers, summary
from fairlead_wire.applications.messages import build_summary_message
from fairlead_wire.applications.reading import read_objects
from fairlead_wire.applications.routers import parse_counters
from fairlead_wire.protocol.applications import (
    ApplicationReport,
    RouterCounter,
    SiteTraffic,
    SummaryRequest,
    TenantNamespaces,
    Traffic,
)
from fairlead_wire.protocol.codec import from_message, to_message

TENANTS = (TenantNamespaces("shop", ("shop",)), TenantNamespaces("blog", ("blog",)))
REQUEST = SummaryRequest(knows_addons=True, has_ingress=True, tenants=TENANTS)
DIGEST = "0123456789abcdef0123"


async def summarize(*changes, **request):
    objects = await read_objects(FakeKubernetes(build_site(*changes)).fetch, NOW)
    return summary.summarize_applications(objects, replace(REQUEST, **request), NOW)


async def test_only_the_fleets_report_has_the_nodes_of_a_site():
    report = await summarize()
    assert [bool(site.nodes) for site in (*report.sites, *report.tenants[0].sites)] == [True, False]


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


async def test_an_item_that_exceeds_the_size_of_a_list_is_omitted(monkeypatch):
    monkeypatch.setattr(summary, "MAX_LIST_BYTES", 1500)
    pods = [build_pod(waiting("ErrImagePull", "\N{GRINNING FACE}" * 1000), app="shop/a"), build_pod(crashing())]
    assert [item.name for item in (await summarize(*pods)).workloads] == ["shop/web"]


async def test_a_report_without_room_for_a_failing_workload_counts_as_cut(monkeypatch):
    monkeypatch.setattr(summary, "MAX_LIST_BYTES", 1500)
    failing = build_pod(waiting("ErrImagePull", "\N{GRINNING FACE}" * 1000), 900, app="shop/a")
    report = await summarize(failing, build_pod(waiting("ContainerCreating"), 1, app="shop/b"))
    assert (is_cut(report), is_cut(report.tenants[0])) == (True, True)


def build_long_ingress(key, host, paths):
    ingress = build_ingress(key, host)
    http = ingress["spec"]["rules"][0]["http"]
    http["paths"] = [http["paths"][0] | {"path": f"/{number}"} for number in range(paths)]
    return ingress


def list_measured(report):
    return {site.name for site in report.sites if site.traffic.is_measured}


async def test_a_site_with_too_many_routers_is_not_measured():
    report = await summarize(build_metered_traefik(), build_long_ingress("blog/a", "a.test", 5000), has_traffic=True)
    assert {site.host for site in report.site_routers} == list_measured(report) == {HOST}


async def test_one_namespace_cannot_displace_the_routers_of_another(monkeypatch):
    monkeypatch.setattr(summary, "MAX_LIST_BYTES", 40_000)
    blogs = [build_long_ingress(f"blog/a{number}", f"a{number}.test", 50) for number in range(20)]
    report = await summarize(build_metered_traefik(), build_long_ingress("shop/b", HOST, 100), *blogs, has_traffic=True)
    listed = {site.host for site in report.site_routers}
    shop, blog = report.tenants
    assert 5 < len(listed) < 21
    assert (list_measured(report), list_measured(shop), list_measured(blog)) == (listed, {HOST}, listed - {HOST})


def test_too_many_counters_are_an_error_instead_of_a_partial_result(monkeypatch):
    monkeypatch.setattr(routers, "MAX_COUNTERS_BYTES", 100)
    line = 'traefik_router_requests_total{{code="200",router="web-{}@kubernetes"}} 1'
    with pytest.raises(ValueError, match="routers"):
        parse_counters(line.format(number).encode() for number in range(100))


def build_named_route(key, host, has_backend=True):
    route = build_http_route()
    spec = route["spec"] | {"hostnames": [host]} | ({} if has_backend else {"rules": []})
    return build_object("HTTPRoute", key, spec=spec, status=route["status"])


@pytest.mark.parametrize("has_backend", [True, False])
@pytest.mark.parametrize(("other", "is_measured"), [("eu-web", False), ("eu-web-gw", False), ("eu-web-2", True)])
async def test_a_site_is_not_measured_if_its_router_can_be_another_namespaces(other, is_measured, has_backend):
    report = await summarize(
        build_metered_traefik(),
        build_named_route("shop-eu/web", "eu.test"),
        build_named_route(f"shop/{other}", "other.test", has_backend),
        tenants=(TenantNamespaces("shop-eu", ("shop-eu",)),),
        has_traffic=True,
        traffic=(SiteTraffic("eu.test", "shop-eu", Traffic(True, 10, 9, NOW)),),
    )
    sites = RouterIndex(report.site_routers).find_sites("httproute-shop-eu-web-gw-gw-system-main-ep-web-0")
    assert sites == ([("eu.test", "shop-eu")] if is_measured else [])
    assert report.tenants[0].sites[0].traffic == (Traffic(True, 10, 9, NOW) if is_measured else Traffic())


@pytest.mark.parametrize("options", [{"status": running(600, ready=False)}, {"deleted": 5}])
async def test_the_counters_of_an_unready_or_terminating_pod_are_not_read(options):
    container = build_metered_traefik()["spec"]["containers"][0]
    app = f"{build_metered_traefik()['metadata']['namespace']}/traefik"
    pod = build_pod(app=app, kind="DaemonSet", node="lab-2", suffix="b", container=container, **options)
    assert [item.node for item in (await summarize(build_metered_traefik(), pod)).ingress_pods] == ["lab-1"]


RUN = {"app": "shop/dump-900", "kind": "Job", "restartPolicy": "Never"}
RUNS = {
    "pull": (["image-pull-failed"], build_pod(waiting("ImagePullBackOff"), 900, **RUN)),
    "configuration": (["container-config-invalid"], build_pod(waiting("CreateContainerConfigError"), 900, **RUN)),
    "scheduling": (["unschedulable"], build_unscheduled_pod("1 Insufficient cpu", 900, **RUN)),
    "not overdue": ([], build_pod(waiting("ImagePullBackOff"), 10, **RUN)),
    "running": ([], build_pod(running(900, ready=False), 900, **RUN)),
    "initializing": ([], build_pod(waiting("PodInitializing"), 900, init=running(900, ready=False), **RUN)),
    "another Job": ([], build_pod(waiting("ImagePullBackOff"), 900, **RUN | {"app": "blog/dump-900"})),
}


@pytest.mark.parametrize(("codes", "pod"), RUNS.values(), ids=RUNS)
async def test_a_cron_job_fails_if_its_active_run_cannot_start(codes, pod):
    report = await summarize(build_cron_job(status={**SCHEDULED, "active": [{}]}), build_job("", 900), pod)
    for failed in (report.failed_cron_jobs, report.tenants[0].failed_cron_jobs):
        assert [item.diagnosis.code for item in failed] == codes


PROBE = {"tcpSocket": {"port": 8080}}
UNPROBED = {"readinessProbe": None}


def build_pod_with_sidecar(name):
    pod = build_pod(container=UNPROBED)
    pod["spec"]["containers"].append({"name": name, "readinessProbe": PROBE})
    return pod


@pytest.mark.parametrize(
    ("pod", "is_noted"),
    [
        (build_pod(), False),
        (build_pod(container=UNPROBED), True),
        (build_pod(container={**UNPROBED, "livenessProbe": PROBE}), True),
        (build_pod(container={**UNPROBED, "startupProbe": PROBE}), False),
        (build_pod_with_sidecar("nginx"), False),
        (build_pod_with_sidecar("istio-proxy"), True),
        (build_pod(container=UNPROBED, app="shop/worker"), False),
    ],
)
async def test_status_notes_a_site_without_a_readiness_probe_and_changes_nothing_else(pod, is_noted):
    report = from_message(to_message(await summarize(pod), applications_pb2.ApplicationReport), ApplicationReport)
    healthy = (await summarize()).sites[0]
    assert replace(report.sites[0], unprobed_workload="") == healthy
    for part in (report, report.tenants[0]):
        message = build_summary_message(part)
        assert message.sites[0].unprobed_workload == ("Deployment shop/web" if is_noted else "")
        assert ("Deployment shop/web" in "".join(format_applications({"lab": message}, NOW))) == is_noted
