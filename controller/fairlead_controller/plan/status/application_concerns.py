"""Turns the summary of a cluster's applications into warnings and explanations."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace

from fairlead_controller.model import addons
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.concern import Concern, count_unlisted
from fairlead_controller.model.explanation import Explanation, Fact
from fairlead_controller.model.node import NodeRole
from fairlead_controller.model.spec_sections.addons import Ingress
from fairlead_controller.plan.desired.addons.traefik_config import build_dynamic_config
from fairlead_controller.plan.status.facts import ClusterFacts
from fairlead_controller.plan.status.visitor_concerns import (
    CRON_JOB_FAILED,
    SITE_ERRORS,
    SITE_ON_ONE_NODE,
    list_cron_job_failures,
    list_site_errors,
    list_sites_on_one_node,
)
from fairlead_wire.applications.wording import describe_cause, describe_headline
from fairlead_wire.protocol.applications import (
    CRON_JOB,
    SITE,
    ApplicationReport,
    AppReport,
    AppState,
    SummaryRequest,
    TenantReport,
    list_unexplained_workloads,
)

SITE_DOWN, SITE_DEGRADED, WORKLOAD_NOT_READY = "site-down", "site-degraded", "workload-not-ready"
"""The codes that `why` also gives to a site or a workload."""
MAX_WARNINGS = 20
"""The limit for each code. One more warning counts the rest."""
OVERFLOW_SUBJECT = "more applications"
"""The subject of that warning."""
MAX_READ_FAILURES = 30
"""These take at least five minutes."""
MIN_QUORUM_NODES = 3
_DISPLACEMENT_CODES = frozenset(
    {"node-not-ready", "volume-node-not-ready", "volume-node-cordoned"}
    | {"pod-terminating", "pod-starting", "sandbox-failed", "probe-failed"}
)
"""The diagnoses that a drain or a reboot of the pod's node causes, unlike an error such as a missing Secret."""
_NOTHING_FOUND = "No problem was found. If the site fails, check its DNS record, your firewall and its logs."


def build_summary_request(cluster: Cluster) -> SummaryRequest:
    """Return the settings of a cluster that an agent needs to diagnose its sites."""
    enabled = addons.get_enabled_addons(cluster)
    ingress = cluster.spec.spec.addons.ingress or Ingress()
    config, _ = build_dynamic_config(ingress)
    return SummaryRequest(
        knows_addons=True,
        has_ingress=addons.INGRESS in enabled,
        has_load_balancer=addons.LOAD_BALANCER in enabled,
        enforces_policies=addons.NETWORK_POLICIES in enabled,
        allows_external_names=ingress.allow_external_names,
        middlewares=tuple(f"{name}@file" for name in config["http"]["middlewares"]),
    )


def check_down_sites(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn about each hostname of an Ingress or an HTTPRoute that serves no request."""
    report = _get_report(facts)
    sites = [site for site in report.sites if site.state is AppState.DOWN]
    return _build_warnings(sites, report.down_sites, "sites are down")


def check_degraded_sites(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn about each hostname that has a broken path, or whose own certificate is invalid or expires soon."""
    report = _get_report(facts)
    sites = [site for site in report.sites if site.state is AppState.DEGRADED]
    return _build_warnings(sites, report.degraded_sites, "sites are degraded")


def check_workloads(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn about each workload with a failing pod, unless the warning about a site explains it."""
    report = _get_report(facts)
    workloads = list_unexplained_workloads(report.workloads, report.sites)
    return _build_warnings(workloads, report.unexplained_workloads, "workloads are not ready")


def check_load_balancers(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn about each Service of the type LoadBalancer that has had no address for a minute."""
    report = _get_report(facts)
    return _build_warnings(report.load_balancers, report.pending_load_balancers, "LoadBalancers have no IP address")


def check_tenant(report: TenantReport) -> Iterator[Concern]:
    """Yield the concerns about a tenant's applications as its members see them, with their codes."""
    by_code = {
        SITE_DOWN: [site for site in report.sites if site.state is AppState.DOWN],
        SITE_DEGRADED: [site for site in report.sites if site.state is AppState.DEGRADED],
        WORKLOAD_NOT_READY: list_unexplained_workloads(report.workloads, report.sites),
    }
    concerns = {code: map(_build_warning, reports) for code, reports in by_code.items()}
    others = {
        SITE_ERRORS: list_site_errors(report.sites),
        CRON_JOB_FAILED: list_cron_job_failures(report.failed_cron_jobs),
        SITE_ON_ONE_NODE: list_sites_on_one_node(report.sites),
    }
    yield from (replace(item, code=code) for code, items in (*concerns.items(), *others.items()) for item in items)
    if (unlisted := _count_unlisted_sites(report)) > 0:
        reason = f"More sites are failing ({unlisted})."
        cure = "Run `fairlead why` after you have fixed the listed sites."
        yield count_unlisted(Concern((), OVERFLOW_SUBJECT, reason, cure=cure, code=SITE_DOWN), unlisted)


def list_starting_sites(sites: Sequence[AppReport]) -> Iterator[Concern]:
    """Yield a concern for each site without a ready pod that is no warning yet. Its visitors already get errors."""
    return (_build_warning(site) for site in sites if site.awaits_first_pod)


def list_stranded_sites(report: ApplicationReport, unreachable: Collection[str]) -> dict[str, Concern]:
    """Return a concern by hostname for each site that had no ready pod on a reachable node in an outdated report."""
    cause = "It had no ready pod on a server that is still reachable, and the cluster cannot start another."
    cure = "Run `fairlead status`. If you are a tenant's member, contact a fleet admin."
    return {
        site.name: Concern((), site.name, f"{site.title} is probably down.", cause, cure)
        for site in report.sites
        if site.awaits_first_pod or (site.nodes and all(node in unreachable for node in site.nodes))
    }


def is_cut(report: ApplicationReport | TenantReport) -> bool:
    """Return whether a report may omit failing sites or workloads. Its lists start with the worst state."""
    omits_workloads = len(report.workloads) < report.total_unready_workloads
    ends_with_failure = all(item.state.is_failing for item in report.workloads[-1:])
    return _count_unlisted_sites(report) > 0 or (omits_workloads and ends_with_failure)


def _count_unlisted_sites(report: ApplicationReport | TenantReport) -> int:
    return report.failing_sites - sum(site.state.is_failing or site.has_server_errors for site in report.sites)


def check_summary(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn if the applications of a ready cluster cannot be read, so that their failures would go unnoticed."""
    if facts.applications.failures >= MAX_READ_FAILURES and not (facts.has_errors or facts.is_changing):
        reason = f"The sites and workloads of cluster {facts.cluster.name} are not monitored."
        cure = "Run `fairlead fleet agents status`, and upgrade outdated agents. Otherwise, check the API server."
        yield Concern((), "applications", reason, facts.applications.error, cure)


def check_control_plane_size(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn if a cluster has enough servers for a highly available control plane, but only one control plane node."""
    claims = facts.state.fleet.list_claims(facts.cluster.name)
    is_single = sum(claim.role is NodeRole.CONTROL_PLANE for claim in claims) == 1
    if is_single and len(claims) >= MIN_QUORUM_NODES and not facts.is_changing:
        yield Concern(
            (),
            "control-plane",
            f"Cluster {facts.cluster.name} has {len(claims)} servers, but only one control plane node.",
            "If that server fails, no pod is replaced, and no site can restart on another server.",
            "Set spec.controlPlane.count to 3, and run `fairlead apply`. See docs/reference/high-availability.md.",
        )


def _get_report(facts: ClusterFacts) -> ApplicationReport:
    """Return the latest report even if later attempts have failed, because those are no evidence of a repair."""
    return facts.applications.report or ApplicationReport()


def _build_warnings(reports: Sequence[AppReport], total: int, problem: str) -> Iterator[Concern]:
    """Yield a warning for each of the first reports, and one for the rest. `total` can exceed the agent's list."""
    concerns = list(map(_build_warning, reports))
    yield from concerns[:MAX_WARNINGS]
    if omitted := max(total, len(reports)) - len(concerns[:MAX_WARNINGS]):
        cure = "Run `fairlead status -o json` to list more, or `fairlead why NAME` to check a site or a workload."
        summary = Concern((), OVERFLOW_SUBJECT, f"More {problem} ({omitted}).", cure=cure)
        yield count_unlisted(replace(summary, parts=tuple(concerns[MAX_WARNINGS:])), total - len(reports))


def _build_warning(report: AppReport) -> Concern:
    diagnosis = report.diagnosis
    return Concern(
        (),
        report.name,
        f"{describe_headline(report)}.",
        describe_cause(diagnosis),
        diagnosis.fix,
        diagnosis.since,
        displaced_from=diagnosis.node if diagnosis.code in _DISPLACEMENT_CODES else "",
    )


def explain_application(cluster: str, report: AppReport) -> Explanation:
    """Return the chain from a site or a workload to its first broken link. The last fact has the code of that link."""
    diagnosis = report.diagnosis
    nodes = (diagnosis.node,) if diagnosis.node else ()
    facts = [Fact(describe_headline(report), diagnosis.since, lasts=True)]
    facts += (Fact(message) for message in diagnosis.facts[:-1])
    facts += (Fact(message, nodes=nodes, component=diagnosis.code) for message in diagnosis.facts[-1:])
    notes = (*report.notes, *([_NOTHING_FOUND] if report.kind == SITE and not diagnosis.code else []))
    return Explanation(cluster, tuple(facts), diagnosis.fix, " ".join(notes), well=True, code=_find_code(report))


def _find_code(report: AppReport) -> str:
    """Return the code of the warning about a site, a workload or a CronJob, or an empty string."""
    if report.has_server_errors:
        return SITE_ERRORS
    if not report.state.is_failing:
        return ""
    if report.kind == SITE:
        return SITE_DOWN if report.state is AppState.DOWN else SITE_DEGRADED
    return CRON_JOB_FAILED if report.kind == CRON_JOB else WORKLOAD_NOT_READY
