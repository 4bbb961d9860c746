"""Checks the destinations of notifications."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.model.concern import Concern
from fairlead_controller.plan.status.facts import FleetFacts
from fairlead_wire.protocol.facts import Capability


def format_subject(destination: str) -> str:
    """Return the subject of the concern about a destination."""
    return f"notification/{destination}"


def check_destinations(facts: FleetFacts) -> Iterator[Concern]:
    """Warn about a notification destination or a heartbeat URL whose latest delivery failed."""
    for item in facts.destinations:
        if item.failure:
            remedy = (
                f"Fix the service and run `fairlead notify test {item.name}`, or replace the URL with "
                f"`fairlead notify add URL --name {item.name}{' --heartbeat' if item.is_heartbeat else ''}`."
            )
            reason = f"Notifications to {item.name} are failing{' for some recipients' if item.reaches_some else ''}."
            yield Concern((), format_subject(item.name), reason, item.failure, remedy, item.failing_since)


def check_holders(facts: FleetFacts) -> Iterator[Concern]:
    """Warn if no node that stores the controller's backup can report the loss of the controller."""
    has_receivers = any(not (item.is_heartbeat or item.tenant) for item in facts.destinations)
    can_report = any(Capability.CONTROLLER_ALARM in node.facts.capabilities for node in facts.holders)
    if has_receivers and facts.holders and not can_report:
        yield Concern(
            (),
            "controller-alarm",
            "No node can report the loss of the controller.",
            "The agents of the nodes that store the controller's backup are too old to send notifications.",
            "Run `fairlead fleet agents upgrade`.",
        )
