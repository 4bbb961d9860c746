"""Lets other parts of the agent restart a component without racing the state machine's own changes to it."""

from __future__ import annotations

from dataclasses import dataclass, replace

from fairlead_agent.machine.view import Moment, View
from fairlead_agent.runtime.port import Container, ContainerStatus


@dataclass(frozen=True)
class Process:
    """One run of a container. `since` is the monotonic time of its start, as in `ContainerHealth`."""

    container_id: str
    since: float

    def is_running(self, view: View) -> bool:
        """Return whether the container has been neither restarted nor removed."""
        health = view.health.get(self.container_id)
        return health is not None and health.since == self.since


def find_settled_process(view: View, component: str) -> Process | None:
    """Return the process of an assigned component if it is healthy, and the agent is not changing the component."""
    container = view.get_current_container(component)
    if container is None or container.status is not ContainerStatus.RUNNING or not view.assignment.find_task(component):
        return None
    is_changing = f"task/{component}" in view.in_flight or view.get_previous_container(component) is not None
    health = view.health.get(container.id)
    if is_changing or view.is_halted(component) or health is None or not health.healthy:
        return None
    return Process(container.id, health.since)


def record_restart_request(view: View, now: Moment, process: Process) -> View:
    """Mark a process for a restart. A request for a process that has ended has no effect."""
    if not process.is_running(view):
        return view
    marked = replace(view.health[process.container_id], needs_restart=True)
    return replace(view, health={**view.health, process.container_id: marked})


def is_restart_requested(view: View, container: Container) -> bool:
    """Return whether the container's running process is marked for a restart."""
    health = view.health.get(container.id)
    return container.status is ContainerStatus.RUNNING and health is not None and health.needs_restart
