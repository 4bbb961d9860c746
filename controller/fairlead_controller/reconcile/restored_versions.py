"""Stores and reverts the revision that a restore returns a cluster to."""

from __future__ import annotations

from fairlead_controller.model.event import Event
from fairlead_controller.model.phased_operation import PhasedOperation
from fairlead_controller.plan.phases.restore_versions import interrupt
from fairlead_controller.store.port import Repositories


def copy_revision(repositories: Repositories, name: str, number: int, at: float, principal: str = "") -> int:
    """Store a copy of a revision as the cluster's next one, unless it is the newest. Return the newest number."""
    newest, source = repositories.clusters.get_revision(name), repositories.clusters.get(name, number)
    revision = repositories.clusters.get_revision(name, number)
    assert newest is not None and source is not None and revision is not None  # noqa: PT018
    if newest.number == number:
        return number
    return repositories.clusters.add_revision(
        source.spec, revision.spec_yaml, source.files, at, principal, source.image_pins, source.edition
    ).revision


def revert_version_change(
    repositories: Repositories, name: str, phased: PhasedOperation, cause_id: int, at: float
) -> None:
    """Return a cluster to the spec, upgrade and pause that it had before a restore that has rolled back."""
    change = phased.version_change
    if change is None:
        return
    number = copy_revision(repositories, name, change.previous_revision, at)
    repositories.clusters.set_rolling_operation(name, interrupt(change.rolling, phased) if change.rolling else None)
    repositories.clusters.set_paused(name, change.was_paused)
    if number != change.previous_revision:
        message = (
            f"Stored revision {change.previous_revision} of cluster {name} again as revision {number}, because the "
            "restore was rolled back."
        )
        repositories.events.append(Event("revision-accepted", message, name, cause_id=cause_id), at)
