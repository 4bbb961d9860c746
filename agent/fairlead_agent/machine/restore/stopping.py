"""Stops the components that must not run, and prepares the view for their next start.

A stopped container gets the restart policy `no`, because Docker would start it after a reboot otherwise. Docker does
not list that policy, so the journal records a component as halted until the agent has restored the policy.

The assignment lists components to stop. The agent adds others when it has evidence that its assignment is obsolete: the
control plane on a former etcd member, and everything on a removed node. A controller or a witness clears it.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from fairlead_agent.machine.health import create_health
from fairlead_agent.machine.instructions import Instruction, StopComponent
from fairlead_agent.machine.registration import KUBELET
from fairlead_agent.machine.view import Moment, PersistentState, View, is_up
from fairlead_agent.runtime.port import Container, ContainerStatus
from fairlead_wire.protocol.assignment import RemovalKind
from fairlead_wire.protocol.conditions import ADMISSION
from fairlead_wire.protocol.etcd_members import decode_change
from fairlead_wire.protocol.object_targets import EtcdMembership
from fairlead_wire.protocol.pod_runtimes import POD_CONTAINER_LABELS, RUNTIME_COMPONENTS

ETCD, APISERVER = "etcd", "kube-apiserver"
_STOP_SECONDS = {
    # These have no state, and a graceful API server waits for its clients.
    APISERVER: 0,
    "kube-controller-manager": 0,
    "kube-scheduler": 0,
    # etcd commits its backend every 100 ms. A leader waits 7 s to transfer leadership if the other members stop too.
    ETCD: 2,
}
_DEFAULT_STOP_SECONDS = 5
MEMBER_CHANGE_SECONDS = 30.0
"""For this long after a new assignment, the controller may be adding or removing this node's etcd member."""


def plan_stops(view: View, now: Moment) -> Iterator[Instruction]:
    """Yield an instruction for each component that must not run and has a container that runs or could restart."""
    if not view.docker_up or not view.listed:
        return
    for component in view.persistent.stopped:
        containers = (item for item in _list_unstopped(view, component) if item.cluster == view.assignment.cluster)
        ids = tuple(container.id for container in containers)
        if ids and component not in view.uncertain and view.is_lane_free(f"task/{component}", now):
            seconds = _STOP_SECONDS.get(component, _DEFAULT_STOP_SECONDS)
            yield StopComponent(component, ids, seconds, _list_pod_labels(view, component))


def has_stopped(view: View, component: str) -> bool:
    """Return whether no container of the component runs, and neither the agent nor Docker will start one."""
    may_start = view.assignment.find_task(component) is not None and not view.is_stopped(component)
    is_changing = f"task/{component}" in view.in_flight or component in view.uncertain
    return view.listed and not may_start and not is_changing and not _list_unstopped(view, component)


def record_stop(view: View, instruction: StopComponent, value: object, now: Moment) -> View:
    """Record that a component's containers were stopped."""
    ids = frozenset(instruction.container_ids)
    containers = {
        name: replace(container, status=ContainerStatus.EXITED)
        if container.id in ids and is_up(container)
        else container
        for name, container in view.containers.items()
    }
    stopped_ids = view.stopped_ids | ids if view.is_stopped(instruction.component) else view.stopped_ids
    return replace(view, containers=containers, stopped_ids=stopped_ids)


def record_stopped_set(view: View, before: PersistentState, now: Moment) -> View:
    """Update the view after the components that must not run may have changed. `before` is the earlier state."""
    stopped = frozenset(view.persistent.stopped)
    if not stopped and not before.stopped and not before.halted:
        return view
    relevant = {*view.hashes, *(container.component for container in view.containers.values())}
    halted = stopped | ((before.halted | frozenset(before.stopped)) & relevant)
    view = replace(view, persistent=replace(view.persistent, halted=halted))
    for component in frozenset(before.stopped) - stopped:
        view = _lift_hold(view, component, now)
    return _forget_cluster_state(view) if APISERVER in stopped else view


def record_former_member(view: View, now: Moment, evidence: str, witnesses: tuple[str, ...] = ()) -> View:
    """Record the evidence that this node's etcd member has left the cluster.

    A connected controller knows better, unless `witnesses` prove it and the controller is not changing the node.
    """
    if view.online and (not witnesses or _is_membership_changing(view, now)):
        return view
    is_proven = bool(witnesses) or view.persistent.departure_proven
    state = replace(view.persistent, former_member=evidence, witnesses=witnesses, departure_proven=is_proven)
    return _store_evidence(view, state, now)


def record_membership(view: View, now: Moment) -> View:
    """Release a former etcd member that a witness lists again. On a removed node, only etcd runs again."""
    is_proven = view.persistent.departure_proven and bool(view.persistent.removed)
    state = replace(view.persistent, former_member="", witnesses=(), departure_proven=is_proven)
    return _store_evidence(view, state, now)


def record_removal(view: View, now: Moment, evidence: str) -> View:
    """Record the proof that this node has left its cluster without a cleanup."""
    is_overruled = view.online and not view.persistent.departure_proven
    if is_overruled or view.persistent.removed or not view.assignment.tasks:
        return view
    # Earlier stops are repeated, because they left the pods running.
    view = replace(view, stopped_ids=frozenset())
    return _store_evidence(view, replace(view.persistent, removed=evidence, departure_proven=True), now)


def clear_former_member(view: View, now: Moment, previous_generation: int) -> View:
    """Let the components of a former member or removed node run again if the controller confirms its assignment.

    An outdated controller on the returned server would confirm it too. Proof therefore yields only to an admin's
    confirmation. That follows a database restore, or a session that only observes the node and announces revision 0.
    """
    state = view.persistent
    if not view.online or not (state.former_member or state.removed):
        return view
    if not view.announced_revision or state.generation > previous_generation:
        state = replace(state, departure_proven=False)
    if view.assignment.revision >= view.announced_revision > 0 and not state.departure_proven:
        state = replace(state, former_member="", witnesses=(), removed="")
    return _store_evidence(view, state, now)


def _is_membership_changing(view: View, now: Moment) -> bool:
    """Return whether a restore, a requested removal or a recent assignment may explain a missing etcd member."""
    changes = (decode_change(spec) for spec in view.assignment.objects if isinstance(spec.target, EtcdMembership))
    is_recent = now.monotonic < view.assigned_at + MEMBER_CHANGE_SECONDS
    return is_recent or bool(view.assignment.stopped) or any(change.leave for change in changes)


def _store_evidence(view: View, state: PersistentState, now: Moment) -> View:
    """Adopt a persistent state with changed evidence, which stops or releases components."""
    return record_stopped_set(replace(view, persistent=state), view.persistent, now)


def _list_pod_labels(view: View, component: str) -> tuple[str, ...]:
    """Return the labels of the pod containers to stop with a component. Only a removed node stops its pods.

    The kubelet and the pod runtime stop concurrently. Each stops the pods, so that the later one misses none.
    """
    kubelet = view.assignment.find_task(KUBELET)
    if not view.persistent.removed or kubelet is None or component not in (KUBELET, *RUNTIME_COMPONENTS):
        return ()
    pod_labels = {label for labels in POD_CONTAINER_LABELS.values() for label in labels}
    return tuple(label for label in kubelet.footprint.container_labels if label in pod_labels)


def _list_unstopped(view: View, component: str) -> list[Container]:
    """Return the containers of a component that run, or that may still have the restart policy `always`."""
    return [
        container
        for container in view.containers.values()
        if container.component == component
        and container.status is not ContainerStatus.DEAD
        and (is_up(container) or container.id not in view.stopped_ids)
    ]


def _lift_hold(view: View, component: str, now: Moment) -> View:
    """Give a component that may run again a new start timeout, and forget its earlier health and failures."""
    ids = {container.id for container in view.containers.values() if container.component == component}
    return replace(
        view,
        stopped_ids=view.stopped_ids - ids,
        health={**view.health, **{container_id: create_health(now) for container_id in ids}},
        exit_reasons={key: reason for key, reason in view.exit_reasons.items() if key not in ids},
        backoffs={key: backoff for key, backoff in view.backoffs.items() if key != f"start/{component}"},
    )


def _forget_cluster_state(view: View) -> View:
    """Forget everything that was read from or written to the cluster, whose data may be about to be replaced."""
    removals = {key: state for key, state in view.removals.items() if state.removal.kind is not RemovalKind.OBJECT}
    conditions = {name: "" if name == ADMISSION else message for name, message in view.conditions.items()}
    return replace(view, objects={}, removals=removals, node=None, check_statuses={}, conditions=conditions)
