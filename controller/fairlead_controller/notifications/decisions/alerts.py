"""Opens, repeats and ends alerts. Each concern has its own alert, so no failure can hide another.

An alert *opens* when its concern is due. All other current failures open with a failure, so that one message lists
them. An alert *ends* when its concern has cleared. Open failures are *announced* again once a day.

An alert that opens for the fourth time in a day is *flapping*. It then stays open until its concern has been absent for
12 hours. It is announced again only after that time, and for the next two outages that last several minutes. That
limits one concern to 12 messages a day, without a resolution that is followed by silence about the next outage.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace

from fairlead_controller.model.notifications import Alert, ConcernKey, Silence, Tier
from fairlead_controller.notifications.decisions.messages import summarize_concern
from fairlead_controller.notifications.decisions.timers import Timers
from fairlead_controller.plan.status.checks import get_tier

DAY_SECONDS = 86_400.0
FLAPPING_SECONDS = 12 * 3_600.0
LASTING_SECONDS = 300.0
MAX_DAILY_EPISODES = 6
MAX_ENDED_ALERTS = 2_000


def update_alerts(alerts: Sequence[Alert], timers: Timers, silences: Sequence[Silence], now: float) -> list[Alert]:
    """Return the alerts after the latest look at the concerns. `silences` are the active ones."""
    alerts = [_end_if_cleared(_limit_times(alert, now), timers, now) for alert in alerts]
    return _add_reminders(open_alerts(_drop_finished(alerts, now), timers, silences, now), now)


def open_alerts(alerts: Sequence[Alert], timers: Timers, silences: Sequence[Silence], now: float) -> list[Alert]:
    """Return the alerts with those of the concerns that have become due, and of their companions."""
    by_key = {alert.key: alert for alert in alerts}
    episodes = _collect_episodes(alerts, now)
    candidates = [
        key
        for key in timers.findings.present
        if _can_announce(by_key.get(key), episodes[_get_object(key)], timers, now) and not is_silenced(key, silences)
    ]
    due = set(filter(timers.is_due, candidates))
    groups = set(map(_get_group, due))
    for key in candidates:
        if _get_group(key) in groups:
            times = episodes[_get_object(key)] | ({now} if key in due else set())
            by_key[key] = _announce(key, by_key.get(key), sorted(times), timers, now)
    return list(by_key.values())


def is_silenced(key: ConcernKey, silences: Iterable[Silence]) -> bool:
    """Return whether one of the active silences matches a concern."""
    return any(silence.matches(key) for silence in silences)


def _get_group(key: ConcernKey) -> tuple[str, str]:
    """Return what the concerns that open together have in common: all failures, or the warnings with one code."""
    return key.tenant, "" if get_tier(key.code).is_failure else key.code


def _get_object(key: ConcernKey) -> ConcernKey:
    """Return what can flap. A site can alternate between being down and returning errors."""
    return replace(key, code="site") if get_tier(key.code) is Tier.SITE else key


def _collect_episodes(alerts: Iterable[Alert], now: float) -> defaultdict[ConcernKey, set[float]]:
    episodes: defaultdict[ConcernKey, set[float]] = defaultdict(set)
    for alert in alerts:
        episodes[_get_object(alert.key)] |= {time for time in alert.episodes if now - time < DAY_SECONDS}
    return episodes


def _can_announce(alert: Alert | None, episodes: Collection[float], timers: Timers, now: float) -> bool:
    if alert is None or alert.ended_at:
        return True
    if not alert.is_flapping:
        return False
    is_new_and_lasting = LASTING_SECONDS <= timers.running[alert.key].age < now - alert.announced_at
    has_waited = now - max(episodes, default=0.0) >= FLAPPING_SECONDS
    return has_waited or (alert.tier.is_failure and is_new_and_lasting and len(episodes) < MAX_DAILY_EPISODES)


def _announce(key: ConcernKey, previous: Alert | None, episodes: Sequence[float], timers: Timers, now: float) -> Alert:
    """Return a new alert, or a flapping one that is announced again."""
    opened_at = previous.opened_at if previous and not previous.ended_at else now
    summary = summarize_concern(timers.findings.present[key])
    return Alert(key, get_tier(key.code), summary, opened_at, now, episodes=tuple(episodes))


def _limit_times(alert: Alert, now: float) -> Alert:
    """After the clock was set back, a time in the future would postpone reminders and resolutions."""
    if alert.changed_at <= now:
        return alert
    opened_at, announced_at, ended_at = (
        min(time, now) for time in (alert.opened_at, alert.announced_at, alert.ended_at)
    )
    episodes = tuple(min(time, now) for time in alert.episodes)
    return replace(alert, opened_at=opened_at, announced_at=announced_at, ended_at=ended_at, episodes=episodes)


def _end_if_cleared(alert: Alert, timers: Timers, now: float) -> Alert:
    is_held = alert.is_flapping and timers.get_absence(alert.key) < FLAPPING_SECONDS
    if alert.ended_at or is_held or not timers.has_cleared(alert.key):
        return alert
    concern = timers.running[alert.key].concern
    return replace(alert, summary=summarize_concern(concern) if concern else alert.summary, ended_at=now, notified=())


def _drop_finished(alerts: Sequence[Alert], now: float) -> list[Alert]:
    """Drop ended advice, which has no resolution, and the other ended alerts after a day."""
    ended = [alert for alert in alerts if alert.ended_at > now - DAY_SECONDS and alert.tier is not Tier.ADVICE]
    kept = {alert.key for alert in sorted(ended, key=lambda alert: -alert.ended_at)[:MAX_ENDED_ALERTS]}
    return [alert for alert in alerts if not alert.ended_at or alert.key in kept]


def _add_reminders(alerts: Sequence[Alert], now: float) -> list[Alert]:
    """Announce the open failures of the fleet, or of a tenant, again if none was announced for a day."""
    failures = [alert for alert in alerts if alert.tier.is_failure and not alert.ended_at]
    recent = {alert.key.tenant for alert in failures if now - alert.announced_at < DAY_SECONDS}
    due = {alert.key for alert in failures if alert.key.tenant not in recent}
    return [replace(alert, announced_at=now, notified=()) if alert.key in due else alert for alert in alerts]
