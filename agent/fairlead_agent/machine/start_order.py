"""Orders the first start of components, so that none starts by failing and the critical ones get the CPU first.

The order is only an optimization, because every component can wait for the others on its own. But a kubelet that finds
no API server retries after 0.1 s, 0.2 s, 0.4 s and up to 7 s. A kubelet that does not find its Node takes up to 20 s to
become Ready. A dependency is therefore awaited only while it is making progress and only for a limited time. An
unhealthy component never keeps another one down.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping

from fairlead_agent.machine.view import ContainerHealth, Moment, View
from fairlead_agent.runtime.port import Container
from fairlead_wire.protocol.pod_runtimes import RUNTIME_COMPONENTS
from fairlead_wire.protocol.task import TaskSpec

# How long a running dependency may take to reach the awaited condition.
GRACE_SECONDS = 30.0
# On a slow server, components that start too early take the CPU from the API server until it misses its start timeout.
APISERVER_GRACE_SECONDS = 120.0
# How long after a new assignment dependencies are awaited. Pulling images takes minutes.
MAX_WAIT_SECONDS = 300.0

Condition = Callable[[ContainerHealth], bool]


def _has_started(health: ContainerHealth) -> bool:
    """Return True, as the start condition for a dependency that only needs a container, healthy or not."""
    return True


def _has_responded(health: ContainerHealth) -> bool:
    """Return whether a container that another component waits for has responded to a probe, even if unhealthy.

    The API server responds seconds before it is ready, while it creates its default roles. A kubelet needs none of
    them.
    """
    return health.responded or health.confirmed


def _has_been_healthy(health: ContainerHealth) -> bool:
    """Return whether a container that another component waits for has been healthy at least once."""
    return health.confirmed


_KUBELET_NEEDS: Mapping[str, Condition] = {
    "kube-apiserver": _has_responded,
    **dict.fromkeys(RUNTIME_COMPONENTS, _has_been_healthy),
    "api-proxy": _has_been_healthy,
    "network-policies": _has_responded,  # its rules exist by then, so no pod starts before its NetworkPolicies
}
_CONTROLLERS_NEED: Mapping[str, Condition] = {"kube-apiserver": _has_been_healthy, "kubelet": _has_responded}
# A kubelet responds once its Node is Ready, and is healthy once the Node has its pod CIDR. The RBAC roles of these
# components are applied with the CIDR. A component that is denied for lack of a role waits seconds before it retries.
_NETWORKING_NEEDS: Mapping[str, Condition] = {"kube-apiserver": _has_been_healthy, "kubelet": _has_been_healthy}
_CONTROL_PLANE_STARTED: Mapping[str, Condition] = {"etcd": _has_started, "kube-apiserver": _has_started}
_APISERVER_NEEDS: Mapping[str, Condition] = {"etcd": _has_started, "api-proxy": _has_started}
_DEPENDENCIES: Mapping[str, Mapping[str, Condition]] = {
    "kube-apiserver": _APISERVER_NEEDS,
    "api-proxy": {"etcd": _has_started},
    **dict.fromkeys(RUNTIME_COMPONENTS, _CONTROL_PLANE_STARTED),
    "network-policies": _CONTROL_PLANE_STARTED,
    "kubelet": _KUBELET_NEEDS,
    "kube-controller-manager": _CONTROLLERS_NEED,
    "kube-scheduler": _CONTROLLERS_NEED,
    "kube-proxy": _NETWORKING_NEEDS,
    "flannel": _NETWORKING_NEEDS,
    "coredns": _NETWORKING_NEEDS,
}


def describe_start_blocker(view: View, task: TaskSpec, now: Moment) -> str:
    """Return which component the task must wait for, or "" if it may start now."""
    if now.monotonic >= view.compute_deadline(view.assigned_at, MAX_WAIT_SECONDS):
        return ""
    for component, condition in _DEPENDENCIES.get(task.component, {}).items():
        dependency = view.assignment.find_task(component)
        if dependency is not None and _should_wait_for(view, dependency, condition, now):
            return f"waiting for {component} to start"
    return ""


def list_grace_deadlines(view: View) -> Iterator[float]:
    """Yield, for each container that has not been healthy yet, when dependent components stop waiting for it."""
    for container in view.containers.values():
        health = view.health.get(container.id)
        if health is not None and not health.confirmed:
            yield view.compute_deadline(health.first_seen, _get_grace_seconds(container))


def _should_wait_for(view: View, task: TaskSpec, condition: Condition, now: Moment) -> bool:
    """Return whether to delay a component's start because this dependency should reach `condition` soon."""
    container = view.get_current_container(task.component)
    if container is None:
        return _is_starting_soon(view, task)
    if view.is_halted(task.component):
        return not view.count_failures(f"task/{task.component}") and f"task/{task.component}" not in view.refusals
    health = view.health.get(container.id)
    if health is None or condition(health):
        return False
    return now.monotonic < view.compute_deadline(health.first_seen, _get_grace_seconds(container))


def _get_grace_seconds(container: Container) -> float:
    """Return how long a dependency is awaited. An API server that has crashed is not merely slow."""
    is_starting_apiserver = container.component == "kube-apiserver" and not container.restarts
    return APISERVER_GRACE_SECONDS if is_starting_apiserver else GRACE_SECONDS


def _is_starting_soon(view: View, task: TaskSpec) -> bool:
    """Return whether a component without a container is expected to start soon, since nothing has blocked it."""
    lane = f"task/{task.component}"
    failures = view.count_failures(f"image/{task.image}") + view.count_failures(lane)
    return lane not in view.refusals and not failures and (view.online or task.image in view.images)
