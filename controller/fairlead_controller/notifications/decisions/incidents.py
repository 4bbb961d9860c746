"""Groups concerns into incidents, so that one failure causes one message and one resolution.

An incident *opens* when a concern is due. It includes the cluster's other current failures, because they probably have
the same cause. Later failures *join* it without a message, if it can explain them. It is *resolved* when all its
members have ended, and is deleted once each destination that received its message has received the resolution. If
consequences outlast the causes by several minutes, the incident is resolved without them, and they open their own. A
site that the message did not name also opens its own after several minutes, even if the causes remain.

There is no queue. The pending messages follow from the incidents, so a destination that was unavailable never receives
a message about a failure that is already over.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, replace

from fairlead_controller.model.notifications import ConcernKey, Incident, NotificationSettings, Silence, Tier
from fairlead_controller.notifications.decisions.messages import describe_concerns, list_named
from fairlead_controller.notifications.decisions.timers import MAINTENANCE_DELAY_SECONDS, Timers
from fairlead_controller.plan.status.checks import NOTIFICATION_FAILING, get_tier
from fairlead_controller.plan.status.notification_concerns import format_subject

JOIN_SECONDS = 600.0
"""For this long, a new failure counts as a consequence of an incident. Pods can stay on a lost node for 5 minutes."""
RECOVERY_SECONDS = 360.0
"""The time that consequences get to end after their cause. A pod's restart can be delayed by 5 minutes."""
WARNING_HOLD_SECONDS = 6 * 3_600.0
"""For this long, an incident explains warnings. A lost server also delays backups and copies."""
UNHELD_CODES = frozenset({"node-disk-low", "controller-disk-low", "volume-over-capacity"})
"""No failure explains these warnings."""
RESOLUTION_EXPIRY_SECONDS = 86_400.0
MAX_INCIDENTS = 200


@dataclass(frozen=True)
class PendingMessage:
    """The message or the resolution of the incident at `index`, for one destination."""

    index: int
    destination: str


def update_incidents(
    incidents: Sequence[Incident], timers: Timers, settings: NotificationSettings, now: float
) -> tuple[Incident, ...]:
    """Return the incidents after the latest look at the concerns."""
    names = {destination.name for destination in settings.receivers}
    if not names:
        return ()
    updated = [_remove_ended(incident, timers, names, now) for incident in incidents]
    updated = [incident for incident in updated if not _is_finished(incident, now)]
    members = {key for incident in updated for key in incident.members}
    silences = [silence for silence in settings.silences if silence.until > now]
    unreported = [
        key for key in timers.present if key not in members and not any(silence.matches(key) for silence in silences)
    ]
    for index, incident in enumerate(updated):
        joining = dict.fromkeys(_list_consequences(unreported, incident, timers, now))
        consequences = (*incident.consequences, *joining)
        updated[index] = replace(incident, members=(*incident.members, *joining), consequences=consequences)
        unreported = [key for key in unreported if key not in joining]
    while len(updated) < MAX_INCIDENTS and (group := _find_due_group(unreported, updated, timers, now)):
        updated.append(_open_incident(group, timers, now))
        grouped = set(group)
        unreported = [key for key in unreported if key not in grouped]
    return tuple(updated)


def adopt_incident(incidents: Sequence[Incident], reported: Incident) -> tuple[Incident, ...]:
    """Add the incident that a holder has reported. It replaces the unsent failures and the other holder's report.

    The report does not explain the loss of another server, which opens a new incident if it lasts.
    """
    unsent = [item for item in incidents if item.tier.is_failure and not item.notified]
    duplicates = [item for item in incidents if reported.members[0] in item.members]
    merged = (reported, *unsent, *duplicates)
    node = reported.members[0].node
    other_servers = {
        key for item in unsent for key in item.members if get_tier(key.code) is Tier.SERVER and key.node != node
    }
    members = tuple(dict.fromkeys(key for item in merged for key in item.members if key not in other_servers))
    adopted = replace(
        reported,
        members=members,
        notified=tuple(dict.fromkeys(name for item in merged for name in item.notified)),
        consequences=tuple(key for key in members if get_tier(key.code) < reported.tier),
    )
    return (*(item for item in incidents if item not in merged), adopted)


def list_pending(
    incidents: Sequence[Incident], timers: Timers, destinations: Iterable[str], silences: Sequence[Silence] = ()
) -> list[PendingMessage]:
    """Return the messages that these destinations have not received, oldest first. `silences` are the active ones."""
    return [
        PendingMessage(index, name)
        for name in destinations
        for index, incident in enumerate(incidents)
        if _is_pending(incident, name, timers, silences)
    ]


def record_deliveries(incidents: Sequence[Incident], delivered: Iterable[PendingMessage]) -> tuple[Incident, ...]:
    """Return the incidents after these messages were delivered."""
    updated = list(incidents)
    for message in delivered:
        incident = updated[message.index]
        others = tuple(name for name in incident.notified if name != message.destination)
        notified = others if incident.resolved_at else (*others, message.destination)
        updated[message.index] = replace(incident, notified=notified)
    return tuple(incident for incident in updated if incident.members or incident.notified)


def _open_incident(group: Sequence[ConcernKey], timers: Timers, now: float) -> Incident:
    concerns = [timers.present[key] for key in group]
    summary, body = describe_concerns(concerns)
    tier = get_tier(group[0].code)
    consequences = tuple(key for key in group if get_tier(key.code) < tier)
    listed = list_named(concerns)
    named = tuple(key for key in consequences if timers.present[key] in listed)
    return Incident(tier, group[0].cluster, now, summary, body, tuple(group), consequences=consequences, named=named)


def _is_pending(incident: Incident, destination: str, timers: Timers, silences: Sequence[Silence]) -> bool:
    if incident.resolved_at:
        return destination in incident.notified
    own_failure = ConcernKey(NOTIFICATION_FAILING, incident.cluster, format_subject(destination))
    news = (key for key in incident.members if key != own_failure and not any(item.matches(key) for item in silences))
    return destination not in incident.notified and any(key in timers.present for key in news)


def _remove_ended(incident: Incident, timers: Timers, destinations: Collection[str], now: float) -> Incident:
    if any(key not in timers.running for key in incident.causes):
        incident = replace(incident, cause_ended_at=now)
    remaining = set() if _is_outlasted(incident, timers, now) else timers.running.keys() & incident.members
    remaining -= _find_unexplained_sites(incident, timers, now)
    members = tuple(key for key in incident.members if key in remaining)
    return replace(
        incident,
        members=members,
        consequences=tuple(key for key in incident.consequences if key in remaining),
        named=tuple(key for key in incident.named if key in remaining),
        notified=tuple(name for name in incident.notified if name in destinations),
        resolved_at=0.0 if members else incident.resolved_at or now,
    )


def _is_outlasted(incident: Incident, timers: Timers, now: float) -> bool:
    """Return whether a consequence has had its time to recover. Maintenance, such as a replacement, extends it."""
    elapsed = now - incident.cause_ended_at
    if incident.causes or elapsed < RECOVERY_SECONDS:
        return False
    ages = (timers.running[key].unplanned_age for key in incident.members if key in timers.present)
    return any(age >= RECOVERY_SECONDS or elapsed >= MAINTENANCE_DELAY_SECONDS for age in ages)


def _find_unexplained_sites(incident: Incident, timers: Timers, now: float) -> set[ConcernKey]:
    """Return the sites that the message did not name, and that are still down after their time to recover."""
    explained_until = max(incident.opened_at + JOIN_SECONDS, incident.cause_ended_at)
    if not incident.causes or now - explained_until < RECOVERY_SECONDS:
        return set()
    unnamed = (key for key in incident.consequences if key in timers.present and key not in incident.named)
    sites = {key: timers.running[key] for key in unnamed if get_tier(key.code) is Tier.SITE}
    return {
        key
        for key, timer in sites.items()
        if timer.unplanned_age >= RECOVERY_SECONDS or timer.age >= MAINTENANCE_DELAY_SECONDS
    }


def _is_finished(incident: Incident, now: float) -> bool:
    if incident.members:
        return False
    return (
        incident.tier is Tier.ADVICE or not incident.notified or now - incident.resolved_at > RESOLUTION_EXPIRY_SECONDS
    )


def _get_current_tier(incident: Incident) -> Tier:
    return max((get_tier(key.code) for key in incident.members), default=Tier.ADVICE)


def _is_related(cluster: str, other: str) -> bool:
    """Return whether two scopes overlap. The fleet's scope is the empty name."""
    return cluster == other or not cluster or not other


def _list_consequences(keys: Sequence[ConcernKey], incident: Incident, timers: Timers, now: float) -> list[ConcernKey]:
    """Return the new concerns that an incident explains. Each further server or site is a failure of its own."""
    if not incident.members:
        return []
    incident_tier = _get_current_tier(incident)
    is_recent = now - incident.opened_at < JOIN_SECONDS
    servers = [key for key in incident.members if get_tier(key.code) is Tier.SERVER]
    nodes = {key.node for key in servers if key.node}
    # A server that returns or is replaced causes errors of its own, however long it was down.
    has_returned = incident.tier is Tier.SERVER and now - incident.cause_ended_at < RECOVERY_SECONDS
    is_recovering = has_returned or any(key not in timers.present for key in servers)

    def is_consequence(key: ConcernKey) -> bool:
        tier = get_tier(key.code)
        if not tier.is_failure or tier is Tier.SERVER or not _is_related(key.cluster, incident.cluster):
            return False
        if is_recovering or key.node in nodes:
            return True
        if tier is Tier.SITE:
            return is_recent and incident_tier > tier
        is_planned = incident.tier is Tier.SERVER and timers.maintenance.explains(key, tier)
        return is_planned or (is_recent and incident_tier >= tier)

    return list(filter(is_consequence, keys))


def _is_held(key: ConcernKey, incidents: Iterable[Incident], now: float) -> bool:
    """Return whether a warning waits for the end of a failure that can be its cause."""
    return key.code not in UNHELD_CODES and any(
        incident.tier >= Tier.CLUSTER
        and not incident.resolved_at
        and _is_related(key.cluster, incident.cluster)
        and now - incident.opened_at < WARNING_HOLD_SECONDS
        for incident in incidents
    )


def _find_due_group(
    keys: Sequence[ConcernKey], incidents: Sequence[Incident], timers: Timers, now: float
) -> list[ConcernKey]:
    """Return the members of the most urgent new incident with the likely cause first, or nothing."""
    ranked = sorted(keys, key=lambda key: -get_tier(key.code))
    due = (key for key in ranked if timers.is_due(key))
    first = next((key for key in due if get_tier(key.code).is_failure or not _is_held(key, incidents, now)), None)
    if first is None:
        return []
    tier = get_tier(first.code)
    related = [key for key in ranked if _is_related(key.cluster, first.cluster)]
    if tier.is_failure:
        return [key for key in related if get_tier(key.code).is_failure and _is_unplanned(key, timers)]
    peers = (key for key in related if get_tier(key.code) is tier)
    return [key for key in peers if key.code == first.code or timers.is_due(key)]


def _is_unplanned(key: ConcernKey, timers: Timers) -> bool:
    return timers.is_due(key) or not timers.maintenance.explains(key, get_tier(key.code))
