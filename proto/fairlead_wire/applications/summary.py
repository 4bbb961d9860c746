"""Builds the report of a cluster's applications from its objects. No I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from difflib import get_close_matches
from typing import TypeVar

from fairlead_wire.applications.certificates import list_covering_names
from fairlead_wire.applications.cron_jobs import assess_cron_job
from fairlead_wire.applications.objects import ClusterObjects
from fairlead_wire.applications.pod_diagnosis import FAILURE_SECONDS, diagnose_stuck_jobs
from fairlead_wire.applications.routers import list_site_routers
from fairlead_wire.applications.sites import SiteAssessor
from fairlead_wire.applications.tenants import hide_nodes, split_objects
from fairlead_wire.applications.workloads import assess_workloads
from fairlead_wire.protocol.applications import (
    ANY_HOST,
    ApplicationReport,
    AppReport,
    AppState,
    Diagnosis,
    IngressPod,
    SiteRouters,
    SiteTraffic,
    SummaryRequest,
    TenantReport,
    Traffic,
    list_unexplained_workloads,
)
from fairlead_wire.protocol.cni import INGRESS_METRICS_PORT

T = TypeVar("T")
MAX_REPORTS = 100
"""The length to which a list is filled with reports that cause no warning."""
MAX_FAILING_REPORTS = 1000
"""Notifications compare whole lists, so a failure that is not listed has no message of its own."""
MAX_LIST_BYTES = 2 * 1024 * 1024
"""The limit for each long list. The tenants share it equally. Seven such lists fit in one gRPC message."""
MAX_TENANT_REPORTS = 2000
"""The sites, and also the workloads, that the tenants share equally, so that no tenant can displace another's."""
MAX_TARGETS = 5000
_STATES = tuple(AppState)


def summarize_applications(objects: ClusterObjects, request: SummaryRequest, now: float) -> ApplicationReport:
    """Return the state of every site and workload at the Unix time `now`, limited to the worst of each."""
    ingress_pods = _list_metered_pods(objects)
    routers = _select_fairly(list_site_routers(objects.routes)) if ingress_pods or request.has_traffic else ()
    request = replace(request, traffic=_list_measured_traffic(request, routers))
    tenants = tuple(_summarize_tenants(objects, request, now)) if request.tenants else ()
    return replace(_summarize(objects, request, now), tenants=tenants, ingress_pods=ingress_pods, site_routers=routers)


def _summarize(objects: ClusterObjects, request: SummaryRequest, now: float) -> ApplicationReport:
    """Return the parts of a report that a cluster and a tenant have in common."""
    workloads = assess_workloads(objects, now)
    assessor = SiteAssessor(objects, workloads, request, now)
    sites = [assessor.assess(host) for host in assessor.rules]
    cron_jobs = _assess_cron_jobs(objects, now)
    unready = [report for report in workloads.values() if report.state not in (AppState.UP, AppState.STOPPED)]
    targets = dict.fromkeys(backend.target for backend in assessor.tracer.results.values() if backend.target)
    focused, similar_names = _search(request.focus, assessor, [*workloads.values(), *cron_jobs])
    load_balancers = list(_list_pending_load_balancers(objects, request, now))
    return ApplicationReport(
        sites=_select_worst(sites),
        workloads=_select_worst(unready),
        load_balancers=_select_worst(load_balancers)[:MAX_REPORTS],
        total_sites=len(sites),
        failing_sites=sum(site.state.is_failing or site.has_server_errors for site in sites),
        total_workloads=len(workloads),
        total_unready_workloads=len(unready),
        total_objects=objects.total,
        targets=tuple(targets)[:MAX_TARGETS],
        focused=focused,
        similar_names=similar_names,
        down_sites=sum(site.state is AppState.DOWN for site in sites),
        degraded_sites=sum(site.state is AppState.DEGRADED for site in sites),
        unexplained_workloads=len(list_unexplained_workloads(unready, sites)),
        pending_load_balancers=len(load_balancers),
        failed_cron_jobs=_select_worst(report for report in cron_jobs if report.state.is_failing),
    )


def _assess_cron_jobs(objects: ClusterObjects, now: float) -> list[AppReport]:
    stuck_jobs = diagnose_stuck_jobs(objects, now)
    return [assess_cron_job(key, cron_job, stuck_jobs) for key, cron_job in objects.cron_jobs.items()]


def _list_metered_pods(objects: ClusterObjects) -> tuple[IngressPod, ...]:
    ready = (pod for pod in objects.ingress_pods if pod.address and pod.trouble is None)
    pods = (pod for pod in ready if INGRESS_METRICS_PORT in pod.ports.values())
    return tuple(IngressPod(pod.uid, pod.node, pod.address) for pod in pods)[:MAX_TARGETS]


def _select_fairly(sites: Iterable[SiteRouters]) -> tuple[SiteRouters, ...]:
    """Return the sites that fit in one list. Only a namespace that needs more than an equal part loses any."""
    used: Counter[str] = Counter()
    turns: dict[SiteRouters, int] = {}
    for site in sorted(sites, key=_estimate_size):
        used[site.namespace] += _estimate_size(site)
        turns[site] = used[site.namespace]
    return _limit_size(sorted(turns, key=turns.__getitem__), MAX_LIST_BYTES)


def _list_measured_traffic(request: SummaryRequest, sites: Iterable[SiteRouters]) -> tuple[SiteTraffic, ...]:
    """Return the requests of each site whose routers are reported, even if it had none. Other sites get no entry."""
    if not request.has_traffic:
        return ()
    known = {(item.host, item.namespace): item for item in request.traffic}
    keys = ((site.host, site.namespace) for site in sites)
    return tuple(known.get(key) or SiteTraffic(*key, Traffic(is_measured=True)) for key in keys)


def _summarize_tenants(objects: ClusterObjects, request: SummaryRequest, now: float) -> Iterator[TenantReport]:
    limit = max(MAX_TENANT_REPORTS // len(request.tenants), 1)
    parts = split_objects(objects, request.tenants)

    def select(reports: Sequence[AppReport]) -> tuple[AppReport, ...]:
        return _limit_reports(list(map(hide_nodes, reports[:limit])), MAX_LIST_BYTES // len(request.tenants))

    for tenant in request.tenants:
        cron_jobs = {key: item for key, item in objects.cron_jobs.items() if key[0] in tenant.namespaces}
        traffic = tuple(item for item in request.traffic if item.namespace in tenant.namespaces)
        own_request = replace(request, focus="", tenants=(), traffic=traffic)
        own_objects = replace(parts[tenant.name], cron_jobs=cron_jobs)
        report = _summarize(own_objects, own_request, now)
        failed_cron_jobs = select(report.failed_cron_jobs)
        total_failed = sum(item.state.is_failing for item in _assess_cron_jobs(own_objects, now))
        yield TenantReport(
            tenant.name,
            select(report.sites),
            select(report.workloads),
            report.total_sites,
            report.failing_sites,
            report.total_workloads,
            report.total_unready_workloads,
            failed_cron_jobs,
            has_all_failed_cron_jobs=len(failed_cron_jobs) == total_failed,
        )


def _select_worst(reports: Iterable[AppReport]) -> tuple[AppReport, ...]:
    """Return the reports that cause a warning, worst first, and then others while the list is short."""
    ranked = sorted(reports, key=_rank)
    warnings = sum(map(_causes_warning, ranked))
    return _limit_reports(ranked[: min(max(warnings, MAX_REPORTS), MAX_FAILING_REPORTS)], MAX_LIST_BYTES)


def _limit_reports(reports: Sequence[AppReport], max_bytes: int) -> tuple[AppReport, ...]:
    """Return the reports that fit. A list that omits a warning has only warnings, which shows that it is incomplete."""
    kept = _limit_size(reports, max_bytes)
    warnings = tuple(filter(_causes_warning, kept))
    return kept if len(warnings) == sum(map(_causes_warning, reports)) else warnings


def _causes_warning(report: AppReport) -> bool:
    return report.state.is_failing or report.has_server_errors or bool(report.colocated_workload)


def _rank(report: AppReport) -> tuple[bool, bool, bool, int, str, str]:
    is_down = report.state is AppState.DOWN
    severity = _STATES.index(report.state)
    return not is_down, not report.has_server_errors, not _causes_warning(report), -severity, report.name, report.kind


def _limit_size(items: Iterable[T], max_bytes: int) -> tuple[T, ...]:
    """Return the items in their order, without each one that no longer fits."""
    kept: list[T] = []
    for item in items:
        size = _estimate_size(item)
        if size <= max_bytes:
            max_bytes -= size
            kept.append(item)
    return tuple(kept)


def _estimate_size(item: object) -> int:
    """Return the bytes of an item's `repr`, which is longer than its message."""
    return len(repr(item).encode())


def _search(
    focus: str, sites: SiteAssessor, workloads: Sequence[AppReport]
) -> tuple[tuple[AppReport, ...], tuple[str, ...]]:
    """Return the reports that match the focus, or else a similar name."""
    if not focus:
        return (), ()
    if focused := tuple(_list_focused(focus, sites, workloads)):
        return focused[:MAX_REPORTS], ()
    names = [*sites.rules, *(report.name for report in workloads)]
    return (), tuple(get_close_matches(focus, names, n=1, cutoff=0.75))


def _list_focused(focus: str, sites: SiteAssessor, workloads: Sequence[AppReport]) -> Iterator[AppReport]:
    if host := next((name for name in list_covering_names(focus) if name in sites.rules), ""):
        yield sites.assess(host, with_notes=True)
    elif matches := [report for report in workloads if focus in (report.name, report.name.partition("/")[2])]:
        yield from sorted(matches, key=lambda report: (report.name, report.kind))
    elif "." in focus and ANY_HOST in sites.rules:
        report = sites.assess(ANY_HOST, with_notes=True)
        yield replace(report, notes=(f"No route names {focus}, so the routes without a hostname apply.", *report.notes))


def _list_pending_load_balancers(objects: ClusterObjects, request: SummaryRequest, now: float) -> Iterator[AppReport]:
    for key, service in objects.services.items():
        if service.is_pending and service.created_at + FAILURE_SECONDS <= now:
            cause = objects.events.get(("Service", *key), "").partition(": ")[2]
            fix = f"Run `kubectl -n {key[0]} describe service {key[1]}`, and check the load balancer's addresses."
            if request.knows_addons and not request.has_load_balancer and not cause:
                cause = "the add-on `loadBalancer` is disabled"
                fix = "For HTTP, use the type ClusterIP and an Ingress. Otherwise, enable spec.addons.loadBalancer."
            diagnosis = Diagnosis("load-balancer-pending", (cause,) if cause else (), fix, service.created_at)
            yield AppReport("Service", "/".join(key), AppState.DOWN, diagnosis=diagnosis)
