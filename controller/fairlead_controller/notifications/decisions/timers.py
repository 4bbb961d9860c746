"""Measures how long each concern has lasted, and decides when it is due and when it has ended.

The timers count only the time in which the controller has looked, so a jump of the clock has no effect. The delay of a
failure starts again after a restart, which gives the agents time to reconnect. The long delay of a warning continues
from its stored `Sighting`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace

from fairlead_controller.model.concern import Concern
from fairlead_controller.model.notifications import ConcernKey, Sighting, Tier
from fairlead_controller.notifications.decisions.findings import Findings
from fairlead_controller.notifications.decisions.maintenance import Maintenance
from fairlead_controller.plan.status.checks import NODE_CORDONED, get_delay, get_tier
from fairlead_controller.plan.status.visitor_concerns import SITE_ERRORS

MAINTENANCE_DELAY_SECONDS = 1_800.0
"""The delay during maintenance. A stuck operation must not hide a failure forever."""
DOWNTIME_WINDOW_SECONDS = 3_600.0
"""Short failures add up over this time."""
SITE_DOWNTIME_SECONDS = 160.0
"""A site is due after this much downtime, even during maintenance. It is 3 minutes, less the error of two rounds."""
DOWNTIME_FACTOR = 1.5
"""Any other failure is due when its unplanned downtime reaches this multiple of its delay."""
FAILURE_CLEAR_SECONDS = 45.0
WARNING_CLEAR_SECONDS = 900.0
"""A concern has ended once it is absent for this long, so one that comes and goes causes only one message."""
WARM_UP_SECONDS = 90.0
"""After a start, a concern can be absent only because its agent has not reported yet."""
TRAFFIC_WARM_UP_SECONDS = 300.0
"""After a start, the request counters need several readings before errors count."""
MAX_HIDDEN_ALERTS = 5_000
"""With more open alerts, those that cannot be checked end too."""
RECHECK_SECONDS = 300.0
"""After a start, a warning must last this long, however old it is."""


@dataclass(frozen=True)
class Timer:
    """The seconds for which a concern has been present, present since the last maintenance, and absent.

    `carried_age` is its age at the controller's start. `outages` has the end, as uptime, and the length of each recent
    period of a failure that has not been reported. `concern` is its latest text.
    """

    age: float = 0.0
    unplanned_age: float = 0.0
    absence: float = 0.0
    carried_age: float = 0.0
    outages: tuple[tuple[float, float], ...] = ()
    concern: Concern | None = None


@dataclass(frozen=True)
class Timers:
    """The latest findings, and the timers of all concerns that are recent or have an open alert."""

    findings: Findings = field(default_factory=Findings)
    running: Mapping[ConcernKey, Timer] = field(default_factory=dict)
    maintenance: Maintenance = field(default_factory=Maintenance)
    uptime: float = 0.0

    def is_due(self, key: ConcernKey) -> bool:
        """Return whether a current concern has outlasted its delay, at once or in short periods."""
        timer = self.running[key]
        delay = max(get_delay(key.code), self.findings.present[key].min_delay)
        carried = timer.carried_age if timer.age >= RECHECK_SECONDS else 0.0
        limit = SITE_DOWNTIME_SECONDS if get_tier(key.code) is Tier.SITE else DOWNTIME_FACTOR * delay
        return (
            timer.unplanned_age + carried >= delay
            or timer.age + carried >= max(delay, MAINTENANCE_DELAY_SECONDS)
            or sum(seconds for _, seconds in timer.outages) >= limit
        )

    def get_absence(self, key: ConcernKey) -> float:
        """Return the seconds for which a concern is known to be absent."""
        warm_up = TRAFFIC_WARM_UP_SECONDS if key.code == SITE_ERRORS else WARM_UP_SECONDS
        return self.running.get(key, Timer()).absence if self.uptime >= warm_up else 0.0

    def has_cleared(self, key: ConcernKey) -> bool:
        """Return whether a concern has been absent long enough to count as ended."""
        return self.get_absence(key) >= _get_clear_seconds(key)


def start_timers(sightings: Iterable[Sighting], now: float) -> Timers:
    """Return the timers after a start of the controller."""
    return Timers(running={item.key: Timer(carried_age=max(now - item.at, 0.0)) for item in sightings})


def list_sightings(timers: Timers, previous: Iterable[Sighting], now: float) -> tuple[Sighting, ...]:
    """Return a sighting for each warning and advice that has not ended."""
    first_seen = {item.key: item.at for item in previous}
    keys = dict.fromkeys((*first_seen, *timers.findings.present))
    current = (key for key in keys if key in timers.running and not get_tier(key.code).is_failure)
    return tuple(Sighting(key, first_seen.get(key, now)) for key in current)


def advance_timers(
    timers: Timers, findings: Findings, maintenance: Maintenance, alerted: Collection[ConcernKey], seconds: float
) -> Timers:
    """Return the timers after another look, `seconds` after the previous one. `alerted` has the open alerts."""
    uptime = timers.uptime + seconds
    maintenance = _add_cordons(maintenance, findings, timers)
    hideable = alerted if len(alerted) <= MAX_HIDDEN_ALERTS else ()
    running = {}
    for key in {*findings.present, *timers.running, *alerted}:
        timer = timers.running.get(key, Timer())
        if concern := findings.present.get(key):
            is_planned = key in findings.starting or maintenance.explains(key, concern)
            # The resolution names the failure, not the start of the pod that has ended it.
            latest = (timer.concern or concern) if key in findings.starting else concern
            timer = replace(_count_presence(key, timers.running.get(key), seconds, is_planned, uptime), concern=latest)
        elif key in hideable and findings.may_hide(key):
            timer = replace(timer, absence=0.0)
        else:
            timer = replace(timer, absence=timer.absence + seconds)
        timer = replace(timer, outages=() if key in alerted else _list_recent(timer.outages, uptime))
        if key in alerted or timer.outages or timer.absence < _get_clear_seconds(key):
            running[key] = timer
    return Timers(findings, running, maintenance, uptime)


def restart_delays(timers: Timers) -> Timers:
    """Return timers in which the delay of every failure starts again. Only a server's first outage is forgiven."""
    running = dict(timers.running)
    for key, timer in timers.running.items():
        tier = get_tier(key.code)
        if tier.is_failure:
            is_forgiven = tier is not Tier.SITE and len(timer.outages) == 1
            outages = ((timer.outages[0][0], 0.0),) if is_forgiven else timer.outages
            running[key] = replace(timer, age=0.0, unplanned_age=0.0, outages=outages)
    return replace(timers, running=running)


def _get_clear_seconds(key: ConcernKey) -> float:
    return FAILURE_CLEAR_SECONDS if get_tier(key.code).is_failure else WARNING_CLEAR_SECONDS


def _count_presence(key: ConcernKey, timer: Timer | None, seconds: float, is_planned: bool, uptime: float) -> Timer:
    tier = get_tier(key.code)
    is_new = timer is None or timer.absence >= _get_clear_seconds(key)
    timer = timer or Timer()
    outages: tuple[tuple[float, float], ...] = ()
    if tier is Tier.SITE or (tier.is_failure and not is_planned):
        outages = (*timer.outages, (uptime, seconds))
        if timer.outages and not timer.absence:
            outages = (*timer.outages[:-1], (uptime, timer.outages[-1][1] + seconds))
    if is_new:
        return Timer(outages=outages)
    unplanned_age = 0.0 if is_planned else timer.unplanned_age + seconds
    return Timer(timer.age + seconds, unplanned_age, 0.0, timer.carried_age, outages)


def _list_recent(outages: Iterable[tuple[float, float]], uptime: float) -> tuple[tuple[float, float], ...]:
    return tuple((end, seconds) for end, seconds in outages if uptime - end < DOWNTIME_WINDOW_SECONDS)


def _add_cordons(maintenance: Maintenance, findings: Findings, timers: Timers) -> Maintenance:
    cordons = {key: timers.running.get(key, Timer()) for key in findings.present if key.code == NODE_CORDONED}
    recent = [key for key, timer in cordons.items() if timer.carried_age + timer.age < MAINTENANCE_DELAY_SECONDS]
    return maintenance.add_cordons(cordons, recent)
