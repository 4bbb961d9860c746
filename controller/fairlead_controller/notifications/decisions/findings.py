"""Turns the result of the status checks into findings with stable keys, for the fleet and for tenants."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property

from fairlead_controller.model.applications import ApplicationStatus
from fairlead_controller.model.concern import Concern
from fairlead_controller.model.notifications import ConcernKey, Tier
from fairlead_controller.plan.status import application_concerns
from fairlead_controller.plan.status.application_concerns import SITE_DOWN, WORKLOAD_NOT_READY
from fairlead_controller.plan.status.checks import (
    APPLICATION_CODES,
    CODES_SKIPPED_BY_RESTORE,
    NODE_UNREACHABLE,
    QUORUM_LOST,
    get_tier,
)
from fairlead_controller.plan.status.visitor_concerns import CRON_JOB_FAILED, SITE_ERRORS
from fairlead_wire.protocol.applications import ANY_HOST, ApplicationReport, AppReport, AppState, TenantReport

_BACKUP_CODE = "volume-not-backed-up"
_VOLUME_CODES = frozenset({_BACKUP_CODE, "volume-missing", "volume-operation-unfinished"})
"""The identity of these concerns starts with the namespace of the claim."""


@dataclass(frozen=True)
class ClusterInputs:
    """What the concerns do not show about a cluster. `tenants` has the namespaces of the tenants with a destination."""

    name: str
    applications: ApplicationStatus
    is_restoring: bool = False
    tenants: Mapping[str, Collection[str]] = field(default_factory=dict)


@dataclass(frozen=True)
class Findings:
    """One look at the fleet.

    - `present`: the concerns, in the order of display.
    - `starting`: those among them that are sites without a warning, because their pods are still within their time to
      start, or because the cluster cannot be read.
    - `unchecked`: the cluster, the tenant or "", and the code of each check that was skipped or had no complete input.
    - `explained`: the failing workloads whose concern is replaced by that of their site, and the errors of the sites
      whose requests are not measured.
    """

    present: Mapping[ConcernKey, Concern] = field(default_factory=dict)
    starting: Collection[ConcernKey] = ()
    unchecked: Collection[tuple[str, str, str]] = ()
    explained: Collection[ConcernKey] = ()

    def may_hide(self, key: ConcernKey) -> bool:
        """Return whether an absent concern can still exist. A check without its input reports nothing."""
        if get_tier(key.code) is Tier.SERVER:
            return False
        is_blind = key.node in self.unreachable_nodes or key.cluster in self.clusters_without_quorum
        is_superseded = replace(key, code="") in self._failing_subjects or key in self.explained
        has_other_problem = key.code == _BACKUP_CODE and _get_volume(key) in self._volumes_with_problems
        return is_blind or is_superseded or has_other_problem or (key.cluster, key.tenant, key.code) in self.unchecked

    @cached_property
    def unreachable_nodes(self) -> set[str]:
        """The names of the nodes whose agents are not connected."""
        return {key.node for key in self.present if key.code == NODE_UNREACHABLE}

    @cached_property
    def clusters_without_quorum(self) -> set[str]:
        """The names of the clusters whose etcd has lost its quorum."""
        return {key.cluster for key in self.present if key.code == QUORUM_LOST}

    @cached_property
    def _volumes_with_problems(self) -> set[ConcernKey]:
        return {_get_volume(key) for key in self.present if key.code == _BACKUP_CODE}

    @cached_property
    def _failing_subjects(self) -> set[ConcernKey]:
        return {replace(key, code="") for key in self.present if get_tier(key.code).is_failure}


def collect_findings(concerns: Iterable[Concern], clusters: Sequence[ClusterInputs]) -> Findings:
    """Return the findings for the fleet's concerns, and for each tenant's own view of its applications."""
    present = dict(_assign_keys(concerns))
    starting: dict[ConcernKey, Concern] = {}
    explained: set[ConcernKey] = set()
    of_fleet = Findings(dict(present))
    for cluster in clusters:
        if cluster.is_restoring:
            continue
        for name, namespaces in cluster.tenants.items():
            present |= _select_volumes(present, cluster.name, f"{cluster.name}/{name}", namespaces)
        stranded = _find_stranded_sites(cluster, of_fleet)
        for tenant, report in _list_reports(cluster):
            if isinstance(report, TenantReport):
                present.update(_assign_keys(application_concerns.check_tenant(report), cluster.name, tenant))
            sites = _list_unconfirmed_sites(cluster, report, stranded)
            starting.update(_assign_keys((replace(site, code=SITE_DOWN) for site in sites), cluster.name, tenant))
            explained.update(ConcernKey(code, cluster.name, name, "", tenant) for code, name in _list_explained(report))
    unchecked = {check for cluster in clusters for check in _list_unchecked(cluster)}
    unconfirmed = {key: concern for key, concern in starting.items() if key not in present}
    return Findings(present | unconfirmed, unconfirmed.keys(), unchecked, explained)


def list_dependent_sites(applications: ApplicationStatus, nodes: Collection[str], claims: Iterable[str]) -> list[str]:
    """Return the sites that probably fail with these nodes, which store the volumes of `claims`.

    A site's own pods can stay ready while its database is down, so any volume in the site's namespace counts.
    """
    namespaces = {claim.partition("/")[0] for claim in claims}

    def is_dependent(site: AppReport) -> bool:
        has_no_other_pod = bool(site.nodes) and all(node in nodes for node in site.nodes)
        return has_no_other_pod or not namespaces.isdisjoint(site.namespaces)

    sites = applications.report.sites if applications.report else ()
    running = (site for site in sites if site.state is not AppState.STOPPED and site.name != ANY_HOST)
    return sorted(site.name for site in filter(is_dependent, running))


def _assign_keys(
    concerns: Iterable[Concern], cluster: str = "", tenant: str = ""
) -> Iterator[tuple[ConcernKey, Concern]]:
    """Yield a key for each part and each node of the concerns. A part keeps the subject of its summary."""
    for whole in concerns:
        for part in whole.parts or (whole,):
            concern = replace(part, code=whole.code, cluster=whole.cluster or cluster, subject=whole.subject)
            for node in concern.nodes or ("",):
                yield ConcernKey(concern.code, concern.cluster, part.identity or part.subject, node, tenant), concern


def _list_reports(cluster: ClusterInputs) -> Iterator[tuple[str, ApplicationReport | TenantReport]]:
    """Yield the fleet's report with an empty name, and those of the tenants that have a destination."""
    if report := cluster.applications.report:
        yield "", report
        yield from ((f"{cluster.name}/{own.name}", own) for own in report.tenants if own.name in cluster.tenants)


def _find_stranded_sites(cluster: ClusterInputs, findings: Findings) -> Mapping[str, Concern]:
    """Without a quorum, the report stays as it was, so the unreachable nodes show which sites are down."""
    report = cluster.applications.report
    if report is None or cluster.name not in findings.clusters_without_quorum:
        return {}
    return application_concerns.list_stranded_sites(report, findings.unreachable_nodes)


def _list_unconfirmed_sites(
    cluster: ClusterInputs, report: ApplicationReport | TenantReport, stranded: Mapping[str, Concern]
) -> Iterator[Concern]:
    if not cluster.applications.failures:  # an old report does not show that a start continues
        yield from application_concerns.list_starting_sites(report.sites)
    yield from (stranded[site.name] for site in report.sites if site.name in stranded)


def _select_volumes(
    present: Mapping[ConcernKey, Concern], cluster: str, tenant: str, namespaces: Collection[str]
) -> dict[ConcernKey, Concern]:
    """Return the concerns about a tenant's volumes. Their causes and fixes can name nodes, so they are replaced."""
    cure = "Run `fairlead volume ls` to see the volume's state. If you cannot fix it, contact a fleet admin."
    return {
        replace(key, tenant=tenant): replace(concern, cause="", cure=cure)
        for key, concern in present.items()
        if key.code in _VOLUME_CODES and key.cluster == cluster and key.subject.partition("/")[0] in namespaces
    }


def _get_volume(key: ConcernKey) -> ConcernKey:
    """Return the key of a volume's backup without the kind of its problem."""
    return replace(key, subject=key.subject.partition(" ")[0])


def _list_explained(report: ApplicationReport | TenantReport) -> Iterator[tuple[str, str]]:
    yield from ((WORKLOAD_NOT_READY, item.name) for item in report.workloads if item.state.is_failing)
    yield from ((SITE_ERRORS, site.name) for site in report.sites if not site.traffic.is_measured)


def _list_unchecked(cluster: ClusterInputs) -> Iterator[tuple[str, str, str]]:
    complete = {tenant for tenant, report in _list_reports(cluster) if not application_concerns.is_cut(report)}
    skipped = CODES_SKIPPED_BY_RESTORE if cluster.is_restoring else frozenset()
    for tenant in ("", *(f"{cluster.name}/{name}" for name in cluster.tenants)):
        codes = skipped if tenant in complete else skipped | APPLICATION_CODES
        yield from ((cluster.name, tenant, code) for code in codes)
    for tenant, report in _list_reports(cluster):
        if isinstance(report, TenantReport) and not report.has_all_failed_cron_jobs:
            yield cluster.name, tenant, CRON_JOB_FAILED
