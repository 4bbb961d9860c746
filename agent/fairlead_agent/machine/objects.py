"""Decides which Kubernetes objects to apply or delete next.

A new or changed object is applied for the first time in one of three stages:

1. Namespaces and CustomResourceDefinitions (CRDs) from the spec. The objects that every cluster has do not wait either.
2. The spec's other objects, which may need a Namespace or a CRD.
3. Helm releases, which may need any other object.

A stage starts when each object of the earlier stages has a result, even a failure. First attempts precede retries and
periodic applies, which run in the order in which they became due. A disconnected agent applies no object of an add-on,
tenant or manifest, because an outdated object could restore a revoked permission.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from itertools import chain
from math import inf

from fairlead_agent.machine.health import is_component_healthy
from fairlead_agent.machine.instructions import Instruction, RemoveObject
from fairlead_agent.machine.object_queues import Waiting, admit
from fairlead_agent.machine.removals import APISERVER, list_ready_removals
from fairlead_agent.machine.restore.stopping import ETCD
from fairlead_agent.machine.view import Moment, View
from fairlead_wire.kubernetes.annotations import get_object_policy
from fairlead_wire.protocol.assignment import ObjectSpec, RemovalKind
from fairlead_wire.protocol.object_targets import EtcdMembership, HelmTarget, NodeDrain

_PREREQUISITE_PREFIXES = (
    "namespace/",
    "customresourcedefinition/",
    # The tenants' role can write NetworkPolicies, which is safe only with this policy.
    "validatingadmissionpolicy/fairlead-tenant-network-policies",
    "validatingadmissionpolicybinding/fairlead-tenant-network-policies",
)
_FIRST_ATTEMPT = -inf


def plan_objects(view: View, now: Moment) -> Iterator[Instruction]:
    """Yield the deletions and applies of Kubernetes objects that can start now."""
    return admit(view, chain(_list_due_removals(view, now), _list_due_applies(view, now)), now)


def forget_outdated_object(view: View, spec: ObjectSpec) -> View:
    """Forget the last apply result of a Kubernetes object when a different version is about to be applied.

    The previous version may be assigned again before the apply completes, and must not count as applied then.
    """
    previous = view.objects.get(spec.name)
    if previous is None or previous.digest == spec.digest:
        return view
    return replace(view, objects={name: state for name, state in view.objects.items() if name != spec.name})


def has_unsettled_helm_release(view: View) -> bool:
    """Return whether a Helm release is still to be applied. A failed release blocks the later ones indefinitely."""
    states = [view.get_object_state(spec) for spec in view.assignment.objects if isinstance(spec.target, HelmTarget)]
    if any(state is not None and state.has_failed for state in states):
        return False
    return any(state is None or not state.applied for state in states)


def _list_due_removals(view: View, now: Moment) -> Iterator[Waiting]:
    for removal in list_ready_removals(view, now):
        if removal.kind is RemovalKind.OBJECT and view.is_lane_free(removal.key, now):
            backoff = view.backoffs.get(removal.key)
            yield backoff.not_before if backoff else _FIRST_ATTEMPT, removal


def _list_due_applies(view: View, now: Moment) -> Iterator[Waiting]:
    """Yield every object that is new or due and can be applied now.

    An object that is assigned again during its removal waits, because the removal could otherwise take effect last.
    """
    if not _can_apply_objects(view, now):
        return
    paths_being_removed = {item.removal.path for item in view.in_flight.values() if isinstance(item, RemoveObject)}
    for due, spec in _list_due_objects(view, now):
        if not view.online and _needs_controller(spec):
            continue
        if spec.path not in paths_being_removed and view.is_lane_free(spec.key, now):
            yield due, spec


def _list_due_objects(view: View, now: Moment) -> Iterator[tuple[float, ObjectSpec]]:
    """Yield the objects whose next attempt is due, and the new objects whose stage has started."""
    new: list[ObjectSpec] = []
    for spec in view.assignment.objects:
        state = view.get_object_state(spec)
        if state is None:
            new.append(spec)
        elif state.due <= now.monotonic:
            yield state.due, spec
    yield from ((_FIRST_ATTEMPT, spec) for spec in _select_current_stage(new))


def _select_current_stage(new: list[ObjectSpec]) -> list[ObjectSpec]:
    """Return those of the objects without a result that need not wait for another one."""
    others = [spec for spec in new if not isinstance(spec.target, HelmTarget)]
    if not others:
        return new
    if not any(spec.name.startswith(_PREREQUISITE_PREFIXES) for spec in others):
        return others
    return [
        spec for spec in others if spec.name.startswith(_PREREQUISITE_PREFIXES) or not get_object_policy(spec).owner
    ]


def _can_apply_objects(view: View, now: Moment) -> bool:
    """Return whether this node's API server is healthy, and its assignment is recent enough to be applied."""
    if view.is_leaving or not is_component_healthy(view, APISERVER, now):
        return False
    if view.assignment.revision < view.announced_revision or now.monotonic < view.hold_until:
        return False  # other control plane nodes may have written newer versions
    if not view.online and view.assignment.find_task(ETCD) and not is_component_healthy(view, ETCD, now):
        return False  # the node may have been replaced, and its API server still reaches the other etcd members
    return not view.is_restoring  # a Job would be created before the restore has suspended it


def _needs_controller(spec: ObjectSpec) -> bool:
    """Return whether an object is not applied by a disconnected agent, which may have missed a newer change."""
    return isinstance(spec.target, (EtcdMembership, NodeDrain, HelmTarget)) or bool(get_object_policy(spec).owner)
