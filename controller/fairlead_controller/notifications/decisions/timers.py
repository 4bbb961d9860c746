"""Measures how long each concern has lasted, and decides when it is due and when it has ended.

The timers count only the time in which the controller has looked, and they are not stored. Every delay therefore starts
again after a restart, which gives the agents time to reconnect. A jump of the clock has no effect.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from fairlead_controller.model.concern import Concern
from fairlead_controller.model.notifications import ConcernKey, Incident, Tier
from fairlead_controller.notifications.decisions.maintenance import Maintenance
from fairlead_controller.plan.status.application_concerns import OVERFLOW_SUBJECT, SITE_DOWN
from fairlead_controller.plan.status.checks import (
    APPLICATION_CODES,
    NODE_CORDONED,
    NODE_UNREACHABLE,
    QUORUM_LOST,
    get_delay,
    get_tier,
)

MAINTENANCE_DELAY_SECONDS = 1_800.0
"""The delay during maintenance. A stuck operation must not hide a failure forever."""
RELAPSE_SECONDS = 300.0
"""The cause of an incident *relapses* if it returns this soon after its end."""
FAILURE_CLEAR_SECONDS = (45.0, 120.0, 240.0, 900.0)
"""By the number of consecutive relapses."""
WARNING_CLEAR_SECONDS = 900.0
"""A concern has ended once it is absent for this long, so one that comes and goes causes only one message."""
WARM_UP_SECONDS = 90.0
"""After a start, a concern can be absent only because its agent has not reported yet."""


@dataclass(frozen=True)
class Timer:
    """The seconds for which a concern has been present, present since the last maintenance, and absent."""

    age: float = 0.0
    unplanned_age: float = 0.0
    absence: float = 0.0
    relapses: int = 0


@dataclass(frozen=True)
class Timers:
    """The current concerns in the order of display, and the timers of all concerns that have not ended.

    `ended` has the timers with which the recently ended causes of incidents would start again.
    """

    present: Mapping[ConcernKey, Concern] = field(default_factory=dict)
    running: Mapping[ConcernKey, Timer] = field(default_factory=dict)
    maintenance: Maintenance = field(default_factory=Maintenance)
    uptime: float = 0.0
    ended: Mapping[ConcernKey, Timer] = field(default_factory=dict)

    def is_due(self, key: ConcernKey) -> bool:
        """Return whether a current concern has outlasted its delay."""
        timer = self.running[key]
        delay = get_delay(key.code)
        return timer.unplanned_age >= delay or timer.age >= max(delay, MAINTENANCE_DELAY_SECONDS)


def advance_timers(
    timers: Timers,
    concerns: Iterable[Concern],
    maintenance: Maintenance,
    incidents: Sequence[Incident],
    seconds: float,
    unchecked: Collection[tuple[str, str]] = (),
    failing: Collection[ConcernKey] = (),
    own_node: str = "",
) -> Timers:
    """Return the timers after another look, `seconds` after the previous one.

    `unchecked` has the cluster and the code of each check that was skipped or had no input. `failing` has the keys
    of problems that still exist, even if a check omits them. `own_node` is on the controller's server.
    """
    present = {
        ConcernKey(concern.code, concern.cluster, concern.subject, node): concern
        for concern in concerns
        for node in concern.nodes or ("",)
    }
    uptime = timers.uptime + seconds
    if uptime < WARM_UP_SECONDS:
        timers = _backdate_cordons(timers, (key for key in present if key.node != own_node))
    maintenance = _add_drains(maintenance, present, timers)
    blind_nodes = {key.node for key in present if key.code == NODE_UNREACHABLE}
    blind_clusters = {key.cluster for key in present if key.code == QUORUM_LOST}
    reported_keys = {key for incident in incidents for key in incident.members}
    causes = {key for incident in incidents for key in incident.causes}
    superseded = _find_superseded(causes, present) | causes.intersection(failing)
    ended = {
        key: replace(timer, absence=timer.absence + seconds)
        for key, timer in timers.ended.items()
        if key not in present and timer.absence + seconds < RELAPSE_SECONDS
    }
    running = {}
    for key in {*present, *timers.running, *reported_keys}:
        timer = timers.running.get(key)
        tier = get_tier(key.code)
        if key in present:
            if timer is None:
                running[key] = Timer(relapses=timers.ended.get(key, Timer()).relapses)
            else:
                running[key] = _count_presence(timer, seconds, maintenance.explains(key, tier))
            continue
        timer = timer or Timer()
        # A check without its input reports nothing. That does not mean that the concern has ended.
        is_blind = key.node in blind_nodes or key.cluster in blind_clusters or (key.cluster, key.code) in unchecked
        is_hidden = tier is not Tier.SERVER and (is_blind or key in superseded)
        absence = 0.0 if is_hidden and key in reported_keys else timer.absence + seconds
        relapses = min(timer.relapses, len(FAILURE_CLEAR_SECONDS) - 1) if key in causes else 0
        clear_seconds = FAILURE_CLEAR_SECONDS[relapses] if tier.is_failure else WARNING_CLEAR_SECONDS
        if absence < clear_seconds or (uptime < WARM_UP_SECONDS and key in reported_keys):
            running[key] = replace(timer, absence=absence)
        elif key in causes:
            ended[key] = Timer(relapses=relapses + 1)
    return Timers(present, running, maintenance, uptime, ended)


def restart_delays(timers: Timers) -> Timers:
    """Return timers in which every delay starts again. An old cordon stays old."""
    return replace(timers, running={key: timer for key, timer in timers.running.items() if key.code == NODE_CORDONED})


def _find_superseded(keys: Iterable[ConcernKey], present: Collection[ConcernKey]) -> set[ConcernKey]:
    """Return the keys that can be absent because of another failure of their subject, or because a list is full."""
    failures = {replace(key, code="") for key in present if get_tier(key.code).is_failure}
    full = {(key.cluster, key.code) for key in present if key.subject == OVERFLOW_SUBJECT}
    # A degraded site, or the site of a workload, can be among the down sites that are not listed.
    full |= {(cluster, other) for cluster, code in full if code == SITE_DOWN for other in APPLICATION_CODES}
    return {key for key in keys if replace(key, code="") in failures or (key.cluster, key.code) in full}


def _backdate_cordons(timers: Timers, present: Iterable[ConcernKey]) -> Timers:
    """Count the cordons as old, because their real age is unknown after a start.

    The caller omits the controller's own node, whose maintenance is a likely reason for the start.
    """
    cordons = {key: Timer(age=MAINTENANCE_DELAY_SECONDS) for key in present if key.code == NODE_CORDONED}
    return replace(timers, running={**cordons, **timers.running})


def _count_presence(timer: Timer, seconds: float, is_planned: bool) -> Timer:
    return Timer(timer.age + seconds, 0.0 if is_planned else timer.unplanned_age + seconds, relapses=timer.relapses)


def _add_drains(maintenance: Maintenance, present: Iterable[ConcernKey], timers: Timers) -> Maintenance:
    """Add the cordoned nodes. Only a recent cordon explains the failures of a cluster's applications."""
    cordons = [key for key in present if key.code == NODE_CORDONED]
    recent = (key for key in cordons if timers.running.get(key, Timer()).age < MAINTENANCE_DELAY_SECONDS)
    return replace(
        maintenance,
        clusters=maintenance.clusters | {key.cluster for key in recent},
        nodes=maintenance.nodes | {key.node for key in cordons},
    )
