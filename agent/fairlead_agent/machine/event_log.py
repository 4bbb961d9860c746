"""Derives entries for the event log from the difference between two views."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_agent.machine.inputs import get_desired_files
from fairlead_agent.machine.view import View
from fairlead_agent.runtime.port import Container, ContainerStatus

# Kind, message, component.
LogEntry = tuple[str, str, str]


def detect_events(before: View, after: View, from_listing: bool) -> Iterator[LogEntry]:
    """Yield an event for each notable change, such as a rollback, between two snapshots of the node's state.

    `from_listing` means that `after` results from listing containers, not from an action of the agent. A missing
    container was then removed by someone else.
    """
    yield from _detect_docker_changes(before, after)
    yield from _detect_rollbacks(before, after)
    yield from _detect_hangs(before, after)
    yield from _detect_file_drift(before, after)
    yield from _detect_node_deletion(before, after)
    yield from _detect_former_membership(before, after)
    if from_listing and before.listed:
        yield from _detect_lost_containers(before, after)
        yield from _detect_orphans(before, after)


def _detect_docker_changes(before: View, after: View) -> Iterator[LogEntry]:
    """Yield an event if Docker became unreachable or reachable again."""
    if before.docker_up and not after.docker_up:
        yield "docker-away", "Docker is not responding. The agent cannot manage containers until Docker recovers.", ""
    if after.docker_up and not before.docker_up and before.listed:
        yield "docker-back", "Docker is responding again.", ""


def _detect_node_deletion(before: View, after: View) -> Iterator[LogEntry]:
    """Yield an event if this node's Kubernetes Node object was deleted or recreated."""
    if before.node is not None and after.node is not None and before.node.uid not in ("", after.node.uid):
        message = (
            f"Node object {after.assignment.node} was deleted from Kubernetes. The agent is restarting the kubelet "
            "and flannel to register the node again. Any labels, taints or cordon on the old object are lost."
        )
        yield "node-object-deleted", message, ""


def _detect_former_membership(before: View, after: View) -> Iterator[LogEntry]:
    """Yield an event if the agent has just found that this node or its etcd member has left the cluster."""
    if after.persistent.former_member and not before.persistent.former_member:
        message = (
            f"{after.persistent.former_member} To prevent a second cluster (split brain), the agent keeps the "
            "control plane components stopped until the controller releases them."
        )
        yield "former-etcd-member", message, "etcd"
    if after.persistent.removed and not before.persistent.removed:
        message = (
            f"{after.persistent.removed} The agent keeps its components and pods stopped, and deletes no data. "
            "Reinstall the server, or enroll it again with a token from `fairlead node token create`."
        )
        yield "removed-node-stopped", message, ""


def _detect_rollbacks(before: View, after: View) -> Iterator[LogEntry]:
    """Yield an event for each container replacement that has just failed."""
    for component, failure in after.persistent.failed.items():
        if before.persistent.failed.get(component) != failure:
            text = (
                f"The new {component} container failed, so the agent is rolling back to the previous one: "
                f"{failure.message}"
            )
            yield "replacement-undone", text, component


def _detect_hangs(before: View, after: View) -> Iterator[LogEntry]:
    """Yield an event for each container that the agent has just decided to restart because it hangs."""
    if before.liveness_restarts is after.liveness_restarts:
        return
    for container in after.containers.values():
        restarts = after.liveness_restarts.get(container.id)
        if restarts is not None and restarts != before.liveness_restarts.get(container.id):
            text = f"Container {container.name} keeps failing its liveness probe: {restarts.message}. Restarting it."
            yield "container-hung", text, container.component


def _detect_file_drift(before: View, after: View) -> Iterator[LogEntry]:
    """Yield an event for each managed file that someone else has edited or deleted."""
    if before.files is after.files:
        return
    for path, file in get_desired_files(after).items():
        old = before.files.get(path)
        new = after.files.get(path)
        if old is None or new is None or old.digest != file.digest or new.digest == file.digest:
            continue
        change = "modified" if new.digest else "deleted"
        yield "file-restored", f"{path} was {change} outside Fairlead. Restoring the file.", ""


def _detect_lost_containers(before: View, after: View) -> Iterator[LogEntry]:
    """Yield an event for each container that has exited or that someone else has removed."""
    for task in after.assignment.tasks:
        old = before.get_current_container(task.component)
        new = after.get_current_container(task.component)
        if old is None or old.status is ContainerStatus.DEAD or before.is_halted(task.component):
            continue
        if _was_removed(old, new) and task.component in before.hashes:
            yield (
                "container-missing",
                f"Container {old.name} was removed outside Fairlead. Recreating it.",
                task.component,
            )
        elif new is not None and new.id == old.id and _has_died(old, new):
            times = "once" if new.restarts == 1 else f"{new.restarts} times"
            restart_note = f" (restarted {times} so far)" if new.restarts else ""
            yield (
                "container-died",
                f"Container {new.name} exited with code {new.exit_code}{restart_note}.",
                task.component,
            )


def _was_removed(old: Container, new: Container | None) -> bool:
    """Return whether the container is gone or its removal is in progress.

    The agent completes a removal in progress, after which it would look like the agent's own action.
    """
    return new is None or (new.id == old.id and new.status is ContainerStatus.DEAD)


def _has_died(old: Container, new: Container) -> bool:
    """Return whether a running container has exited or restarted since the previous listing."""
    has_exited = new.restarts > old.restarts or new.status not in (ContainerStatus.RUNNING, ContainerStatus.PAUSED)
    return old.status is ContainerStatus.RUNNING and has_exited


def _detect_orphans(before: View, after: View) -> Iterator[LogEntry]:
    """Yield an event for each new container that has Fairlead's labels but is not in the assignment."""
    assigned_names = {task.component for task in after.assignment.tasks} | {
        item.name for item in after.assignment.removals
    }
    for name, container in after.containers.items():
        if name not in before.containers and container.component not in assigned_names:
            yield (
                "orphan-found",
                f"Container {name} has Fairlead labels but is not a component that this node should run. The agent "
                "does not stop or remove it.",
                "",
            )
