"""The times and the decisions of the weekly reboot window."""

from dataclasses import replace
from datetime import UTC, datetime

import pytest

from fairlead_controller.model.concern import Concern
from fairlead_controller.model.event import Event
from fairlead_controller.model.reboot_window import COMPLETE, INCOMPLETE, WEEK_SECONDS, WindowHistory
from fairlead_controller.model.rolling_operation import RebootSettings
from fairlead_controller.model.spec_sections.maintenance import RebootWindow
from fairlead_controller.plan.impact.reboot_window import accepts_api_outage, list_impacts
from fairlead_controller.plan.operations import node_waves, reboot_window
from fairlead_controller.plan.operations.reboot import check_window_open, start_reboot
from fairlead_controller.plan.operations.wave_order import list_remaining_waves
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.errors import Refused

NIGHT = RebootWindow(day="sunday", window="22:00-04:00")
OPENING = datetime(2027, 3, 28, 22, tzinfo=UTC).timestamp()
CLOSING = OPENING + 6 * 3600
DUE = [build_node(1)]


@pytest.mark.parametrize("weeks", [-1, 0, 31])
def test_window_is_open_across_midnight_on_one_day_of_the_week(weeks):
    times = (OPENING - 1, OPENING, CLOSING - 1, CLOSING, OPENING + 86400)
    assert [NIGHT.weekly_window.is_open(time + weeks * WEEK_SECONDS) for time in times] == [0, 1, 1, 0, 0]


@pytest.mark.parametrize(("started_at", "is_due"), [(OPENING + 60, False), (OPENING - 1, True), (OPENING * 2, True)])
def test_only_a_start_in_the_same_week_prevents_a_start(started_at, is_due):
    assert reboot_window.is_start_due(NIGHT, WindowHistory(start_times=(started_at,)), DUE, OPENING) is is_due


def test_unreachable_node_prevents_the_reboot_of_the_others():
    errors = [Concern(("lab-9",), "node", "lab-9 is unreachable.", cure="Check lab-9.")]
    with pytest.raises(Refused, match="lab-9"):
        reboot_window.choose_nodes(NIGHT, WindowHistory(), DUE, errors, OPENING)


def test_window_is_missed_only_if_it_was_scheduled_and_left_no_record():
    def find_kind(history):
        event = reboot_window.build_result_event(build_cluster(), NIGHT, history, DUE, CLOSING)
        return event and event.kind

    last_week = WindowHistory(Event(COMPLETE, "", at=OPENING - WEEK_SECONDS))
    assert find_kind(last_week) == INCOMPLETE
    assert find_kind(replace(last_week, revised_at=CLOSING)) is None
    assert find_kind(WindowHistory(Event(COMPLETE, "", at=OPENING))) is None


def test_start_is_refused_if_the_window_was_closed_or_removed_during_the_checks():
    scheduled = build_cluster(reboots=NIGHT.model_dump())
    check_window_open(scheduled, CLOSING, OPENING)
    for cluster, now in ((scheduled, CLOSING), (build_cluster(), OPENING)):
        with pytest.raises(Refused):
            check_window_open(cluster, CLOSING, now)


@pytest.mark.parametrize(("count", "accepts"), [(1, True), (3, False)])
def test_api_outage_is_accepted_only_if_the_spec_implies_it(count, accepts):
    assert accepts_api_outage(build_cluster(controlPlane={"count": count})) is accepts


def build_world(servers=3, **spec):
    spec = {"controlPlane": {"nodes": ["lab-1"]}, "workers": {"match": {}}, "reboots": NIGHT.model_dump()} | spec
    return World(tuple(map(build_node, range(1, servers + 1))), build_cluster(**spec))


def start_reboot_without_lab_2(closes_at):
    world = build_world()
    world.run()
    world.away.add("lab-2")
    settings = RebootSettings(("id-lab-3",), drain_seconds=60, window_closes_at=closes_at)
    rolling = start_reboot("op", settings, OPENING)
    world.cluster = replace(world.cluster, rolling=rolling)
    return world, rolling


@pytest.mark.parametrize(("closes_at", "starts"), [(CLOSING, False), (0.0, True)])
def test_only_a_windows_wave_waits_for_a_node_that_failed_after_the_start(closes_at, starts):
    world, rolling = start_reboot_without_lab_2(closes_at)
    assert bool(node_waves.advance_wave(world.snapshot(), rolling, OPENING).wave) is starts


def test_close_of_the_window_ends_the_wait_for_a_failed_node():
    world, rolling = start_reboot_without_lab_2(CLOSING)
    assert "lab-2" in next(node_waves.list_wave_waits(world.snapshot(), rolling))
    world.cluster = replace(world.cluster, rolling=node_waves.advance_wave(world.snapshot(), rolling, CLOSING))
    assert (world.cluster.rolling.wave, list_remaining_waves(world.snapshot())) == ((), ())


def list_outages(previous, world):
    impacts = list_impacts(previous, world.cluster, world.snapshot().fleet)
    return " ".join(impact.message for impact in impacts if impact.outage)


@pytest.mark.parametrize(
    ("servers", "spec", "stops_workloads"),
    [
        (1, {}, True),
        (2, {}, True),
        (2, {"controlPlane": {"nodes": ["lab-1"], "schedulable": True}}, False),
        (3, {}, False),
        (3, {"workers": {"match": {}, "maxUnavailable": "100%"}}, True),
        (4, {"controlPlane": {"nodes": ["lab-1", "lab-2", "lab-3"]}}, True),
    ],
)
def test_plan_names_the_outage_of_all_workloads(servers, spec, stops_workloads):
    assert ("all workloads" in list_outages(None, build_world(servers, **spec))) is stops_workloads


def test_plan_names_the_outage_when_the_cluster_shrinks_and_not_again():
    shrunk = build_world(workers={"match": {"rack": "a"}})
    shrunk.nodes = (build_node(1), build_node(2, labels={"rack": "a"}), build_node(3, labels={"rack": "b"}))
    shrunk.cluster = replace(shrunk.cluster, revision=2)
    assert "all workloads" in list_outages(build_world().cluster, shrunk)
    assert list_outages(shrunk.cluster, shrunk) == ""
