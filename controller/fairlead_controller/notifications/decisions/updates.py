"""Compares the alerts with those that a destination has received, and decides when it gets the next message.

There is no queue. A message is always written from the current alerts, so a destination that was unavailable gets one
message for each topic. The intervals between messages are the only protection against a storm.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

from fairlead_controller.model.notifications import Alert, Destination, Silence, Tier, Topic
from fairlead_controller.notifications.decisions.alerts import is_silenced
from fairlead_controller.notifications.decisions.messages import Update
from fairlead_controller.notifications.decisions.timers import WARM_UP_SECONDS, Timers
from fairlead_controller.plan.status.checks import NOTIFICATION_FAILING, QUORUM_LOST
from fairlead_controller.plan.status.notification_concerns import format_subject

MIN_INTERVAL_SECONDS = 60.0
FOLLOW_UP_INTERVAL_SECONDS = 300.0
"""The interval for a further concern of an open topic, unless it is a site, a server or the quorum."""
PARTIAL_END_SECONDS = 180.0
"""While other alerts remain, an end waits this long for theirs."""
MIN_RETRY_SECONDS = 30.0
MAX_RETRY_SECONDS = 600.0
UNCONFIRMED_RETRY_FACTOR = 8
"""A message without a response may have arrived, so the pause before a repetition grows quickly."""
MAX_UNCONFIRMED_RETRY_SECONDS = {Topic.FAILURE: 1_800.0, Topic.WARNING: 21_600.0, Topic.ADVICE: 86_400.0}


@dataclass(frozen=True)
class Attempt:
    """The latest delivery for one destination and topic. `at` and `failing_since` are uptimes.

    `changed_at` is that of the update. `failing_since` is None after a success.
    """

    at: float
    changed_at: float
    failing_since: float | None = None
    is_unconfirmed: bool = False


def list_updates(
    alerts: Sequence[Alert], destination: Destination, timers: Timers, silences: Sequence[Silence]
) -> Iterator[Update]:
    """Yield an update for each topic in which the destination has missed something, failures first."""
    own = [alert for alert in alerts if _is_addressed(alert, destination)]
    for topic in Topic:
        related = [alert for alert in own if alert.tier.topic is topic]
        update = _compare_alerts(related, destination, topic, timers, silences)
        if update.news or update.ended:
            yield update


def _compare_alerts(
    alerts: Sequence[Alert], destination: Destination, topic: Topic, timers: Timers, silences: Sequence[Silence]
) -> Update:
    missed = [alert for alert in alerts if destination.name not in alert.notified]
    news = [alert for alert in missed if not alert.ended_at and _is_news(alert, timers, silences)]
    known = [alert for alert in alerts if not alert.ended_at and destination.name in alert.notified]
    return Update(destination, topic, news, known, [alert for alert in missed if alert.ended_at])


def is_ready(update: Update, previous: Attempt | None, timers: Timers, now: float) -> bool:
    """Return whether an update has waited long enough. A changed update does not wait for the pause after a failure."""
    remains = any(not timers.has_cleared(alert.key) for alert in update.known)
    if remains and not update.news and now - min(alert.ended_at for alert in update.ended) < PARTIAL_END_SECONDS:
        return False
    if previous is None:
        return True
    elapsed = timers.uptime - previous.at
    if previous.failing_since is None:
        is_follow_up = remains and not any(map(_is_urgent, (*update.news, *update.ended)))
        return elapsed >= (FOLLOW_UP_INTERVAL_SECONDS if is_follow_up else MIN_INTERVAL_SECONDS)
    is_repetition = update.changed_at == previous.changed_at
    return elapsed >= (_get_retry_pause(previous, update.topic) if is_repetition else MIN_RETRY_SECONDS)


def record_deliveries(alerts: Sequence[Alert], delivered: Iterable[Update]) -> list[Alert]:
    """Return the alerts after these updates have arrived."""
    by_key = {alert.key: alert for alert in alerts}
    for update in delivered:
        for key in (alert.key for alert in (*update.news, *update.ended)):
            by_key[key] = replace(by_key[key], notified=(*by_key[key].notified, update.destination.name))
    return list(by_key.values())


def adjust_destinations(alerts: Sequence[Alert], known: Collection[str], current: Sequence[Destination]) -> list[Alert]:
    """Forget the removed destinations. A new one gets the open alerts, but not the ends of earlier ones.

    `known` has the fingerprints of the previous destinations, so a new URL under an old name counts as new. It is
    empty before the first round, in which a holder's message can already have been adopted.
    """
    names = {item.name for item in current if item.fingerprint in known or not known}
    tenants = {item.tenant for item in current}
    added = [item.name for item in current if item.fingerprint not in known]
    adjusted = []
    for alert in alerts:
        notified = [name for name in alert.notified if name in names]
        if alert.ended_at:
            notified += added
        if alert.key.tenant in tenants:
            adjusted.append(replace(alert, notified=tuple(dict.fromkeys(notified))))
    return adjusted


def _is_addressed(alert: Alert, destination: Destination) -> bool:
    """A destination hears of its own failure only while some of its recipients still get messages."""
    key = alert.key
    is_own_failure = (key.code, key.subject) == (NOTIFICATION_FAILING, format_subject(destination.name))
    return key.tenant == destination.tenant and (
        not is_own_failure or (destination.reaches_some and not alert.ended_at)
    )


def _is_news(alert: Alert, timers: Timers, silences: Sequence[Silence]) -> bool:
    """An alert whose concern has just disappeared waits for its end, except for that of a site."""
    if is_silenced(alert.key, silences):
        return False
    if alert.key in timers.findings.present:
        return True
    is_clearing = timers.get_absence(alert.key) > 0 and not timers.has_cleared(alert.key)
    return timers.uptime >= WARM_UP_SECONDS and (alert.tier is Tier.SITE or not is_clearing)


def _is_urgent(alert: Alert) -> bool:
    return alert.tier in (Tier.SITE, Tier.SERVER) or alert.key.code == QUORUM_LOST


def _get_retry_pause(attempt: Attempt, topic: Topic) -> float:
    failing = attempt.at - (attempt.failing_since or 0.0)
    if attempt.is_unconfirmed:
        return min(UNCONFIRMED_RETRY_FACTOR * max(failing, MIN_RETRY_SECONDS), MAX_UNCONFIRMED_RETRY_SECONDS[topic])
    return min(max(failing, MIN_RETRY_SECONDS), MAX_RETRY_SECONDS)
