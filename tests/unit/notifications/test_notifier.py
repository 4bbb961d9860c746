"""The notifier's rounds when the controller, its disk or a destination has a problem."""

import asyncio
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from fairlead_cli.commands import fleet as fleet_commands
from fairlead_controller.model.notifications import Destination, NotificationSettings, NotificationState, Silence
from fairlead_controller.notifications import heartbeats, holders
from fairlead_controller.plan.status.checks import run_checks
from fairlead_controller.plan.status.facts import FleetFacts
from fairlead_testing.notified_fleet import NotifiedFleet, build_concern, build_site
from fairlead_wire.errors import Refused
from fairlead_wire.protocol.applications import ApplicationReport, AppReport, AppState
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.notifications import UNCONFIRMED, MessageKind, Outcome

SETTINGS = NotificationSettings((Destination("mail", "mail"),))
SITE = build_site("shop.example.com")
SERVER = build_concern("node-unreachable", "node", "web-2")
REFUSED = Outcome("Refused.")


@pytest.fixture
def fleet(monkeypatch):
    return NotifiedFleet(monkeypatch)


async def test_a_new_destination_inherits_no_delay(fleet):
    fleet.state = NotificationState(holders=("id-2",))
    await fleet.run(900)
    fleet.state = NotificationState()
    await fleet.run(30)
    fleet.settings = NotificationSettings()
    await fleet.run(30)
    fleet.settings = SETTINGS
    assert await fleet.run(120, SERVER) == ["Failure"]


@pytest.mark.parametrize("problem", [SITE, build_concern("etcd-quorum-lost")])
async def test_a_restore_resolves_nothing_until_it_ends(fleet, problem):
    await fleet.run(180, problem)
    fleet.clusters[0].phased = SimpleNamespace(is_running=True)
    assert await fleet.run(600) == []
    fleet.clusters[0].phased = None
    assert await fleet.run(60) == ["Resolved"]


async def test_a_site_without_a_report_is_resolved_only_with_its_cluster(fleet):
    await fleet.run(180, SITE)
    fleet.report = None
    assert await fleet.run(600) == []
    fleet.clusters = []
    assert await fleet.run(60) == ["Resolved"]


async def test_an_old_report_does_not_prolong_the_start_of_a_site(fleet):
    fleet.read_failures = 1
    assert await fleet.run(600, replace(SITE, state=AppState.STARTING)) == []


@pytest.mark.parametrize(("ids", "sent"), [(("id-2",), ["Failure"]), (("id-2", "id-3"), [])])
async def test_the_failed_agent_of_a_single_holder_delays_messages_briefly(fleet, ids, sent):
    fleet.state = NotificationState(holders=ids)
    assert await fleet.run(360, SERVER) == sent


@pytest.mark.parametrize("is_restored", [False, True])
async def test_doubts_about_the_controllers_role_do_not_delay_a_site_that_it_observes(fleet, is_restored):
    fleet.state = NotificationState(holders=() if is_restored else ("id-2", "id-3"))
    fleet.record.restored_at = float(is_restored)
    assert await fleet.run(300, SERVER) == []
    assert await fleet.run(80, SERVER, SITE) == ["Failure"]
    assert (fleet.state.version == 0) == is_restored


async def test_a_successful_test_ends_the_pause_of_a_destination(fleet):
    fleet.outcomes["mail"] = REFUSED
    await fleet.run(630, SITE)
    fleet.outcomes.clear()
    fleet.settings = SETTINGS
    assert await fleet.run(10, SITE) == ["Failure"]


async def test_a_message_that_keeps_failing_blocks_no_other(fleet):
    warning = build_concern("node-disk-low")
    fleet.outcomes["mail", MessageKind.WARNING] = REFUSED
    await fleet.run(7_200, warning)
    assert await fleet.run(70, warning, SITE) == ["Failure"]


@pytest.mark.parametrize(("outcome", "attempts"), [(Outcome(warning="Only some."), 1), (UNCONFIRMED, 3)])
async def test_a_message_that_may_have_arrived_is_hardly_repeated(fleet, outcome, attempts):
    fleet.outcomes["mail"] = outcome
    await fleet.run(3_600, SITE)
    assert (fleet.attempts, bool(fleet.settings.destinations[0].failure)) == (attempts, True)


async def test_a_destination_that_has_stopped_responding_gets_the_failure_soon_after_its_return(fleet):
    fleet.outcomes["mail"] = UNCONFIRMED
    await fleet.run(7_200, SITE)
    fleet.outcomes.clear()
    assert await fleet.run(1_810, SITE) == ["Failure"]


async def test_a_flapping_server_is_reported_although_it_is_the_only_holder(fleet):
    fleet.state = NotificationState(holders=("id-2",))
    for _ in range(5):
        fleet.connected = frozenset()
        await fleet.run(60, SERVER)
        fleet.connected = frozenset({"id-2"})
        await fleet.run(70)
    assert fleet.messages


async def test_a_new_url_under_an_old_name_gets_the_open_alerts(fleet):
    await fleet.run(600, SITE)
    fleet.settings = NotificationSettings((Destination("mail", "other"),))
    assert await fleet.run(600, SITE) == ["Failure"]


async def test_a_clock_that_was_set_back_postpones_no_reminder(fleet):
    await fleet.run(600, SITE)
    fleet.now -= 500_000
    assert await fleet.run(87_000, SITE) == ["Still failing"]


async def test_messages_are_sent_once_from_a_full_disk(fleet):
    fleet.is_disk_full = True
    assert await fleet.run(600, SERVER) + await fleet.run(600) + await fleet.run(600, SITE) == [
        "Failure",
        "Resolved",
        "Failure",
    ]
    fleet.is_disk_full = False
    await fleet.run(10, SITE)
    fleet.restart()
    assert await fleet.run(600, SITE) == []


@pytest.mark.parametrize("fault", ["none", "full disk", "stopped", "failing"])
async def test_the_heartbeat_stops_only_while_fairlead_cannot_notify(fleet, monkeypatch, fault):
    request = AsyncMock(return_value=Outcome())
    monkeypatch.setattr(heartbeats, "request_heartbeat", request)
    fleet.add_destination("heartbeat", is_heartbeat=True)
    fleet.add_destination("team", tenant="prod/shop")
    worker = heartbeats.Heartbeats(fleet.core, fleet.sessions, fleet.notifier)

    async def count_heartbeats(minutes, is_running=True):
        request.reset_mock()
        for _ in range(minutes):
            await fleet.run(60 * is_running, SITE)
            await worker.send()
        return request.await_count

    fleet.is_disk_full = fault == "full disk"
    fleet.outcomes = {"mail": REFUSED} if fault == "failing" else {}
    await count_heartbeats(7, fault != "stopped")
    assert await count_heartbeats(5, fault != "stopped") == (0 if fault in ("stopped", "failing") else 5)
    fleet.outcomes.clear()
    await count_heartbeats(10)
    assert await count_heartbeats(5) == 5


def test_a_holder_does_not_report_to_a_tenant():
    settings = NotificationSettings((*SETTINGS.destinations, Destination("team", "url", tenant="prod/shop")))
    alarm = holders._build_alarm(settings, holders.Fleet({}, {}, None), [], is_planned=False)
    assert [item.name for item in alarm.destinations] == ["mail"]


@pytest.mark.parametrize(("error", "count"), [(None, 1), (asyncio.CancelledError, 1), (RuntimeError, 0)])
async def test_only_an_orderly_stop_is_announced(fleet, error, count):
    alarms = fleet.notifier.alarms
    alarms._send = AsyncMock()
    with suppress(asyncio.CancelledError, RuntimeError):
        async with AsyncExitStack() as stack:
            stack.push_async_exit(alarms.announce_stop)
            if error:
                raise error
    assert alarms._send.await_count == count


def test_an_alarm_has_the_proxy_settings_of_the_controller(monkeypatch):
    monkeypatch.setenv("https_proxy", "http://proxy.invalid:3128")
    alarm = holders._build_alarm(SETTINGS, holders.Fleet({}, {}, None), [], is_planned=False)
    assert "https=http://proxy.invalid:3128" in alarm.proxies


def test_holders_that_cannot_send_cause_a_warning():
    old, new = (SimpleNamespace(name="web-2", facts=Mock(capabilities=items)) for items in ((), tuple(Capability)))
    facts = FleetFacts(now=0.0, destinations=SETTINGS.destinations, holders=[old])
    quiet = (replace(facts, holders=[old, new]), replace(facts, holders=[]), replace(facts, destinations=()))
    warned = ["controller-alarm-missing" in [item.code for item in run_checks(case)] for case in (facts, *quiet)]
    assert warned == [True, False, False, False]


async def test_the_review_of_a_restore_names_the_destinations():
    client = Mock(call=AsyncMock(return_value=SETTINGS))
    assert "mail" in await fleet_commands._describe_destinations(client)
    client.call.side_effect = Refused("The controller is too old.", "")
    assert await fleet_commands._describe_destinations(client) == ""


async def test_a_workload_that_a_site_explains_is_not_resolved(fleet):
    await fleet.run(360, build_concern("workload-not-ready", "shop/web"))
    fleet.report = ApplicationReport(workloads=(AppReport("Deployment", "shop/web", AppState.DOWN),))
    assert await fleet.run(600, SITE) == ["Failure"]
    fleet.report = ApplicationReport()
    assert await fleet.run(300, SITE) == ["Partly resolved"]


async def test_a_reconnection_does_not_renew_a_cordon(fleet):
    cordon = build_concern("node-cordoned", "cordon", "web-2")
    fleet.state = NotificationState(holders=("id-2",))
    await fleet.run(2_400, cordon)
    fleet.connected = frozenset({"id-2"})
    assert await fleet.run(140, cordon, build_concern("addon-unhealthy")) == ["Failure"]


async def test_a_silence_postpones_an_undelivered_message(fleet):
    fleet.outcomes["mail"] = REFUSED
    await fleet.run(180, SITE)
    fleet.outcomes.clear()
    fleet.settings = replace(SETTINGS, silences=(Silence("id", fleet.now + 620, cluster="prod"),))
    assert await fleet.run(600, SITE) == []
    assert await fleet.run(60, SITE) == ["Failure"]
