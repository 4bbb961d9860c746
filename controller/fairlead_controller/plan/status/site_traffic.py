"""Turns the request counters of a cluster's Traefik pods into each site's recent requests, and judges their errors.

Each round adds one sample for each site that had requests: the increase of its counters on all pods that responded in
this round and the previous one. Going back from the newest, the samples form periods with a minimum length and number
of requests. A site is failing if each of its three latest periods has a large share of errors. A short burst therefore
never counts, a quiet site is judged over a longer time, and the first good period ends the failure.

Repeated bursts in which most requests fail add up over an hour. Each further burst then counts as a failure.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import pairwise, takewhile
from typing import NamedTuple

from fairlead_wire.protocol.applications import (
    TRAFFIC_MINUTES,
    AppReport,
    AppState,
    RouterCounter,
    SiteRouters,
    SiteTraffic,
    Traffic,
    list_router_keys,
)

HISTORY_SECONDS = 900.0
MIN_PERIOD_SECONDS = 20.0
MIN_PERIOD_REQUESTS = 2
FAILING_PERIODS = 3
MIN_ERROR_SHARE = 0.25
MIN_ERRORS = 5
BURST_HISTORY_SECONDS = 3_600.0
BURST_TOTAL_SECONDS = 150.0
BURST_ECHO_SECONDS = 100.0
"""A burst counts for this long after its end, which outlasts the delay of a notification."""

Site = tuple[str, str]
"""A hostname, and the namespace of its routes."""
Counters = Mapping[str, Mapping[str, RouterCounter]]
"""By the UID of the pod, and the name of the router."""


class RouterIndex:
    """Finds the sites of a router."""

    def __init__(self, sites: Iterable[SiteRouters] = ()) -> None:
        self._sites: dict[str, list[Site]] = defaultdict(list)
        for site in sites:
            for router in site.routers:
                self._sites[router].append((site.host, site.namespace))

    def find_sites(self, router: str) -> list[Site]:
        """Return the sites that a router serves."""
        return next((self._sites[key] for key in list_router_keys(router) if key in self._sites), [])


class Sample(NamedTuple):
    """The requests and the 5xx responses between two Unix times."""

    start: float
    end: float
    requests: int
    errors: int


@dataclass(frozen=True)
class TrafficHistory:
    """A cluster's samples, oldest first. `counters` were read at `read_at`, and last compared at `measured_at`.

    `states` has the hostnames that were not up in the latest report. `excused_until` has the Unix time until which
    another problem explains a hostname's errors.
    """

    counters: Counters = field(default_factory=dict)
    read_at: float = 0.0
    measured_at: float = 0.0
    samples: Mapping[Site, Sequence[Sample]] = field(default_factory=dict)
    states: Mapping[str, AppState] = field(default_factory=dict)
    excused_until: Mapping[str, float] = field(default_factory=dict)

    def is_measured(self, now: float) -> bool:
        """Return whether any pod has recently reported how its counters changed."""
        return self.measured_at > 0 and now - self.measured_at < TRAFFIC_MINUTES * 60


def add_counters(history: TrafficHistory, counters: Counters, routers: RouterIndex, now: float) -> TrafficHistory:
    """Return the history with one more round. A pod that was not read in the previous round only sets its baseline."""
    compared = counters.keys() & history.counters.keys()
    requests: dict[Site, int] = defaultdict(int)
    errors: dict[Site, int] = defaultdict(int)
    for uid in compared:
        for increase in _list_increases(history.counters[uid], counters[uid]):
            for site in routers.find_sites(increase.router):
                requests[site] += increase.requests
                errors[site] += increase.errors
    samples = {}
    for site in history.samples.keys() | requests.keys():
        added = [Sample(history.read_at, now, requests[site], errors[site])] if site in requests else []
        if kept := [item for item in (*history.samples.get(site, ()), *added) if _is_kept(item, now)]:
            samples[site] = kept
    measured_at = now if compared else history.measured_at
    return replace(history, counters=counters, read_at=now, measured_at=measured_at, samples=samples)


def _is_burst(sample: Sample) -> bool:
    return sample.errors >= max(MIN_PERIOD_REQUESTS, sample.requests / 2)


def _is_kept(sample: Sample, now: float) -> bool:
    return 0 <= now - sample.end < (BURST_HISTORY_SECONDS if _is_burst(sample) else HISTORY_SECONDS)


def _list_increases(before: Mapping[str, RouterCounter], after: Mapping[str, RouterCounter]) -> Iterator[RouterCounter]:
    for router, counter in after.items():
        old = before.get(router)
        if old is None or counter.requests < old.requests or counter.errors < old.errors:
            yield counter  # The router is new, or Traefik has restarted.
        elif counter.requests > old.requests:
            yield RouterCounter(router, counter.requests - old.requests, counter.errors - old.errors)


def add_states(history: TrafficHistory, sites: Sequence[AppReport], now: float) -> TrafficHistory:
    """Excuse the errors of the sites that are down or stopped, or have just recovered from any other state.

    Otherwise, a quiet site would be reported for the errors of an outage that has ended.
    """
    states = {site.name: site.state for site in sites if site.state is not AppState.UP}
    seen = (*history.states.items(), *states.items())
    unserved = {host for host, state in seen if state in (AppState.DOWN, AppState.STOPPED)}
    recovered = history.states.keys() - states.keys()
    earlier = {host: at for host, at in history.excused_until.items() if 0 <= now - at < BURST_HISTORY_SECONDS}
    return replace(history, states=states, excused_until=earlier | dict.fromkeys(unserved | recovered, now))


def list_site_traffic(history: TrafficHistory, now: float) -> tuple[SiteTraffic, ...]:
    """Return the recent requests of each site that has samples, and since when it has been failing."""
    results = []
    for (host, namespace), samples in sorted(history.samples.items()):
        recent = [item for item in samples if now - item.end < TRAFFIC_MINUTES * 60]
        excused_until = history.excused_until.get(host, 0.0)
        unexcused = [item for item in samples if item.end > excused_until]
        since = _find_failure_start([item for item in unexcused if now - item.end < HISTORY_SECONDS])
        since = since or _find_repeated_bursts(unexcused, now)
        traffic = Traffic(True, sum(item.requests for item in recent), sum(item.errors for item in recent), since)
        results.append(SiteTraffic(host, namespace, traffic))
    return tuple(results)


def _find_failure_start(samples: Sequence[Sample]) -> float:
    failing = list(takewhile(lambda item: item.errors >= MIN_ERROR_SHARE * item.requests, _list_periods(samples)))
    is_sustained = len(failing) >= FAILING_PERIODS and sum(item.errors for item in failing) >= MIN_ERRORS
    return failing[-1].start if is_sustained else 0.0


def _find_repeated_bursts(samples: Sequence[Sample], now: float) -> float:
    bursts = list(filter(_is_burst, samples))
    is_repeated = any(earlier.end < later.start for earlier, later in pairwise(bursts))
    is_long = sum(item.end - item.start for item in bursts) >= BURST_TOTAL_SECONDS
    return bursts[0].start if is_repeated and is_long and now - bursts[-1].end < BURST_ECHO_SECONDS else 0.0


def _list_periods(samples: Sequence[Sample]) -> Iterator[Sample]:
    """Yield the periods, newest first."""
    period = None
    for sample in reversed(samples):
        later = period or Sample(sample.end, sample.end, 0, 0)
        period = Sample(sample.start, later.end, later.requests + sample.requests, later.errors + sample.errors)
        if period.end - period.start >= MIN_PERIOD_SECONDS and period.requests >= MIN_PERIOD_REQUESTS:
            yield period
            period = None
