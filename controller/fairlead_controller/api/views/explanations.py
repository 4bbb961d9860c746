"""Implements `fairlead why`: resolves the requested names and loads the data needed to explain their state."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from difflib import get_close_matches
from functools import partial

from fairlead.api.v1 import concerns_pb2
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.resource_names import CLUSTERS, NODES, strip_collection
from fairlead_controller.api.subjects import list_visible_nodes
from fairlead_controller.api.views.application_explanations import (
    ApplicationSearch,
    explain_namespace,
    refresh_quickly,
    search_applications,
)
from fairlead_controller.api.views.assessment import ClusterAssessment, assess_cluster
from fairlead_controller.api.views.fleet_status import FleetStatusCollector
from fairlead_controller.concurrency.offload import run_planner
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.explanation import Explanation, Fact
from fairlead_controller.model.node import Claim, Node
from fairlead_controller.model.operation import Operation, OperationKind
from fairlead_controller.plan.desired.connectivity_checks import PODS
from fairlead_controller.plan.desired.helm_releases import read_helm_releases
from fairlead_controller.plan.operations.restore.progress import is_running
from fairlead_controller.plan.status.blockers import WATCH_HINT, BlockingConcern, ExplainScope, find_blocking_concerns
from fairlead_controller.plan.status.causes import EventHistory, Place, RequestedChange
from fairlead_controller.plan.status.checks import OPERATION_STOPPED, ROLLOUT_PAUSED
from fairlead_controller.plan.status.cordons import CORDON
from fairlead_controller.plan.status.explain import (
    EXPLAINABLE_SUBJECTS,
    HEALTHY_REMARK,
    build_explanations,
    list_places_to_explain,
)
from fairlead_controller.plan.status.helm_concerns import SUBJECT_PREFIX
from fairlead_controller.plan.status.ingress_certificates import HTTPS
from fairlead_controller.plan.status.node_concerns import LOST_NODE
from fairlead_controller.plan.status.restore_explanations import explain_running_restore
from fairlead_controller.plan.status.rolling_status import explain_phase
from fairlead_controller.plan.status.spec_changes import list_changed_paths
from fairlead_controller.plan.status.unassigned_nodes import explain_unassigned_node
from fairlead_controller.store.port import Repositories
from fairlead_wire.display.formatting import to_epoch_seconds
from fairlead_wire.errors import Invalid, Missing
from fairlead_wire.protocol.object_targets import HelmTarget
from fairlead_wire.security.identity import Principal

MAX_EXPLANATIONS = 20
_CONTAINER_PREFIX = "fairlead-"
"""The prefix of component container names."""
_SITE_WARNINGS = ("ingress-collision", "single-control-plane", "volume-missing")


@dataclass(frozen=True)
class _VisibleFleet:
    """The clusters and nodes that the caller has access to, and all claims."""

    clusters: tuple[Cluster, ...]
    nodes: tuple[Node, ...]
    claims: tuple[Claim, ...]

    def find_node_cluster(self, node: str) -> str:
        """Return the name of the named node's cluster, or "" if it has none."""
        ids = {candidate.id for candidate in self.nodes if candidate.name == node}
        return next((claim.cluster for claim in self.claims if claim.node_id in ids), "")

    def list_member_names(self, cluster: str) -> set[str]:
        """Return the names of a cluster's nodes."""
        ids = {claim.node_id for claim in self.claims if claim.cluster == cluster}
        return {node.name for node in self.nodes if node.id in ids}


async def explain_resources(
    deps: ApiDependencies, collector: FleetStatusCollector, caller: Principal, names: Sequence[str]
) -> tuple[Explanation, ...]:
    """Explain the named nodes, clusters, components, Helm releases, sites or workloads. Raises `Missing` for others."""
    fleet = await deps.store.read(partial(_read_visible_fleet, caller))
    target, unknown_names = _resolve_names(names, fleet)
    clusters = [cluster for cluster in fleet.clusters if target.cluster in ("", cluster.name)]
    if unknown_names:
        return await _explain_application(deps, collector, clusters, unknown_names, fleet)
    if target.release or not (target.node or target.component):
        await refresh_quickly(deps, clusters)
    results = await _explain_target(deps, target, fleet)
    summary = (await collector.collect()).filter_by_clusters(caller.clusters)
    explained = {(item.cluster, item.code) for item in results}
    concerns = map(_explain_status_concern, _select_concerns(summary.concerns, target, fleet))
    # A cluster's errors were traced above, together with the work that they block.
    others = [
        item for item in concerns if (item.well or not item.cluster) and (item.cluster, item.code) not in explained
    ]
    if target.release:  # Helm does not watch the pods after a release has become ready.
        others += explain_namespace(deps, {item.cluster for item in results}, target.release.partition("/")[0])
    return _order_explanations(results, others)


async def _explain_application(
    deps: ApiDependencies,
    collector: FleetStatusCollector,
    clusters: Sequence[Cluster],
    names: Sequence[str],
    fleet: _VisibleFleet,
) -> tuple[Explanation, ...]:
    """Explain a site or a workload, followed by the concerns of its cluster that its visitors can notice."""
    search = await search_applications(deps, clusters, names[0])
    if not search.explanations:
        raise _build_unknown_name_error(names[0], fleet, search)
    if names[1:]:
        raise Invalid(f"Cannot explain both {names[0]} and {names[1]}.", "Run `fairlead why` once for each name.")
    affected = {explanation.cluster for explanation in search.explanations}
    related = (
        concern
        for concern in (await collector.collect()).concerns
        if strip_collection(CLUSTERS, concern.cluster) in affected and _affects_visitors(concern, search.name)
    )
    return (*search.explanations, *map(_explain_status_concern, related))[:MAX_EXPLANATIONS]


def _affects_visitors(concern: concerns_pb2.Concern, host: str) -> bool:
    if concern.subject == HTTPS:
        return host in concern.reason.split()
    return concern.severity == concerns_pb2.CONCERN_SEVERITY_ERROR or concern.code in _SITE_WARNINGS


def _order_explanations(results: Sequence[Explanation], others: Sequence[Explanation]) -> tuple[Explanation, ...]:
    """Return the first problems and all warnings. The healthy results are included only if there is no problem."""
    warnings = [item for item in others if item.well]
    if problems := [item for item in (*results, *others) if not item.well]:
        return (*problems[:MAX_EXPLANATIONS], *warnings)
    healthy = [replace(item, remark="") if warnings and item.remark == HEALTHY_REMARK else item for item in results]
    return (*healthy[:MAX_EXPLANATIONS], *warnings)


async def _explain_target(deps: ApiDependencies, target: ExplainScope, fleet: _VisibleFleet) -> list[Explanation]:
    """Explain the selected free node, or the selected parts of each cluster."""
    node_cluster = fleet.find_node_cluster(target.node)
    if target.node and not node_cluster:
        [node] = (item for item in fleet.nodes if item.name == target.node)
        return [] if node.lost else [await _explain_free_node(deps, node, fleet.clusters)]
    if target.cluster and node_cluster not in ("", target.cluster):
        raise Missing(
            f"Node {target.node} is not in cluster {target.cluster}.",
            f"Specify its cluster, {node_cluster}, or omit the cluster.",
        )
    selected_name = node_cluster or target.cluster
    clusters = [item for item in fleet.clusters if not selected_name or item.name == selected_name]
    if target.release:
        clusters = _select_by_helm_release(clusters, target.release)
        target = replace(target, node="")
    return [item for cluster in clusters for item in await _explain_cluster(deps, cluster, target)]


def _select_concerns(
    concerns: Sequence[concerns_pb2.Concern], target: ExplainScope, fleet: _VisibleFleet
) -> Sequence[concerns_pb2.Concern]:
    """Return the concerns of `fairlead status` that affect the selected node, component or cluster."""
    if target.component:
        related = (target.component, CORDON if target.component == PODS else "", LOST_NODE if target.node else "")
        concerns = [concern for concern in concerns if concern.subject and concern.subject in related]
    if target.node:
        return [concern for concern in concerns if target.node in concern.nodes]
    if not target.cluster:
        return concerns
    members = fleet.list_member_names(target.cluster)

    def is_relevant(concern: concerns_pb2.Concern) -> bool:
        if concern.cluster:
            return strip_collection(CLUSTERS, concern.cluster) == target.cluster
        return not concern.nodes or not members.isdisjoint(concern.nodes)

    return [concern for concern in concerns if is_relevant(concern)]


def _explain_status_concern(concern: concerns_pb2.Concern) -> Explanation:
    fact = Fact(concern.reason.rstrip("."), to_epoch_seconds(concern.since), True, tuple(concern.nodes))
    cluster = strip_collection(CLUSTERS, concern.cluster)
    is_warning = concern.severity == concerns_pb2.CONCERN_SEVERITY_WARNING
    return Explanation(cluster, (fact,), concern.cure, concern.cause, is_warning, concern.code)


def _select_by_helm_release(clusters: Sequence[Cluster], key: str) -> list[Cluster]:
    """Return the clusters that have a Helm release. Raises `Missing` if there is none."""
    if selected := [cluster for cluster in clusters if key in read_helm_releases(cluster)]:
        return selected
    raise Missing(f"Release {key} is in another cluster.", f"Run `fairlead why {key}` without other names.")


def _read_visible_fleet(caller: Principal, repositories: Repositories) -> _VisibleFleet:
    """Read the clusters and nodes that the caller has access to, and the cluster memberships of all nodes."""
    clusters = tuple(cluster for cluster in repositories.clusters.all() if caller.can_access(cluster.name))
    return _VisibleFleet(clusters, list_visible_nodes(repositories, caller), repositories.claims.all())


def _resolve_names(names: Iterable[str], fleet: _VisibleFleet) -> tuple[ExplainScope, list[str]]:
    """Classify each name as a node, cluster, component or Helm release. Also returns the other names."""
    clusters = {resource.name for resource in fleet.clusters}
    nodes = {resource.name for resource in fleet.nodes}
    releases = {key for cluster in fleet.clusters for key in read_helm_releases(cluster)}
    target = ExplainScope()
    unknown_names = []
    for name in names:
        node = strip_collection(NODES, name)
        cluster = strip_collection(CLUSTERS, name)
        component = name.removeprefix(_CONTAINER_PREFIX)
        if node in nodes:
            target = replace(target, node=node)
        elif cluster in clusters:
            target = replace(target, cluster=cluster)
        elif component in EXPLAINABLE_SUBJECTS:
            target = replace(target, component=component)
        elif key := next((key for key in releases if name in (key, HelmTarget(key).name)), ""):
            target = replace(target, component=f"{SUBJECT_PREFIX}{key}")
        else:
            unknown_names.append(name)
    return target, unknown_names


def _build_unknown_name_error(name: str, fleet: _VisibleFleet, search: ApplicationSearch) -> Missing:
    candidates = (
        *search.similar_names,
        *sorted(node.name for node in fleet.nodes),
        *sorted(cluster.name for cluster in fleet.clusters),
        *EXPLAINABLE_SUBJECTS,
        *sorted(key for cluster in fleet.clusters for key in read_helm_releases(cluster)),
    )
    similar = [key for key in candidates if key.endswith(f"/{name}")] or get_close_matches(name, candidates, n=1)
    similar = similar or list(search.similar_names)
    message = f"No node, component, cluster, release, site or workload named {name!r} was found."
    hint = "Run `fairlead status` to list clusters, nodes and sites. For a pod, run `kubectl describe pod`."
    if "." in search.name:
        message = f"No Ingress or HTTPRoute has the hostname {search.name!r}, and no node has that name."
        hint = "Add the hostname to an Ingress. Run `fairlead status` to list the sites."
    for cluster, error in list(search.errors.items())[:1]:
        message = f"No node, component, cluster or release named {name!r} was found."
        message += f" The sites and workloads of cluster {cluster} are unknown. {error}"
        hint = f"Run `fairlead why {cluster}` to find out why the cluster cannot be read."
        if similar:
            return Missing(message, f"Did you mean {similar[0]}? {hint}")
    return Missing(message, f"Did you mean {similar[0]}?" if similar else hint)


async def _explain_free_node(deps: ApiDependencies, node: Node, clusters: Sequence[Cluster]) -> Explanation:
    """Explain why a node is not in any cluster."""
    stored = await deps.store.read(lambda repositories: repositories.nodes.get_last_seen())
    last_seen = max(stored.get(node.id, 0.0), deps.sessions.get_last_seen().get(node.id, 0.0))
    return explain_unassigned_node(node, clusters, node.id in deps.sessions.get_connected_ids(), last_seen)


async def _explain_cluster(deps: ApiDependencies, cluster: Cluster, target: ExplainScope) -> Sequence[Explanation]:
    """Return the `fairlead why` explanations for a cluster, or for the node or component that `target` selects."""
    assessment = await assess_cluster(deps, cluster)
    state = assessment.state
    operation = assessment.operation
    if is_running(cluster) and operation is not None:
        return explain_running_restore(state, operation, assessment.concerns)
    steps = (await deps.reconciler.get_operation_progress(operation))[1] if operation is not None else ()
    blocking = await run_planner(state, find_blocking_concerns, state, operation, assessment.concerns, steps, target)
    problems = blocking[:MAX_EXPLANATIONS]
    phases: list[Explanation] = []
    is_whole_cluster = not (target.node or target.component)
    if cluster.rolling is not None and operation is not None and is_whole_cluster:
        phases = [replace(item, code=_get_phase_code(cluster)) for item in explain_phase(state, operation, WATCH_HINT)]
        problems = _omit_explained_by_phase(problems, assessment)
    locations = list_places_to_explain(state, problems, target)
    history = await deps.store.read(partial(_read_history, assessment=assessment, locations=locations))
    explanations = await run_planner(state, build_explanations, state, problems, target, history)
    if phases:
        return (*phases, *(explanations if problems else ()))
    return explanations


def _get_phase_code(cluster: Cluster) -> str:
    """Return the concern code for a rolling operation that is stopped or paused, or an empty string."""
    if cluster.rolling is not None and cluster.rolling.error:
        return OPERATION_STOPPED
    return ROLLOUT_PAUSED if cluster.paused else ""


def _omit_explained_by_phase(
    problems: Sequence[BlockingConcern], assessment: ClusterAssessment
) -> tuple[BlockingConcern, ...]:
    """Return the problems without a rolling operation's own error, and without the changes that wait for its phase."""
    other_concerns = {concern for concern in assessment.concerns if concern.code != OPERATION_STOPPED}
    return tuple(problem for problem in problems if problem.concern in other_concerns)


def _read_history(
    repositories: Repositories, assessment: ClusterAssessment, locations: Sequence[Place]
) -> EventHistory:
    """Read the logged events of components on nodes, and the user requests that caused those events."""
    name = assessment.state.cluster.name
    events = {place: repositories.events.list_for_component(*place) for place in locations}
    causes = {event.cause_id for component_events in events.values() for event in component_events}
    operations = (
        operation
        for operation in repositories.operations.all(name)
        if operation.cause_id in causes or operation == assessment.operation
    )
    changes = {change.event.id: change for operation in operations for change in _read_change(repositories, operation)}
    return EventHistory(
        events, changes, changes.get(assessment.operation.cause_id) if assessment.operation is not None else None
    )


def _read_change(repositories: Repositories, operation: Operation) -> Iterator[RequestedChange]:
    """Yield the requested spec or node change that started an operation, unless its event is no longer in the log."""
    event = repositories.events.get(operation.cause_id)
    if event is None:
        return
    if operation.node or operation.kind not in (OperationKind.APPLY, OperationKind.DELETE):  # the spec is unchanged
        yield RequestedChange(operation, event)
        return
    get_revision = partial(repositories.clusters.get, operation.cluster)
    before = get_revision(operation.revision - 1) if operation.revision > 1 else None
    after = get_revision(operation.revision)
    yield RequestedChange(operation, event, list_changed_paths(before, after) if before and after else ())
