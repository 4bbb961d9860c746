"""Decides when the weekly window starts a reboot, and what it records. Times are Unix times.

A window starts at most one reboot, so a server that still requires a reboot afterward waits for the next week. Until
that start, a refusal is retried. A record counts only for the week of its time, so an event from a wrong clock cannot
block later windows.
"""

from __future__ import annotations

from collections.abc import Sequence

from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.concern import Concern
from fairlead_controller.model.event import Event
from fairlead_controller.model.node import Node
from fairlead_controller.model.reboot_window import COMPLETE, INCOMPLETE, STARTED, WEEK_SECONDS, WindowHistory
from fairlead_controller.model.spec_sections.maintenance import RebootWindow
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.operations.reboot import check_node_policies
from fairlead_wire.errors import FairleadError, Refused


def list_due_nodes(members: Sequence[Node]) -> list[Node]:
    """Return the members of a cluster that require a reboot and are not being removed, sorted by name."""
    due = (node for node in members if node.facts.reboot_required and not (node.revoked or node.leaves))
    return sorted(due, key=lambda node: node.name)


def is_start_due(settings: RebootWindow, history: WindowHistory, due: Sequence[Node], now: float) -> bool:
    """Return whether the window is open, has nodes to reboot, and has not started a reboot yet."""
    has_started = any(_is_this_week(settings, time, now) for time in history.start_times)
    awaits_result = history.last_event is not None and history.last_event.kind == STARTED
    return bool(due) and settings.weekly_window.is_open(now) and not has_started and not awaits_result


def choose_nodes(
    settings: RebootWindow, history: WindowHistory, due: Sequence[Node], errors: Sequence[Concern], now: float
) -> list[Node]:
    """Return the due nodes that allow reboots. Raises `Refused` if an unattended reboot must not start.

    `errors` are those of the cluster, which include its unreachable nodes.
    """
    if _is_this_week(settings, history.restored_at, now):
        raise Refused("The controller's database was restored during the window, so a reboot may already have run.")
    if errors:
        raise Refused(f"The cluster was not healthy. {errors[0].reason}", errors[0].cure)
    allowed = [node for node in due if not node.facts.reboot_refusal]
    if not allowed:
        check_node_policies(due)
    return allowed


def build_refusal_event(
    cluster: str, settings: RebootWindow, history: WindowHistory, error: FairleadError, now: float
) -> Event | None:
    """Return the event for a reboot that could not start, or None if this window has already recorded that cause."""
    details = filter(None, (error.message, *map(str, error.problems[:1]), error.next_step))
    message = f"The reboot window could not start a reboot. {' '.join(details)}"
    last = history.last_event
    if last and last.message == message and _is_this_week(settings, last.at, now):
        return None
    return Event(INCOMPLETE, message, cluster)


def build_result_event(
    cluster: Cluster, settings: RebootWindow, history: WindowHistory, due: Sequence[Node], now: float
) -> Event | None:
    """Return the event to record while no start is due, or None if the record is up to date."""
    if cluster.reboot:  # A reboot that stops is reported as `operation-stopped`.
        return None
    last = history.last_event
    last_kind = last.kind if last else ""
    has_record = last is not None and _is_this_week(settings, last.at, now)
    if not due:
        if has_record and last_kind == COMPLETE:
            return None
        return Event(COMPLETE, f"No server of cluster {cluster.name} requires a reboot.", cluster.name)
    if last_kind == STARTED:
        return Event(INCOMPLETE, _describe_remaining_nodes(settings, due, now), cluster.name)
    was_scheduled = history.revised_at <= settings.weekly_window.find_last_opening(now)
    if was_scheduled and not has_record:
        message = "The last reboot window was missed. The controller was not running, or its database was restored."
        return Event(INCOMPLETE, message, cluster.name)
    return None


def _describe_remaining_nodes(settings: RebootWindow, due: Sequence[Node], now: float) -> str:
    """Return why nodes still require a reboot after the window's reboot has ended."""
    sentences = []
    if names := join_names([node.name for node in due if not node.facts.reboot_refusal]):
        if settings.weekly_window.is_open(now):
            sentences.append(
                f"The window's reboot has ended, but /run/reboot-required exists on {names}. Unless the reboot was "
                "canceled, check which program creates that file."
            )
        else:
            sentences.append(
                f"The reboot window has closed, and /run/reboot-required still exists on {names}. If the window was "
                "too short, extend spec.reboots.window."
            )
    try:
        check_node_policies(due)
    except Refused as refusal:
        sentences.append(str(refusal))
    return " ".join(sentences)


def _is_this_week(settings: RebootWindow, time: float, now: float) -> bool:
    """Return whether a time is between the window's last opening and its next one."""
    return 0 <= time - settings.weekly_window.find_last_opening(now) < WEEK_SECONDS
