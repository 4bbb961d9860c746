"""Compares the desired and current assignment of each node. All planning is based on this comparison.

A node stays if the cluster's spec selects it, and leaves otherwise. Observations decide when a move can run, not
whether it is needed.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from typing import TypeVar

from fairlead_controller.model.cluster_state import Cluster, ClusterState
from fairlead_controller.model.node import Claim, Node, NodeRole
from fairlead_controller.plan import catalog
from fairlead_controller.plan.desired import objects
from fairlead_controller.plan.desired.assignments import build_desired_assignments
from fairlead_controller.plan.desired.helm_releases import list_former_paths
from fairlead_controller.plan.desired.node_firewall import is_missing_nodes
from fairlead_controller.plan.desired.object_writers import (
    ObjectWriters,
    can_recreate_pruned_objects,
    compute_writer_stamp,
    find_handover,
    reissue_returning_objects,
    stamp_removal,
)
from fairlead_controller.plan.memo import ClusterMemo, cache_per_instance
from fairlead_controller.plan.observations import is_removed
from fairlead_controller.plan.placement.etcd_members import plan_membership
from fairlead_controller.plan.rollout.pruning import build_prune_request, explain_why_kept
from fairlead_wire.kubernetes.annotations import get_object_policy
from fairlead_wire.protocol.assignment import (
    Assignment,
    CertificateSpec,
    FileSpec,
    ObjectSpec,
    Removal,
    RemovalKind,
    normalize_assignment,
)
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.node_firewall import find_firewall_files
from fairlead_wire.protocol.object_targets import HelmTarget, NodeDrain
from fairlead_wire.protocol.pod_runtimes import RUNTIME_COMPONENTS
from fairlead_wire.protocol.task import OnChange, TaskSpec
from fairlead_wire.protocol.task_images import list_addon_images

Entry = TypeVar("Entry", FileSpec, CertificateSpec)


@dataclass(frozen=True, eq=False)
class NodeDiff:
    """The difference between the current and desired assignment of a node that stays in its cluster.

    `previous_claim` is None for a new node. `finished` has the removals that its agent has completed. `writers` is set
    only if the node applies Kubernetes objects. Instances compare by identity.
    """

    node: Node
    claim: Claim
    previous_claim: Claim | None
    desired: Assignment
    writers: ObjectWriters
    current: Assignment
    finished: frozenset[Removal]

    @property
    def is_new(self) -> bool:
        return self.previous_claim is None

    @property
    def has_new_role(self) -> bool:
        """Whether the node joins the cluster or changes its role."""
        return self.previous_claim is None or self.previous_claim.role is not self.claim.role

    @property
    def is_control_plane(self) -> bool:
        return self.claim.role is NodeRole.CONTROL_PLANE

    @cached_property
    def is_converged(self) -> bool:
        """Whether the node needs no move."""
        has_task_changes = bool(self.added_tasks or self.replacement_tasks or self.dropped_tasks)
        return not (self.has_new_role or has_task_changes or self.needs_configuring)

    @cached_property
    def added_tasks(self) -> tuple[TaskSpec, ...]:
        """The desired tasks of components that the node does not run yet."""
        return tuple(task for task in self._changed_tasks if self.current.find_task(task.component) is None)

    @cached_property
    def replacement_tasks(self) -> tuple[TaskSpec, ...]:
        """The desired tasks that differ from the node's current task for the same component."""
        pairs = ((task, self.current.find_task(task.component)) for task in self._changed_tasks)
        return tuple(task for task, old in pairs if old is not None)

    @cached_property
    def dropped_tasks(self) -> tuple[TaskSpec, ...]:
        """The current tasks that are no longer desired, in removal order."""
        desired_components = {task.component for task in self.desired.tasks}
        return sort_for_removal(task for task in self.current.tasks if task.component not in desired_components)

    @cached_property
    def has_old_runtime(self) -> bool:
        """Whether the node's pods still run in a runtime that is to be removed."""
        return any(task.component in RUNTIME_COMPONENTS for task in self.dropped_tasks)

    @cached_property
    def new_runtime_task(self) -> TaskSpec | None:
        """The pod runtime that a node with a kubelet does not have yet."""
        added = self.added_tasks if self.current.find_task(catalog.KUBELET) else ()
        return next((task for task in added if task.component in RUNTIME_COMPONENTS), None)

    @cached_property
    def new_addon_images(self) -> tuple[str, ...]:
        """The add-on images that this change introduces.

        This is empty for a joining node, which pulls them with its other images and blocks no other node.
        """
        current_images = list_addon_images(self.current)
        return (
            tuple(image for image in list_addon_images(self.desired) if image not in current_images)
            if self.current.tasks
            else ()
        )

    @cached_property
    def reconfigured_assignment(self) -> Assignment:
        """The node's current assignment with everything except its containers updated to the desired state.

        A component's files change only together with its replacement, never under a running container. If the new
        container cannot start, the old one is restored with its old files.
        """
        files, certificates = self._select_files()
        restore_actions = (action for action in self.current.actions if not action.kind.is_rolling)
        updated = replace(
            self.current,
            files=files,
            certificates=certificates,
            objects=self.desired.objects,
            removals=self._next_removals,
            questions=self.desired.questions,
            actions=(*restore_actions, *self.desired.actions),
        )
        return normalize_assignment(self.current if updated == self.current else updated)

    def _select_files(self) -> tuple[tuple[FileSpec, ...], tuple[CertificateSpec, ...]]:
        """Return the files and certificates of `reconfigured_assignment`."""
        if self.desired.tasks == self.current.tasks:
            return self.desired.files, self.desired.certificates
        pending_tasks = (*self.added_tasks, *self.replacement_tasks)
        pending = {task.component for task in pending_tasks}
        delayed = _find_exclusive_input_paths(
            pending_tasks, (task for task in self.desired.tasks if task.component not in pending)
        )
        outdated = {task.component for task in (*self.replacement_tasks, *self.dropped_tasks)}
        paths_in_use = {
            task_input.path for task in self.current.tasks if task.component in outdated for task_input in task.inputs
        }
        return (
            _merge_entries(self.current.files, self.desired.files, delayed, paths_in_use),
            _merge_entries(self.current.certificates, self.desired.certificates, set(), paths_in_use),
        )

    @cached_property
    def needs_configuring(self) -> bool:
        """Whether the node's files, certificates, objects, removals or connectivity checks have to change."""
        updated = self.reconfigured_assignment
        return updated is not self.current and not updated.has_same_content(normalize_assignment(self.current))

    @property
    def pending_removals(self) -> tuple[Removal, ...]:
        """The requests to remove components, objects or host changes that the agent has not completed."""
        return tuple(removal for removal in self.current.removals if removal not in self.finished)

    @property
    def _changed_tasks(self) -> tuple[TaskSpec, ...]:
        """The desired tasks that the node does not have, in replacement order."""
        if self.desired.tasks == self.current.tasks:
            return ()
        return sort_for_replacement(
            task for task in self.desired.tasks if self.current.find_task(task.component) != task
        )

    @property
    def _next_removals(self) -> tuple[Removal, ...]:
        """The requests to remove components, objects or host changes that the node's agent is sent next.

        A node that stops applying objects gets no new object removals, and keeps pending ones only while it runs an API
        server.
        """
        others = tuple(removal for removal in self.pending_removals if removal.kind is not RemovalKind.OBJECT)
        if self.desired.objects:
            return (*others, *self._object_removals)
        return self.pending_removals if self.current.find_task(catalog.APISERVER) is not None else others

    @cached_property
    def objects_to_prune(self) -> tuple[ObjectSpec, ...]:
        """The objects whose removal the next assignment requests."""
        names = {spec.name for spec in self.desired.objects}
        if not names:  # the node applies no objects, so it must not take them all for obsolete
            return ()
        desired_names = {spec.object_name for spec in self.desired.objects}
        obsolete = (spec for spec in self._previous_object_assignment.objects if spec.name not in names and spec.path)
        return tuple(spec for spec in obsolete if self._can_prune(spec, desired_names))

    def _can_prune(self, spec: ObjectSpec, desired_names: set[str]) -> bool:
        """Return whether an object that is missing from the node's desired assignment may be deleted."""
        if objects.is_exempt_from_removal(spec, desired_names) or explain_why_kept(spec, desired_names):
            return False
        # A downgraded agent is no longer assigned the add-ons or the releases, but the cluster still needs them.
        facts = self.node.facts
        if not facts.keeps_addons and get_object_policy(spec).owner:
            return False
        if Capability.HELM not in facts.capabilities and isinstance(spec.target, HelmTarget):
            return False
        return spec.path not in self.writers.moved_to_releases

    @property
    def _previous_object_assignment(self) -> Assignment:
        """The Kubernetes objects and deletions to diff against: the node's own, or else those it takes over."""
        return self.current if self.current.objects else self.writers.get_handover(self.current.revision + 1)

    @property
    def _object_removals(self) -> tuple[Removal, ...]:
        """The requests to delete Kubernetes objects that are no longer desired.

        Each remains until it is complete and no other writer can undo it.
        """
        revision = self.current.revision + 1
        desired_names = {spec.object_name for spec in self.desired.objects}
        requested = [
            removal
            for removal in self._previous_object_assignment.removals
            if removal.kind is RemovalKind.OBJECT and removal.name not in desired_names
        ]
        requested += (build_prune_request(spec, revision) for spec in self.objects_to_prune)
        stamped = (stamp_removal(removal, self.writers.stamp, revision) for removal in requested)
        return tuple(removal for removal in stamped if self.writers.may_undo or removal not in self.finished)


@dataclass(frozen=True, eq=False)
class NodeRemoval:
    """The remaining work to remove a node from its cluster.

    The spec no longer selects the node, or the cluster is being deleted. Instances compare by identity.
    `firewall_addresses` is the file that the node firewall of the staying nodes should have.
    """

    node: Node
    claim: Claim
    current: Assignment
    finished: frozenset[Removal]
    firewall_addresses: FileSpec | None = None

    @cached_property
    def firewall_update(self) -> FileSpec | None:
        """The file that lets new nodes reach this node's pods, if it is needed. A drain can take any time."""
        files = find_firewall_files(self.current) if self.current.find_task(catalog.KUBELET) else None
        if files and self.firewall_addresses and is_missing_nodes(files[1], self.firewall_addresses):
            return self.firewall_addresses
        return None

    @property
    def tasks(self) -> tuple[TaskSpec, ...]:
        """The tasks that still have to be removed, in removal order."""
        return sort_for_removal(self.current.tasks)

    @property
    def pending_removals(self) -> tuple[Removal, ...]:
        """The requests to remove components, objects or host changes that the agent has not completed."""
        return tuple(removal for removal in self.current.removals if removal not in self.finished)

    @cached_property
    def needs_host_cleanup(self) -> bool:
        """Whether the host has changes to undo and the cleanup has not been requested yet."""
        is_requested = any(removal.kind is RemovalKind.HOST for removal in self.current.removals)
        return not is_requested and not self.current.has_same_content(
            Assignment(self.current.cluster, self.current.node)
        )

    @property
    def is_worker(self) -> bool:
        return self.claim.role is NodeRole.WORKER


@dataclass(frozen=True)
class ClusterDiff:
    """The differences between the current and desired state of all nodes in a cluster.

    `staying` lists control plane nodes first, and `leaving` lists workers first.
    """

    staying: tuple[NodeDiff, ...]
    leaving: tuple[NodeRemoval, ...]

    @property
    def has_replacements(self) -> bool:
        """Whether any node runs a component that is still to be replaced."""
        return any(node_diff.replacement_tasks for node_diff in self.staying)

    @cached_property
    def drain_requests(self) -> Mapping[str, list[tuple[NodeDiff, ObjectSpec]]]:
        """The desired drain requests by node name, each with the node whose agent applies it."""
        requests: dict[str, list[tuple[NodeDiff, ObjectSpec]]] = {}
        for node_diff in self.staying:
            for spec in node_diff.desired.objects:
                if isinstance(spec.target, NodeDrain):
                    requests.setdefault(spec.target.node, []).append((node_diff, spec))
        return requests


@cache_per_instance
def compute_cluster_diff(state: ClusterState) -> ClusterDiff:
    """Compare the current and desired assignments of all nodes in a cluster.

    The result is cached per state, and only changed nodes are recomputed.
    """
    nodes = state.fleet.nodes_by_id
    membership_plan = plan_membership(state)
    claims = membership_plan.claims
    desired_by_node = build_desired_assignments(state, membership_plan)
    existing = {claim.node_id: claim for claim in state.fleet.list_claims(state.cluster.name)}
    leaving = ((nodes[id], claim) for id, claim in existing.items() if id not in desired_by_node and id in nodes)
    staying = (
        (nodes[claim.node_id], claim, existing.get(claim.node_id), desired_by_node[claim.node_id]) for claim in claims
    )
    writers = ObjectWriters(
        compute_writer_stamp(state, claims),
        can_recreate_pruned_objects(state, desired_by_node),
        find_handover(state, desired_by_node),
        list_former_paths(state.cluster),
    )
    firewall_files = find_firewall_files(next(iter(desired_by_node.values()), _EMPTY_ASSIGNMENT))
    removals = _build_node_removals(state, leaving, firewall_files[1] if firewall_files else None)
    return ClusterDiff(_build_node_diffs(state, staying, writers), removals)


def _find_exclusive_input_paths(tasks: Iterable[TaskSpec], others: Iterable[TaskSpec]) -> set[str]:
    """Return the paths of the files that the containers in `tasks` read and those in `others` do not.

    Files that are reloaded on a signal are excluded, because they suit both the old and the new container.
    """
    shared = {task_input.path for task in others for task_input in task.inputs}
    paths = {
        task_input.path for task in tasks for task_input in task.inputs if task_input.on_change is not OnChange.SIGNAL
    }
    return paths - shared


def _merge_entries(
    current: tuple[Entry, ...], desired: tuple[Entry, ...], delayed: set[str], paths_in_use: set[str]
) -> tuple[Entry, ...]:
    """Merge a node's current and desired files or certificates into those that its agent is assigned next.

    Delayed entries keep their current version. Obsolete entries remain while an old task uses them.
    """
    current_by_path = {entry.path: entry for entry in current}
    desired_by_path = {entry.path: entry for entry in desired if entry.path not in delayed}
    retained = {
        path: entry
        for path, entry in current_by_path.items()
        if path in delayed or (path in paths_in_use and path not in desired_by_path)
    }
    return tuple({**desired_by_path, **retained}.values())


def sort_for_replacement(tasks: Iterable[TaskSpec]) -> tuple[TaskSpec, ...]:
    """Sort tasks in the order in which their components are replaced."""
    return tuple(sorted(tasks, key=lambda task: get_component_rank(catalog.REPLACEMENT_ORDER, task.component)))


def sort_for_removal(tasks: Iterable[TaskSpec]) -> tuple[TaskSpec, ...]:
    """Sort tasks in the order in which their components are removed."""
    return tuple(sorted(tasks, key=lambda task: get_component_rank(catalog.REMOVAL_ORDER, task.component)))


def get_component_rank(order: tuple[str, ...], component: str) -> int:
    """Return a component's position in a replacement or removal order.

    Components that only an older release had come last.
    """
    return order.index(component) if component in order else len(order)


def get_current_assignment(cluster: Cluster, node: Node, state: ClusterState) -> Assignment:
    """Return a node's latest assignment in this cluster. Of another cluster's assignment, only the revision is kept."""
    current = state.assignments.get(node.id, _EMPTY_ASSIGNMENT)
    return current if current.cluster == cluster.name else Assignment(cluster.name, node.name, current.revision)


def _build_node_diff(
    node: Node,
    claim: Claim,
    previous_claim: Claim | None,
    desired: Assignment,
    writers: ObjectWriters,
    current: Assignment,
    finished: frozenset[Removal],
) -> NodeDiff:
    return NodeDiff(
        node, claim, previous_claim, reissue_returning_objects(desired, current), writers, current, finished
    )


_NODE_DIFF_MEMO = ClusterMemo(_build_node_diff)
_NODE_REMOVAL_MEMO = ClusterMemo(NodeRemoval)
_NO_WRITER = ObjectWriters()
_EMPTY_ASSIGNMENT = Assignment()
_NO_REMOVALS: frozenset[Removal] = frozenset()


def _build_node_diffs(
    state: ClusterState, entries: Iterable[tuple[Node, Claim, Claim | None, Assignment]], writers: ObjectWriters
) -> tuple[NodeDiff, ...]:
    """Return the diff of each node that stays in the cluster, reusing those whose inputs are unchanged."""
    requests = (
        (
            node.id,
            (
                node,
                claim,
                previous_claim,
                desired,
                writers if desired.objects else _NO_WRITER,
                *_get_assignment_and_finished_removals(state, node),
            ),
        )
        for node, claim, previous_claim, desired in entries
    )
    return tuple(_NODE_DIFF_MEMO.get_many(state.cluster.name, requests, state.cluster.revision).values())


def _build_node_removals(
    state: ClusterState, entries: Iterable[tuple[Node, Claim]], firewall_addresses: FileSpec | None
) -> tuple[NodeRemoval, ...]:
    """Return the remaining removal work for each node that leaves the cluster, workers first."""
    requests = (
        (node.id, (node, claim, *_get_assignment_and_finished_removals(state, node), firewall_addresses))
        for node, claim in entries
    )
    removals = _NODE_REMOVAL_MEMO.get_many(state.cluster.name, requests).values()
    return tuple(sorted(removals, key=lambda removal: (not removal.is_worker, removal.node.name)))


def _get_assignment_and_finished_removals(state: ClusterState, node: Node) -> tuple[Assignment, frozenset[Removal]]:
    """Return a node's current assignment, and those of its removal requests that the agent has completed."""
    current = get_current_assignment(state.cluster, node, state)
    if not current.removals:
        return current, _NO_REMOVALS
    observed = state.get_observations(node.id)
    return current, frozenset(removal for removal in current.removals if is_removed(observed, removal))
