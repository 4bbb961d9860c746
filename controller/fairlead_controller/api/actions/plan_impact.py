"""Queries a running cluster for the objects that a plan would affect.

The results are only warnings, and a changed warning does not invalidate a confirmation. A failed query blocks nothing,
because the change may repair the API server.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import suppress

from fairlead.api.v1 import clusters_pb2
from fairlead_controller.api.actions.live_objects import LIST_TIMEOUT_SECONDS, list_objects
from fairlead_controller.api.actions.node_impact import inspect_placement
from fairlead_controller.api.actions.planning import Plan
from fairlead_controller.api.actions.upgrade_review import list_conversion_impacts
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.concurrency.offload import run_planner
from fairlead_controller.model.impact import Impact, ImpactKind
from fairlead_controller.model.node_impact import NodeImpact, PodReason
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.impact import (
    addons,
    manifests,
    pools,
    pruning,
    reboot_window,
    reserves,
    tenant_capacity,
    tenants,
)
from fairlead_controller.plan.impact.data_loss import list_pruned_objects
from fairlead_controller.plan.impact.nodes import describe_stranded_data
from fairlead_controller.plan.impact.protections import list_deleted_tenants, list_removed_protections
from fairlead_controller.plan.impact_check import ImpactCheck
from fairlead_controller.plan.k8s_objects import Document
from fairlead_controller.plan.rollout.node_diff import compute_cluster_diff
from fairlead_controller.plan.status.spec_changes import list_spec_changes
from fairlead_controller.spec.own_security_files import list_dropped_keys
from fairlead_wire.errors import FairleadError

_CONCURRENT_QUERIES = 4


async def find_impacts(deps: ApiDependencies, plan: Plan) -> Sequence[Impact]:
    """Return warnings about how applying a plan would affect the running cluster's objects and data.

    A check that fails is reported as unknown, since the plan may be the fix.
    """
    if plan.unchanged:
        return await _find_existing_conflicts(deps, plan)
    desired_objects = next(
        (
            node_diff.desired.objects
            for node_diff in compute_cluster_diff(plan.state).staying
            if node_diff.desired.objects
        ),
        (),
    )
    selected = await run_planner(plan.state, _select_impact_checks, plan)
    checks = (_run_check(deps, plan.cluster, check) for check in selected)
    results = await asyncio.gather(
        _check_leaving_nodes(deps, plan), list_conversion_impacts(deps, plan.state), _check_crds(deps, plan), *checks
    )
    impacts = [
        *(impact for result in results for impact in result),
        *list_removed_protections(plan.previous, plan.state.cluster),
        *list_deleted_tenants(plan.previous, plan.state.cluster),
        *list_pruned_objects(plan.state),
        *list_dropped_keys(plan.previous, plan.state.cluster),
        *pools.list_eviction_impacts(plan.previous, plan.state.cluster, plan.state.fleet),
        *reboot_window.list_impacts(plan.previous, plan.state.cluster, plan.state.fleet),
        *addons.list_impacts(plan.previous, plan.state.cluster),
        *tenant_capacity.list_impacts(plan.previous, plan.state),
        *addons.find_default_class_conflict(desired_objects),
        *tenants.find_tls_secrets_in_manifests(plan.state.cluster, desired_objects),
    ]
    return sorted(dict.fromkeys(impacts), key=lambda impact: not impact.outage)


def build_spec_change_messages(plan: Plan) -> list[clusters_pb2.SpecChange]:
    """Return the API messages of a plan's changed fields and files."""
    changes = () if plan.unchanged else list_spec_changes(plan.previous, plan.state.cluster)
    return [
        clusters_pb2.SpecChange(path=change.path, action=change.action, old_value=old, new_value=new)
        for change in changes
        for old, new in [change.format_values()]
    ]


def build_plan_impact_message(impact: Impact) -> clusters_pb2.Impact:
    """Convert a warning about a plan's impact to its API message."""
    return clusters_pb2.Impact(kind=impact.kind, subject=impact.subject, message=impact.message, outage=impact.outage)


def _select_impact_checks(plan: Plan) -> Sequence[ImpactCheck]:
    """Return the checks that find which live Kubernetes objects a plan would affect.

    A new cluster or one without nodes needs none.
    """
    old = plan.previous
    new = plan.state.cluster
    if old is None or not plan.state.fleet.list_claims(plan.cluster):
        return ()
    return (
        *pruning.plan_checks(plan.state),
        *reserves.plan_checks(plan.state),
        *reboot_window.plan_checks(old, new),
        *addons.plan_checks(old, new),
        *tenants.plan_checks(old, new),
        *tenants.plan_collision_checks(new),
        *manifests.plan_checks(plan.state),
    )


async def _find_existing_conflicts(deps: ApiDependencies, plan: Plan) -> Sequence[Impact]:
    """Return the warnings that also apply to a plan without changes. Such a plan has no unknown effects."""
    checks = (*manifests.plan_checks(plan.state), *tenants.plan_collision_checks(plan.state.cluster))
    results = [await _run_check(deps, plan.cluster, check) for check in checks]
    return [impact for result in results for impact in result if impact.kind is not ImpactKind.UNKNOWN]


async def _check_crds(deps: ApiDependencies, plan: Plan) -> Sequence[Impact]:
    """Return warnings about the fields that the CRDs in the manifests lose."""
    if plan.previous is None or not plan.state.fleet.list_claims(plan.cluster):
        return ()
    changes = await asyncio.to_thread(manifests.list_crd_changes, plan.previous, plan.state.cluster)
    can_query = manifests.can_list_helm_releases_and_crds(plan.state)
    live = await _fetch_crds(deps, plan.cluster, [change.name for change in changes]) if can_query else {}
    impacts = await asyncio.to_thread(list, manifests.find_lost_fields(changes, live))
    unchecked = [change.name for change in changes if change.before is None and change.name not in live]
    if unchecked and can_query:
        message = f"Could not check whether these CRDs already exist with other fields: {join_names(unchecked)}."
        impacts.append(Impact(ImpactKind.UNKNOWN, "", message))
    return impacts


async def _fetch_crds(deps: ApiDependencies, cluster: str, names: Sequence[str]) -> dict[str, Document | None]:
    """Return each live CRD that could be queried, or None if it does not exist. All CRDs together can have 100 MiB."""
    crds: dict[str, Document | None] = {}
    slots = asyncio.Semaphore(_CONCURRENT_QUERIES)

    async def fetch(name: str) -> None:
        async with slots:
            with suppress(FairleadError):
                matches = await list_objects(deps, cluster, manifests.CRDS, field_selector=f"metadata.name={name}")
                crds[name] = next((crd for crd in matches if crd["metadata"]["name"] == name), None)

    with suppress(TimeoutError):
        async with asyncio.timeout(LIST_TIMEOUT_SECONDS):
            await asyncio.gather(*map(fetch, names))
    return crds


async def _check_leaving_nodes(deps: ApiDependencies, plan: Plan) -> Sequence[Impact]:
    """Return warnings about the data and pods on nodes that the plan removes from the cluster or its control plane."""
    return [impact for node in await inspect_placement(deps, plan.state) for impact in _list_node_impacts(node)]


def _list_node_impacts(node: NodeImpact) -> Iterator[Impact]:
    """Yield a plan warning for each volume, snapshot or pod that a leaving node strands, and for each failed check."""
    for message in describe_stranded_data(node):
        yield Impact(ImpactKind.DATA_STRANDED, f"node/{node.node}", message, outage=bool(node.volumes))
    for pod in node.pods:
        if pod.reason is not PodReason.EMPTY_DIR:
            yield Impact(ImpactKind.POD_STRANDED, f"pod/{pod.name}", pod.message, outage=True)
    for message in node.unknown:
        yield Impact(ImpactKind.UNKNOWN, "", message)


async def _run_check(deps: ApiDependencies, cluster: str, check: ImpactCheck) -> Sequence[Impact]:
    """Query the cluster for the Kubernetes objects that one check of a plan examines, and return its warnings."""
    try:
        objects = {
            resource: await list_objects(deps, cluster, resource, check.namespace) for resource in check.resources
        }
    except FairleadError as error:
        return (Impact(ImpactKind.UNKNOWN, "", f"Could not check {check.topic}. {error}"),)
    return tuple(check.find(objects))
