"""Builds the report of a cluster's applications from its objects. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from difflib import get_close_matches

from fairlead_wire.applications.certificates import list_covering_names
from fairlead_wire.applications.objects import ClusterObjects, WorkloadKey
from fairlead_wire.applications.pod_diagnosis import FAILURE_SECONDS
from fairlead_wire.applications.sites import SiteAssessor
from fairlead_wire.applications.tenants import hide_nodes, split_objects
from fairlead_wire.applications.workloads import assess_workloads
from fairlead_wire.protocol.applications import (
    ANY_HOST,
    ApplicationReport,
    AppReport,
    AppState,
    Diagnosis,
    SummaryRequest,
    TenantReport,
    list_unexplained_workloads,
)

MAX_REPORTS = 100
MAX_TENANT_REPORTS = 2000
"""The sites, and also the workloads, that the tenants share equally, so that no tenant can displace another's."""
MAX_TARGETS = 5000


def summarize_applications(objects: ClusterObjects, request: SummaryRequest, now: float) -> ApplicationReport:
    """Return the state of every site and workload at the Unix time `now`, limited to the worst of each."""
    workloads = assess_workloads(objects, now)
    assessor = SiteAssessor(objects, workloads, request, now)
    sites = [assessor.assess(host) for host in assessor.rules]
    unready = [report for report in workloads.values() if report.state not in (AppState.UP, AppState.STOPPED)]
    targets = dict.fromkeys(backend.target for backend in assessor.tracer.results.values() if backend.target)
    focused = tuple(_list_focused(request.focus, assessor, workloads))[:MAX_REPORTS] if request.focus else ()
    names = [*assessor.rules, *(report.name for report in workloads.values())] if request.focus and not focused else []
    load_balancers = list(_list_pending_load_balancers(objects, request, now))
    return ApplicationReport(
        sites=_select_worst(sites),
        workloads=_select_worst(unready),
        load_balancers=_select_worst(load_balancers),
        total_sites=len(sites),
        failing_sites=sum(site.state.is_failing for site in sites),
        total_workloads=len(workloads),
        total_unready_workloads=len(unready),
        total_objects=objects.total,
        targets=tuple(targets)[:MAX_TARGETS],
        focused=focused,
        similar_names=tuple(get_close_matches(request.focus, names, n=1, cutoff=0.75)),
        down_sites=sum(site.state is AppState.DOWN for site in sites),
        degraded_sites=sum(site.state is AppState.DEGRADED for site in sites),
        unexplained_workloads=len(list_unexplained_workloads(unready, sites)),
        pending_load_balancers=len(load_balancers),
        tenants=tuple(_summarize_tenants(objects, request, now)) if request.tenants else (),
    )


def _summarize_tenants(objects: ClusterObjects, request: SummaryRequest, now: float) -> Iterator[TenantReport]:
    limit = max(MAX_TENANT_REPORTS // len(request.tenants), 1)
    whole = replace(request, focus="", tenants=())
    for name, own_objects in split_objects(objects, request.tenants).items():
        report = summarize_applications(own_objects, whole, now)
        yield TenantReport(
            name,
            tuple(map(hide_nodes, report.sites[:limit])),
            tuple(map(hide_nodes, report.workloads[:limit])),
            report.total_sites,
            report.failing_sites,
            report.total_workloads,
            report.total_unready_workloads,
        )


def _select_worst(reports: Iterable[AppReport]) -> tuple[AppReport, ...]:
    order = list(AppState)
    return tuple(sorted(reports, key=lambda item: (-order.index(item.state), item.name, item.kind))[:MAX_REPORTS])


def _list_focused(focus: str, sites: SiteAssessor, workloads: Mapping[WorkloadKey, AppReport]) -> Iterator[AppReport]:
    if host := next((name for name in list_covering_names(focus) if name in sites.rules), ""):
        yield sites.assess(host, with_notes=True)
    elif matches := [report for key, report in workloads.items() if focus in (report.name, key.name)]:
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
