"""When the request counters of Traefik's pods make a site fail."""

import pytest

from fairlead_controller.plan.status.site_traffic import (
    BURST_HISTORY_SECONDS,
    RouterIndex,
    TrafficHistory,
    add_counters,
    add_states,
    list_site_traffic,
)
from fairlead_wire.protocol.applications import SITE, AppReport, AppState, RouterCounter, SiteRouters, Traffic

HOST = "shop.test"
ROUTERS = RouterIndex([SiteRouters(HOST, "shop", ("web",))])


class Rounds:
    def __init__(self, seconds=30):
        self.seconds = seconds
        self.now = 1_000_000.0
        self.history = TrafficHistory()
        self.totals = (0, 0)
        self.read(a=self.totals)

    def read(self, state=AppState.UP, **pods):
        """Add the total requests and errors of each pod that responds, and return the site's traffic."""
        self.now += self.seconds
        counters = {uid: {"web": RouterCounter("web", *totals)} for uid, totals in pods.items()}
        self.history = add_counters(self.history, counters, ROUTERS, self.now)
        self.history = add_states(self.history, [AppReport(SITE, HOST, state)], self.now)
        return next((item.traffic for item in list_site_traffic(self.history, self.now)), Traffic())

    def visit(self, *rounds, state=AppState.UP):
        """Add each round's requests and errors, and return whether the site is then failing."""
        for requests, errors in rounds:
            self.totals = (self.totals[0] + requests, self.totals[1] + errors)
            traffic = self.read(state, a=self.totals)
        return traffic.failing_since > 0


CASES = {
    "most requests fail for 90 seconds": (True, [(1000, 0)] * 20 + [(1000, 600)] * 3),
    "one request a minute fails": (True, [(1, 1), (0, 0)] * 6),
    "a burst spans two rounds": (False, [(10, 0), (50, 50), (50, 50), (0, 0), (0, 0)]),
    "a few requests fail": (False, [(1000, 50)] * 20),
    "a rare visitor gets an error": (False, ([(1, 1)] + [(0, 0)] * 9) * 10),
    "requests succeed again": (False, [(10, 10)] * 10 + [(10, 0)]),
    "short bursts add up": (True, ([(10, 0)] * 20 + [(10, 9)]) * 5 + [(10, 0)] * 2),
    "short bursts are hours apart": (False, ([(10, 0)] * 120 + [(10, 9)]) * 5),
    "the bursts have stopped": (False, ([(10, 0)] * 20 + [(10, 9)]) * 5 + [(10, 0)] * 4),
    "visitors have given up": (True, [(10, 10)] * 3 + [(0, 0)] * 15),
    "the evidence has expired": (False, [(10, 10)] * 3 + [(0, 0)] * 30),
}


@pytest.mark.parametrize(("is_failing", "rounds"), CASES.values(), ids=CASES)
def test_only_a_sustained_share_of_errors_is_a_failure(is_failing, rounds):
    assert Rounds().visit(*rounds) == is_failing


def test_frequent_readings_do_not_turn_a_burst_into_a_failure():
    assert not Rounds(seconds=5).visit(*[(100, 100)] * 8)


def test_a_restart_of_traefik_loses_no_request():
    rounds = Rounds()
    rounds.read(a=(100, 10))
    assert rounds.read(a=(7, 1)) == Traffic(True, 107, 11)


def test_the_old_requests_of_a_new_or_returning_pod_are_not_counted():
    rounds = Rounds()
    rounds.read(b=(900, 900))
    assert rounds.read(a=(500, 500), b=(905, 900)) == Traffic(True, 5, 0)


def test_traffic_becomes_unknown_and_is_forgotten_while_no_pod_responds():
    rounds = Rounds()
    rounds.visit((10, 10))
    assert rounds.history.is_measured(rounds.now)
    rounds.seconds = BURST_HISTORY_SECONDS
    rounds.read()
    assert (rounds.history.is_measured(rounds.now), rounds.history.samples) == (False, {})


@pytest.mark.parametrize(
    ("state", "is_failing"),
    [(AppState.DOWN, False), (AppState.STOPPED, False), (AppState.STARTING, True), (AppState.DEGRADED, True)],
)
def test_errors_count_unless_the_state_explains_them_and_end_with_that_state(state, is_failing):
    rounds = Rounds()
    assert rounds.visit(*[(10, 10)] * 5, state=state) == is_failing
    assert not rounds.visit((10, 10))
    assert rounds.visit(*[(10, 10)] * 3)
