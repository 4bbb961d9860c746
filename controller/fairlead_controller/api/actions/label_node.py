"""Validates and stores a change of a node's fleet labels. The planner then moves the node, if the labels require it."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from dataclasses import dataclass, replace

from fairlead.api.v1 import nodes_pb2
from fairlead_controller.api import mutations
from fairlead_controller.api.actions import preflight
from fairlead_controller.api.actions.accept_changes import ChangeAcceptor
from fairlead_controller.api.actions.agent_support import check_pool_support
from fairlead_controller.api.actions.cluster_lookup import check_node_change_allowed
from fairlead_controller.api.actions.forget_node import NodeMembership, read_membership
from fairlead_controller.api.actions.image_checks import check_planned_images
from fairlead_controller.api.actions.node_impact import inspect_workloads
from fairlead_controller.api.actions.upgrade_review import list_conversion_impacts
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.concurrency.offload import run_planner
from fairlead_controller.fleet_state.activities import check_effects
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.labels import is_valid_label
from fairlead_controller.model.node import Fleet, Node, NodeRole
from fairlead_controller.model.node_impact import NodeImpact
from fairlead_controller.model.operation import Operation
from fairlead_controller.model.pools import find_zone, get_pool_runtime
from fairlead_controller.model.preflight import Finding
from fairlead_controller.plan.desired.pool_settings import merge_kubelet_options
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.impact import pools
from fairlead_controller.plan.operations.conflicts import Request
from fairlead_controller.plan.operations.effects import Effect, list_placement_effects
from fairlead_controller.plan.operations.restore import progress
from fairlead_controller.plan.placement.nodes import select_roles
from fairlead_controller.plan.placement.relabeling import PlacementChange, Position, list_placement_changes
from fairlead_controller.plan.validation.preflight.checks import NEW_RUNTIME_CHECKS, select_findings
from fairlead_controller.plan.validation.preflight.indexes import PeerIndex
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import Invalid, Problem, Refused
from fairlead_wire.protocol.task import compute_digest
from fairlead_wire.reasons import Reason

MAX_LABELS = 100


@dataclass(frozen=True)
class Relabeling:
    """A node before the change (`membership`) and after it (`node`), with the resulting placement changes.

    `operations` has one entry for each cluster that has work to do. It is empty in a preview. `is_deferred` is set
    while a restored controller database awaits confirmation.
    """

    membership: NodeMembership
    node: Node
    changes: tuple[PlacementChange, ...] = ()
    operations: tuple[Operation, ...] = ()
    is_deferred: bool = False

    @property
    def is_changed(self) -> bool:
        """Whether the new labels differ from the old ones."""
        return dict(self.node.labels) != dict(self.membership.node.labels)

    @property
    def pin(self) -> str:
        """A digest of the placement changes, which the caller sends back to confirm them, or "" if there are none."""
        entries = [(change.cluster.name, change.node.id, change.old, change.new) for change in self.changes]
        return compute_digest(repr(entries).encode()) if entries else ""

    def describe_effects(self) -> tuple[str, ...]:
        """Return one message for each consequence of the change."""
        if self.is_deferred:
            return ("The labels take effect with `fairlead fleet confirm`. Review them with `fairlead fleet show`.",)
        return tuple(describe_label_effects(self.membership, self.node, self.changes))


class NodeLabeler:
    """Handles requests to change a node's fleet labels."""

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps = deps

    async def preview(self, name: str, request: nodes_pb2.LabelNodeRequest) -> Relabeling:
        """Return the change that would be made. Raises `Invalid`, `Missing` or `Refused`."""
        _validate_request(request)
        connected = self._deps.sessions.get_reachable_ids()
        return await self._deps.store.read(lambda repositories: _plan_change(repositories, name, request, connected))

    async def run_preflight(self, relabeling: Relabeling) -> tuple[Finding, ...]:
        """Run the preflight checks on the nodes that would join a cluster, or change their role or runtime."""
        findings: list[Finding] = []
        blocked: list[Finding] = []
        for change in relabeling.changes:
            if _is_control_plane(change.new) and not _is_control_plane(change.old):
                blocked += await preflight.check_control_plane_firewalls(
                    self._deps, change.cluster, change.fleet, [change.node.id]
                )
            if change.new is None or (change.old is not None and not _changes_runtime(change)):
                continue
            cluster = change.cluster
            fleet = change.fleet
            members = tuple((fleet.get_node(node_id), role) for node_id, role in select_roles(cluster, fleet).items())
            # A node that comes from another cluster still has that cluster's ports and files.
            is_claimed = change.node.id == relabeling.node.id and relabeling.membership.cluster is not None
            target = preflight.PreflightTarget(
                change.node, change.new.role, cluster, is_claimed, peers=PeerIndex.from_members(members)
            )
            [result] = await preflight.run_preflight(self._deps, [target], fleet)
            state = replace(await self._deps.reconciler.read_state(cluster), fleet=fleet)
            images = await run_planner(state, list, check_planned_images(state, self._deps.images.inventory))
            findings += (item for item in images if item.node == change.node.name)
            findings += select_findings(result.findings, NEW_RUNTIME_CHECKS) if change.old else result.findings
        reported = {(finding.node, finding.check) for finding in findings}
        return (*findings, *(finding for finding in blocked if (finding.node, finding.check) not in reported))

    async def inspect_impact(self, relabeling: Relabeling, timeout_seconds: float) -> NodeImpact:
        """Return the volumes and pods that the node strands if it leaves its cluster."""
        for change in relabeling.changes:
            if change.new is None and change.node.id == relabeling.node.id:
                return (await inspect_workloads(self._deps, change.cluster, [change.node.name], timeout_seconds))[0]
        return NodeImpact(relabeling.node.name)

    async def describe_drains(self, relabeling: Relabeling, timeout_seconds: float) -> list[str]:
        """Return the warnings of `fairlead plan` about the pods on nodes that change their runtime."""
        change = next(filter(_changes_runtime, relabeling.changes), None)
        if change is None:
            return []
        state = replace(await self._deps.reconciler.read_state(change.cluster), fleet=change.fleet)
        try:
            async with asyncio.timeout(timeout_seconds):
                return [impact.message for impact in await list_conversion_impacts(self._deps, state)]
        except TimeoutError:
            return [f"Could not list the pods that the drains evict: cluster {change.cluster.name} did not respond."]

    async def store(
        self, preview: Relabeling, request: nodes_pb2.LabelNodeRequest, findings: tuple[Finding, ...]
    ) -> Relabeling:
        """Store the labels and start the operations. Raises `Refused` for unconfirmed changes and failed checks."""
        name = preview.node.name
        connected = self._deps.sessions.get_reachable_ids()
        joined = next((change.cluster.name for change in preview.changes if change.old is None), "")
        preflight.require_checks_passed(
            joined or next((item.cluster.name for item in preview.changes), ""), findings, request.skip_checks
        )
        _check_pin(preview, request.pin)
        skipped = preflight.describe_skipped_errors(findings, request.skip_checks)
        for change in preview.changes:
            self._deps.join_findings.record_skipped_checks(change.cluster.name, request.skip_checks)

        def store_labels(repositories: Repositories) -> Relabeling:
            result = _plan_change(repositories, name, request, connected)
            _check_pin(result, request.pin)
            if not result.is_changed:
                return result
            repositories.nodes.put(result.node)
            at = self._deps.clock.now()
            own = result.membership.cluster
            message = " ".join((_describe_labels(result), *result.describe_effects()))
            event = mutations.record_event(repositories, at, "node-labeled", message, own.name if own else joined, name)
            if skipped:
                cluster = joined or (own.name if own else "")
                mutations.record_event(repositories, at, "checks-skipped", skipped, cluster, name)
            acceptor = ChangeAcceptor(self._deps.clock)
            operations = (acceptor.start_convergence(repositories, item, event) for item in _list_affected(result))
            return replace(result, operations=tuple(operations))

        return await mutations.commit_change(self._deps, store_labels, self._notify)

    async def _notify(self, result: Relabeling) -> None:
        """Wake the reconciler for the node's own cluster and for the clusters that have an operation."""
        if result.membership.cluster is not None:
            self._deps.reconciler.wake(result.membership.cluster.name, is_urgent=True)
        for operation in result.operations:
            self._deps.reconciler.wake(operation.cluster, operation.cause_id)


def _changes_runtime(change: PlacementChange) -> bool:
    """Return whether a node stays in its cluster and moves to a pool with another runtime."""
    return len({get_pool_runtime(change.cluster.spec.spec, item.pool) for item in (change.old, change.new) if item}) > 1


def _validate_request(request: nodes_pb2.LabelNodeRequest) -> None:
    """Raise `Invalid` unless the request sets or removes at least one label, and all of them are valid."""
    preflight.validate_check_names(request.skip_checks)
    invalid = [f"{key}={value}" for key, value in sorted(request.labels.items()) if not is_valid_label(key, value)]
    invalid += [f"{key}-" for key in request.remove_labels if not is_valid_label(key)]
    if invalid:
        raise Invalid(
            f"Invalid label: {', '.join(invalid)}.",
            "Use the Kubernetes label syntax: at most 63 letters, digits, hyphens, underscores and dots in the key "
            "and in the value, such as disk=ssd.",
        )
    if both := sorted(set(request.labels) & set(request.remove_labels)):
        raise Invalid(f"The label {both[0]} is both set and removed.", "Specify each label once.")
    if not request.labels and not request.remove_labels:
        raise Invalid("No label was specified.", "Use KEY=VALUE to set a label, or KEY- to remove one.")


def _plan_change(
    repositories: Repositories, name: str, request: nodes_pb2.LabelNodeRequest, connected: frozenset[str]
) -> Relabeling:
    """Return the result of a request without storing it. Raises `Missing`, `Invalid` or `Refused`."""
    membership = read_membership(repositories, name, request.id)
    labels = {key: value for key, value in membership.node.labels if key not in request.remove_labels}
    labels |= request.labels
    if len(labels) > max(MAX_LABELS, len(membership.node.labels)):
        raise Invalid(f"A node can have at most {MAX_LABELS} labels.", "Remove unused labels with KEY-.")
    result = Relabeling(membership, replace(membership.node, labels=tuple(sorted(labels.items()))))
    if not result.is_changed:
        return result
    if (record := repositories.fleets.get()) is not None and record.restored_at > 0:
        # Labels that the backup is missing must be set again before the confirmation, which reviews all moves.
        return replace(result, is_deferred=True)
    fleet = Fleet(repositories.nodes.all(), repositories.claims.all(), connected)
    changes = tuple(list_placement_changes(repositories.clusters.all(), fleet, result.node))
    if changes:
        check_node_change_allowed(repositories, membership.node, "move")
        _check_changes(repositories, name, changes)
    return replace(result, changes=changes)


def _check_changes(repositories: Repositories, name: str, changes: tuple[PlacementChange, ...]) -> None:
    """Raise `Refused` if a cluster cannot make its change now, or if several clusters would compete for the node."""
    joined = [change.cluster.name for change in changes if change.old is None and change.node.name == name]
    if len(joined) > 1:
        raise Refused(
            f"The new labels of {name} match the clusters {join_names(joined)}. Nothing was changed.",
            "Use labels that only one cluster selects, or change `match` in the specs.",
            reason=Reason.LABELS_AMBIGUOUS,
        )
    for change in changes:
        relabeling = Effect(Request.RELABEL_NODE, f"move {change.node.name}")
        check_effects(repositories, change.cluster, relabeling, *list_placement_effects(change.cluster, [change]))
        if change.problems:
            raise Refused(
                f"Cluster {change.cluster.name} cannot use {name} with the new labels. Nothing was changed.",
                "Fix the listed problems and run the command again.",
                [Problem("", problem) for problem in change.problems],
                Reason.NODES_LACKING,
            )
        check_pool_support(change.cluster, change.fleet)


def _check_pin(relabeling: Relabeling, pin: str) -> None:
    """Raise `Refused` unless the caller has confirmed exactly the placement changes that the labels cause."""
    if relabeling.changes and relabeling.pin != pin:
        raise Refused(
            f"The labels change the cluster, role or pool of {relabeling.changes[0].node.name} in a way that was not "
            "confirmed. Nothing was changed.",
            "Run the command again to review the changes. An API client sends the `pin` from a dry run.",
            [Problem("", effect) for effect in relabeling.describe_effects()],
            Reason.PLAN_CHANGED,
        )


def _list_affected(relabeling: Relabeling) -> list[Cluster]:
    """Return the clusters that need an operation: those with a placement change, and the node's own for a new zone.

    A restore, an upgrade or a reboot applies a new zone as part of its own operation.
    """
    if relabeling.is_deferred:
        return []
    clusters = {change.cluster.name: change.cluster for change in relabeling.changes}
    membership = relabeling.membership
    own = relabeling.membership.cluster
    if own is not None and membership.is_cluster_active and own.rolling is None and not progress.is_running(own):
        has_new_zone = find_zone(membership.node, own.edition) != find_zone(relabeling.node, own.edition)
        clusters |= {own.name: own} if has_new_zone else {}
    return list(clusters.values())


def _describe_labels(relabeling: Relabeling) -> str:
    """Return the first sentence of the event, which lists the changed labels in the syntax of the command."""
    old = dict(relabeling.membership.node.labels)
    new = dict(relabeling.node.labels)
    changed = [f"{key}={value}" for key, value in new.items() if old.get(key) != value]
    removed = [f"{key}-" for key in old if key not in new]
    return f"Changed the labels of node {relabeling.node.name}: {', '.join((*changed, *removed))}."


def describe_label_effects(
    membership: NodeMembership, relabeled: Node, changes: tuple[PlacementChange, ...]
) -> Iterator[str]:
    """Yield a message for each placement change, and for the changes to the labeled node's Kubernetes Node."""
    for change in changes:
        yield from _describe_change(change)
    cluster = membership.cluster
    own = next((item for item in changes if item.node.id == relabeled.id and item.cluster == cluster), None)
    if cluster is None or not membership.is_cluster_active or (own is not None and own.new is None):
        return
    old = pools.build_node_metadata(cluster, membership.node, membership.role)
    new = pools.build_node_metadata(cluster, relabeled, own.new.role if own and own.new else membership.role)
    if text := pools.describe_metadata_change(old, new):
        yield f"Kubernetes Node {relabeled.name}: {text}."
    yield from pools.describe_evictions([relabeled.name], old, new)


def _describe_change(change: PlacementChange) -> Iterator[str]:
    name = change.node.name
    cluster = change.cluster
    old = change.old
    new = change.new
    if new is None:
        yield (
            f"{name} will be drained and will leave cluster {cluster.name}. Fairlead's components will be removed "
            "from the server. The node stays in the fleet."
        )
        return
    if old is None:
        yield f"{name} will join cluster {cluster.name} as {_describe_position(new)}."
    elif old.role is not new.role:
        yield f"{name} will become {_describe_position(new)} of cluster {cluster.name}."
    else:
        config = cluster.spec.spec
        restarts = merge_kubelet_options(config, old.pool) != merge_kubelet_options(config, new.pool)
        yield (
            f"{name} will move from {pools.format_pool(old.pool)} to {pools.format_pool(new.pool)} of cluster "
            f"{cluster.name}.{' Its kubelet will restart with different settings.' if restarts else ''}"
        )
    if new.role is NodeRole.WORKER:
        yield from pools.describe_overlap(cluster, [change.node])


def _is_control_plane(position: Position | None) -> bool:
    return position is not None and position.role is NodeRole.CONTROL_PLANE


def _describe_position(position: Position) -> str:
    if position.role is NodeRole.CONTROL_PLANE:
        return "a control plane node"
    return f"a worker in {pools.format_pool(position.pool)}"
