"""Invariants of the agent's view and of the instructions that it issues. No I/O.

Every test that runs the state machine checks them after each event, including the simulation.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from fairlead_agent.machine.instructions import (
    AbortReplacement,
    DiscardContainer,
    Instruction,
    LaunchContainer,
    ReadLogs,
    RemoveObject,
    RemoveTask,
    RestartContainer,
    RestoreContainer,
    ResumeContainer,
    RetireContainer,
    RunProbe,
    SignalContainer,
    StartContainer,
    TaskInstruction,
    UndoHost,
    WriteFile,
)
from fairlead_agent.machine.view import PREVIOUS_SUFFIX, View
from fairlead_agent.runtime.port import Container, ContainerStatus
from fairlead_wire.protocol.actions import LOOPBACK_FLAG
from fairlead_wire.protocol.assignment import FileSpec
from fairlead_wire.protocol.task import ProbeKind, TaskKind


def validate_view(view: View) -> None:
    """Raise AssertionError listing the invariants that the view violates."""
    violations = [
        *_find_index_violations(view),
        *(line for name in view.hashes for line in _find_component_violations(view, name)),
    ]
    assert not violations, "; ".join(violations)


def validate_instructions(view: View, instructions: tuple[Instruction, ...]) -> None:
    """Raise AssertionError if the instructions must not be issued for this view."""
    lanes = Counter(instruction.lane for instruction in instructions)
    assert all(count == 1 for count in lanes.values()), f"two instructions for one lane: {lanes}"
    assert not set(lanes) & set(view.in_flight), "an instruction for a lane that is taken"
    for instruction in instructions:
        if isinstance(instruction, TaskInstruction):
            assert view.docker_up, f"{type(instruction).__name__} while Docker is away"
        if isinstance(instruction, LaunchContainer | StartContainer | RestoreContainer):
            assert not view.is_stopped(instruction.component), f"{instruction.component} starts although it is stopped"
        violation = (
            _INSTRUCTION_CHECKS[type(instruction)](view, instruction)
            if type(instruction) in _INSTRUCTION_CHECKS
            else ""
        )
        assert not violation, f"{type(instruction).__name__} of {instruction.lane}: {violation}"


def _find_index_violations(view: View) -> Iterator[str]:
    """Yield a message for each entry of the view that is duplicated, under the wrong key or not assigned."""
    ids = Counter(container.id for container in view.containers.values())
    if any(count > 1 for count in ids.values()):
        yield f"a container is listed under two names: {ids}"
    if any(name != item.name for name, item in view.containers.items()):
        yield "a container is filed under another name"
    if any(lane != item.lane for lane, item in view.in_flight.items()):
        yield "an instruction runs in another's lane"
    if any(attempt.failures <= 0 for attempt in view.backoffs.values()):
        yield "a back-off without a failure"
    if not set(ids) <= set(view.health):
        yield f"nothing is known of the health of {set(ids) - set(view.health)}"
    assignment = view.assignment
    for label, tracked, assigned in (
        ("hashes", view.hashes, {task.component for task in assignment.tasks}),
        (
            "files",
            view.files,
            {file.path for file in assignment.files} | {file.path for file in _iter_fallback_files(view)},
        ),
        ("certificates", view.certificates, {spec.path for spec in assignment.certificates}),
        ("objects", view.objects, {spec.name for spec in assignment.objects}),
        ("removals", view.removals, {removal.key for removal in assignment.removals}),
        ("answers", view.check_statuses, {question.name for question in assignment.questions}),
        ("failures", view.persistent.failed, set(view.hashes)),
        ("ends of jobs", view.persistent.finished, set(view.hashes)),
        ("ways back", view.persistent.fallbacks, set(view.hashes)),
    ):
        if unassigned := set(tracked) - assigned:
            yield f"{label} are kept that the assignment does not name: {sorted(unassigned)}"


def _find_component_violations(view: View, component: str) -> Iterator[str]:
    """Yield a message for each inconsistency between a component's containers, failure and fallback."""
    memory = view.persistent
    if component in memory.failed and not memory.failed[component].message:
        yield f"{component} failed without a reason"
    if component in memory.fallbacks and memory.fallbacks[component].hash == view.hashes[component]:
        yield f"{component} would fall back to itself"
    for container in filter(None, (view.get_current_container(component), view.get_previous_container(component))):
        if container.component != component:
            yield f"{container.name} is a container of {container.component}"


def _check_launch(view: View, item: LaunchContainer) -> str:
    if view.get_current_container(item.component) is not None:
        return "its name is taken"
    if item.task != view.assignment.find_task(item.component):
        return "not the task that is held"
    return "" if item.task.image in view.images else "its image is not here"


def _check_start(view: View, item: StartContainer) -> str:
    current = view.get_current_container(item.component)
    if current is None or current.id != item.container_id:
        return "not the component's container"
    return "" if current.cluster == view.assignment.cluster else "it is another cluster's"


def _check_retire(view: View, item: RetireContainer) -> str:
    """Check that a replacement starts only while the controller is connected and the new image is present."""
    if not view.online:
        return "a change begins with the controller away"
    if view.get_previous_container(item.component) is not None or not item.name.endswith(PREVIOUS_SUFFIX):
        return "its place beside the successor is taken"
    return "" if item.image in view.images else "the successor's image is not here"


def _check_restore(view: View, item: RestoreContainer) -> str:
    current = view.get_current_container(item.component)
    return "" if current is None or current.id == item.container_id else "its name is taken"


def _check_discard(view: View, item: DiscardContainer) -> str:
    """Check that a component keeps its last container, and keeps the old one until the new one is healthy."""
    current, previous = view.get_current_container(item.component), view.get_previous_container(item.component)
    discarded = _find_container(view, item.container_id)
    if discarded is None or discarded.cluster != view.assignment.cluster:
        return "it is not one of ours"
    if discarded == previous:
        if current is not None and "etcd:3.6." in previous.image and "etcd:3.7." in current.image:
            return ""  # the old version must not start on data that the new one may have migrated
        if is_unsafe_apiserver(view, previous):
            return ""
        return "" if current is not None and _was_healthy(view, current) else "its successor was not seen to be well"
    task = view.assignment.find_task(item.component)
    if discarded.status is ContainerStatus.EXITED and view.count_failures(item.lane) > 1:
        return "" if task is not None and task.image in view.images else "the image to recreate it is missing"
    replaceable = discarded.status is ContainerStatus.DEAD or (task is not None and task.kind is TaskKind.JOB)
    return "" if previous is not None or replaceable else "nothing would be left of it"


def is_unsafe_apiserver(view: View, old: Container) -> bool:
    """Return whether a replacement involves the private API server of a restore, or data of a newer version."""
    task, fallback = view.assignment.find_task(old.component), view.persistent.fallbacks.get(old.component)
    if task is None or old.component != "kube-apiserver":
        return False
    is_newer = ":v1.36." in old.image and ":v1.37." in task.image and "--emulated-version=1.36" not in task.args
    return is_newer or LOOPBACK_FLAG in (*task.args, *(fallback.task.args if fallback else ()))


def _was_healthy(view: View, container: Container) -> bool:
    health, task = view.health[container.id], view.assignment.find_task(container.component)
    return health.healthy or health.confirmed or task is None or task.probe.kind is ProbeKind.UNSPECIFIED


def _check_give_up(view: View, item: AbortReplacement) -> str:
    return "" if view.get_previous_container(item.component) is not None else "there is no way back"


def _check_remove(view: View, item: RemoveTask | RemoveObject | UndoHost) -> str:
    if not view.online:
        return "something is removed with the controller away"
    if item.removal not in view.assignment.removals:
        return "nobody asked for it"
    return "the host still holds tasks" if isinstance(item, UndoHost) and view.assignment.tasks else ""


def _check_container_exists(view: View, item: SignalContainer | RunProbe | ReadLogs) -> str:
    return "" if _find_container(view, item.container_id) is not None else "its container is gone"


def _check_write(view: View, item: WriteFile) -> str:
    if item.file not in (*view.assignment.files, *_iter_fallback_files(view)):
        return "nobody asked for it"
    return "the node's policy forbids it" if item.file.key in view.refusals else ""


def _iter_fallback_files(view: View) -> Iterator[FileSpec]:
    """Yield the files that the containers kept for rollback read."""
    return (file for fallback in view.persistent.fallbacks.values() for file in fallback.files)


def _find_container(view: View, container_id: str) -> Container | None:
    return next((item for item in view.containers.values() if item.id == container_id), None)


_INSTRUCTION_CHECKS: Mapping[type[Instruction], Callable[[View, Any], str]] = {
    LaunchContainer: _check_launch,
    StartContainer: _check_start,
    RestartContainer: _check_start,
    ResumeContainer: _check_start,
    RetireContainer: _check_retire,
    RestoreContainer: _check_restore,
    DiscardContainer: _check_discard,
    AbortReplacement: _check_give_up,
    RemoveTask: _check_remove,
    RemoveObject: _check_remove,
    UndoHost: _check_remove,
    SignalContainer: _check_container_exists,
    RunProbe: _check_container_exists,
    ReadLogs: _check_container_exists,
    WriteFile: _check_write,
}
"""The check for each instruction type. A check returns the violation, or "" if there is none."""
