"""Updates the view for external events: a new assignment, the start and end of a session, and Docker events."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace

from fairlead_agent.machine.connectivity import keep_assigned_statuses
from fairlead_agent.machine.restore.actions import drop_unassigned_results
from fairlead_agent.machine.restore.stopping import record_stopped_set
from fairlead_agent.machine.view import Fallback, Moment, ObjectState, PersistentState, View
from fairlead_wire.kubernetes.annotations import get_object_policy
from fairlead_wire.protocol.assignment import Assignment, FileSpec
from fairlead_wire.protocol.task import OnChange, TaskSpec

_COALESCE_SECONDS = 0.05
# Each overload lasts at least 30 seconds, so this many cover the longest extension of a timeout.
_MAX_OVERLOADS = 120
# Backoffs with these key prefixes are reset by a new assignment.
_RESET_BACKOFF_PREFIXES = ("task/", "image/", "file/", "certificates/", "again/", "actions")

STARTUP_HOLD_SECONDS = 15.0
"""How long the agent waits after its start for the controller to report that the journal is outdated."""


def build_initial_view(persistent: PersistentState, refusals: Mapping[str, str]) -> View:
    """Build the agent's first view of its node from the state that it saved before its restart."""
    hashes = {task.component: task.hash for task in persistent.assignment.tasks}
    return View(persistent=persistent, hashes=hashes, refusals=refusals)


def record_assignment(view: View, assignment: Assignment, refusals: Mapping[str, str], now: Moment) -> View:
    """Adopt a new assignment (the desired state from the controller) in the agent's view of its node.

    The tasks of the old assignment are kept as fallbacks until their replacements are confirmed. State of anything that
    is no longer assigned is dropped. If it is assigned again, the work must be repeated, perhaps for another cluster.
    """
    hashes = {task.component: task.hash for task in assignment.tasks}
    components = set(hashes)
    persistent = replace(
        view.persistent,
        assignment=assignment,
        fallbacks=_collect_fallbacks(view, assignment, hashes),
        failed={},
        former_member="",
        witnesses=(),
        removed="",
        departure_proven=False,
        finished={name: hash_ for name, hash_ in view.persistent.finished.items() if name in components},
    )
    backoffs = {key: item for key, item in view.backoffs.items() if not key.startswith(_RESET_BACKOFF_PREFIXES)}
    objects = dict(_carry_over_objects(view, assignment, now))
    removals = {item.key: view.removals[item.key] for item in assignment.removals if item.key in view.removals}
    if assignment.cluster != view.assignment.cluster or not assignment.tasks:
        view = replace(view, node=None, conditions={})
    updated = replace(
        _drop_unassigned_files(view, assignment),
        persistent=persistent,
        assigned_at=now.monotonic,
        hashes=hashes,
        refusals=refusals,
        backoffs=backoffs,
        objects=objects,
        removals=removals,
        check_statuses=keep_assigned_statuses(view.check_statuses, assignment.questions),
        checks_due=now.monotonic if assignment.questions != view.assignment.questions else view.checks_due,
    )
    return record_stopped_set(drop_unassigned_results(updated), view.persistent, now)


def _carry_over_objects(view: View, assignment: Assignment, now: Moment) -> Iterator[tuple[str, ObjectState]]:
    """Yield the last apply results of those Kubernetes objects that remain valid under the node's new assignment.

    Failed objects are dropped, so that they are retried. Objects from the cluster spec are due at once: during a
    rollout, a control plane node that is one revision behind may have overwritten them with an older version.
    """
    for spec in assignment.objects:
        state = view.objects.get(spec.name)
        if state is not None and not state.has_failed:
            due = min(state.due, now.monotonic)  # an object that is already waiting keeps its place in the queue
            yield spec.name, replace(state, due=due) if get_object_policy(spec).owner else state


def _drop_unassigned_files(view: View, assignment: Assignment) -> View:
    """Make the agent's view of its node forget the files and certificates that are no longer assigned."""
    files, certificates = ({item.path for item in specs} for specs in (assignment.files, assignment.certificates))
    return replace(
        view,
        files={path: state for path, state in view.files.items() if path in files},
        certificates={path: state for path, state in view.certificates.items() if path in certificates},
    )


def record_agent_start(view: View, monotonic: float) -> View:
    """Delay applying Kubernetes objects after the agent starts, since it may have missed assignments while down."""
    return replace(view, hold_until=monotonic + STARTUP_HOLD_SECONDS)


def record_session_start(view: View, generation: int, is_trusted: bool, revision: int) -> View:
    """Record that a session with the controller has opened, which ends the startup delay for applying objects.

    `is_trusted` is whether this controller's assignments are accepted. `revision` is its latest revision.
    """
    persistent = view.persistent
    if generation > persistent.generation:
        persistent = replace(persistent, generation=generation)
    backoffs = {key: item for key, item in view.backoffs.items() if not key.startswith("certificates/")}
    announced = revision if is_trusted else 0
    return replace(
        view, persistent=persistent, online=is_trusted, backoffs=backoffs, announced_revision=announced, hold_until=0.0
    )


def record_session_end(view: View) -> View:
    """Mark the agent as disconnected from the controller in its view of the node."""
    return replace(view, online=False)


def record_condition(view: View, now: Moment, name: str, message: str) -> View:
    """Store a node condition's message in the agent's view of its node. A node without tasks records no conditions."""
    return replace(view, conditions={**view.conditions, name: message}) if view.assignment.tasks else view


def record_overload(view: View, now: Moment, until: float) -> View:
    """Start a period of overload, or extend the current one."""
    if view.is_overloaded(now):
        return replace(view, overloads=(*view.overloads[:-1], (view.overloads[-1][0], until)))
    return replace(view, overloads=(*view.overloads, (now.monotonic, until))[-_MAX_OVERLOADS:])


def record_docker_event(view: View, now: Moment, component: str = "") -> View:
    """Schedule a container listing after a Docker event. Events in quick succession share one listing.

    Events are ignored while the agent itself changes the component. A listing would not be trusted then, and one
    follows the change anyway.
    """
    if f"task/{component}" in view.in_flight:
        return view
    return replace(view, listing_due=min(view.listing_due, now.monotonic + _COALESCE_SECONDS))


def record_file_event(view: View, now: Moment) -> View:
    """Schedule an inspection of all managed files after one of them has changed."""
    return replace(view, inspection_due=min(view.inspection_due, now.monotonic + _COALESCE_SECONDS))


def _collect_fallbacks(view: View, new: Assignment, hashes: Mapping[str, str]) -> Mapping[str, Fallback]:
    """Return the task and files to roll back to for each component whose task changes, if they are known."""
    fallbacks: dict[str, Fallback] = {}
    for task in new.tasks:
        old_task = view.assignment.find_task(task.component)
        old_fallback = view.persistent.fallbacks.get(task.component)
        rollback_hash = (
            _get_rollback_hash(view, task.component)
            or (old_fallback.hash if old_fallback else "")
            or view.hashes.get(task.component, "")
        )
        if rollback_hash == hashes[task.component]:
            continue
        if old_task is not None and view.get_task_hash(old_task) == rollback_hash:
            fallbacks[task.component] = Fallback(
                old_task, rollback_hash, _list_exclusive_files(view.assignment, old_task)
            )
        elif old_fallback is not None and old_fallback.hash == rollback_hash:
            fallbacks[task.component] = old_fallback
    return fallbacks


def _get_rollback_hash(view: View, component: str) -> str:
    """Return the hash of the container that a rollback would restore, or "" if no such container is known."""
    container = view.get_previous_container(component) or view.get_current_container(component)
    return container.hash if container is not None else ""


def _list_exclusive_files(assignment: Assignment, task: TaskSpec) -> tuple[FileSpec, ...]:
    """Return the assigned host files that this component reads and no other does.

    Files that are reloaded on a signal are excluded, because they are valid for whichever version is running.
    """
    shared_paths = {item.path for other in assignment.tasks if other is not task for item in other.inputs}
    paths = {item.path for item in task.inputs if item.on_change is not OnChange.SIGNAL} - shared_paths
    return tuple(file for file in assignment.files if file.path in paths)
