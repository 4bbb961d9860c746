"""Combines the stored alerts with those from elsewhere: a holder's copy, a holder's message, and version 0.5.0."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from fairlead_controller.model.notifications import Alert, ConcernKey, Destination, Incident, NotificationState, Tier
from fairlead_controller.notifications.decisions.findings import Findings
from fairlead_controller.notifications.decisions.messages import summarize_concern
from fairlead_controller.plan.status.checks import get_tier


def merge_records(own: NotificationState, newer: NotificationState) -> NotificationState:
    """Return the newer record, with the alerts that this controller has changed since that record was written."""
    later = (alert for alert in own.alerts if alert.changed_at > newer.version)
    by_key = {alert.key: alert for alert in (*newer.alerts, *later)}
    return replace(newer, alerts=tuple(by_key.values()))


def adopt_alert(alerts: Sequence[Alert], reported: Alert) -> tuple[Alert, ...]:
    """Add the alert that a holder has sent. It replaces the other holder's report."""
    notified = (name for alert in alerts if alert.key == reported.key and not alert.ended_at for name in alert.notified)
    adopted = replace(reported, notified=tuple(dict.fromkeys((*reported.notified, *notified))))
    return (*(alert for alert in alerts if alert.key != reported.key), adopted)


def convert_incidents(state: NotificationState, destinations: Sequence[Destination], now: float) -> NotificationState:
    """Replace the incidents of version 0.5.0 with alerts. No destination gets a message again."""
    if not state.incidents:
        return state
    converted = (alert for incident in state.incidents for alert in _convert_incident(incident, destinations, now))
    by_key = {alert.key: alert for alert in (*converted, *state.alerts)}
    fingerprints = tuple(item.fingerprint for item in destinations)
    return replace(state, alerts=tuple(by_key.values()), destinations=fingerprints, incidents=())


def split_alerts(alerts: Sequence[Alert], findings: Findings) -> list[Alert]:
    """Replace each alert that version 0.5.0 shared between several objects with an alert for each of them."""
    by_key = {alert.key: alert for alert in alerts}
    shared = set()
    for key, concern in findings.present.items():
        coarse = by_key.get(replace(key, subject=concern.subject))
        if coarse and not coarse.ended_at and coarse.key not in findings.present:
            by_key.setdefault(key, replace(coarse, key=key, summary=summarize_concern(concern)))
            shared.add(coarse.key)
    return [alert for key, alert in by_key.items() if key not in shared]


def _convert_incident(incident: Incident, destinations: Sequence[Destination], now: float) -> Iterator[Alert]:
    opened_at = incident.opened_at
    for key in incident.members:
        is_only_topic = len(incident.members) == 1 and not incident.consequences
        summary = incident.summary if is_only_topic else f"{key.code}: {key.node or key.subject}"
        yield Alert(key, get_tier(key.code), summary, opened_at, now, notified=incident.notified)
    if not incident.members and incident.tier is not Tier.ADVICE:
        key = ConcernKey("", incident.cluster, incident.summary)
        notified = tuple(item.name for item in destinations if item.name not in incident.notified)
        yield Alert(key, incident.tier, incident.summary, opened_at, opened_at, incident.resolved_at, notified)
