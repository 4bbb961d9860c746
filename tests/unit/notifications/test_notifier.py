"""The notifier's rounds, with a database in memory and given concerns."""

import asyncio
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from fairlead_cli.commands import fleet as fleet_commands
from fairlead_controller.model.applications import ApplicationStatus
from fairlead_controller.model.concern import Concern
from fairlead_controller.model.notifications import Destination, NotificationSettings, NotificationState, Silence
from fairlead_controller.notifications import holders, notifier
from fairlead_controller.notifications.holders import HolderAlarms
from fairlead_controller.plan.status.checks import run_checks
from fairlead_controller.plan.status.facts import FleetFacts
from fairlead_wire.errors import Refused
from fairlead_wire.protocol.applications import ApplicationReport, AppState
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.notifications import MessageKind, Outcome
from fairlead_wire.util import server_probe

SETTINGS = NotificationSettings((Destination("mail", "url"),))


class Controller:
    """Has one cluster, and one other node whose server is running."""

    def __init__(self):
        self.now = 1_000_000.0
        self.settings = SETTINGS
        self.state = NotificationState()
        self.cluster = SimpleNamespace(name="prod", rolling=None, phased=None)
        self.error = ""
        self.sent = []
        repositories = Mock(notifications=self)
        repositories.clusters.all = lambda: [self.cluster] if self.cluster else []
        repositories.nodes.all.return_value = [Mock(id="id-2", revoked=False, leaves=False)]
        repositories.claims.all.return_value = []
        repositories.fleets.get.return_value = None
        self.deps = Mock()
        self.deps.store.read = self.deps.store.write = AsyncMock(side_effect=lambda action: action(repositories))
        self.deps.clock.now = lambda: self.now
        self.deps.sessions.get_connected_ids.return_value = frozenset()
        self.deps.applications.get_status.return_value = ApplicationStatus(ApplicationReport())
        self.list_concerns = AsyncMock()
        alarms = HolderAlarms(self.deps.sessions, self.deps.instructions, self.deps.holder_images)
        self.notifier = notifier.Notifier(
            self.deps, self.list_concerns, self.deps.applications.get_status, alarms, uses_holders=False
        )

    def get_settings(self):
        return self.settings

    def put_settings(self, settings):
        self.settings = settings

    def get_state(self):
        return self.state

    def put_state(self, state):
        self.state = state

    async def deliver(self, deliveries):
        if not self.error:
            self.sent += [item.kind for item in deliveries]
        return [Outcome(self.error)] * len(deliveries)

    async def run(self, seconds, *codes):
        self.sent = []
        self.list_concerns.return_value = [Concern((), code, "Down.", cluster="prod", code=code) for code in codes]
        for _ in range(seconds // 30):
            self.now += 30
            await self.notifier.run_round(30)
        return self.sent


@pytest.fixture
def controller(monkeypatch):
    controller = Controller()
    monkeypatch.setattr(notifier, "deliver", controller.deliver)
    monkeypatch.setattr(notifier, "read_activities", lambda *_: [])
    monkeypatch.setattr(notifier, "find_own_node", lambda _: None)
    monkeypatch.setattr(server_probe, "is_server_up", AsyncMock(return_value=True))
    return controller


async def test_a_new_destination_inherits_no_delay(controller):
    controller.state = NotificationState(holders=("id-2",))
    await controller.run(900)
    controller.state = NotificationState()
    await controller.run(30)
    controller.settings = NotificationSettings()
    await controller.run(30)
    controller.settings = SETTINGS
    assert await controller.run(120, "site-down") == [MessageKind.FAILURE]


@pytest.mark.parametrize("code", ["site-down", "etcd-quorum-lost"])
async def test_a_restore_resolves_nothing_until_it_ends(controller, code):
    await controller.run(180, code)
    controller.cluster.phased = SimpleNamespace(is_running=True)
    assert await controller.run(600) == []
    controller.cluster.phased = None
    assert await controller.run(60) == [MessageKind.RESOLVED]


async def test_a_site_without_a_report_is_resolved_only_with_its_cluster(controller):
    await controller.run(180, "site-down")
    controller.deps.applications.get_status.return_value = ApplicationStatus()
    assert await controller.run(600) == []
    controller.cluster = None
    assert await controller.run(60) == [MessageKind.RESOLVED]


@pytest.mark.parametrize(("ids", "sent"), [(("id-2",), [MessageKind.FAILURE]), (("id-2", "id-3"), [])])
async def test_the_failed_agent_of_a_single_holder_delays_messages_briefly(controller, ids, sent):
    controller.state = NotificationState(holders=ids)
    assert await controller.run(360, "node-unreachable") == sent


async def test_a_successful_test_ends_the_pause_of_a_destination(controller):
    controller.error = "Refused."
    await controller.run(630, "site-down")
    controller.error = ""
    controller.settings = SETTINGS
    assert await controller.run(30, "site-down") == [MessageKind.FAILURE]


@pytest.mark.parametrize(("error", "count"), [(None, 1), (asyncio.CancelledError, 1), (RuntimeError, 0)])
async def test_only_an_orderly_stop_is_announced(controller, error, count):
    alarms = controller.notifier.alarms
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


async def test_a_workload_that_a_site_explains_is_not_resolved(controller):
    await controller.run(360, "workload-not-ready")
    workload = SimpleNamespace(name="workload-not-ready", state=AppState.DOWN)
    controller.deps.applications.get_status.return_value = ApplicationStatus(ApplicationReport(workloads=(workload,)))
    assert await controller.run(600, "site-down") == [MessageKind.FAILURE]
    controller.deps.applications.get_status.return_value = ApplicationStatus(ApplicationReport())
    assert await controller.run(60, "site-down") == [MessageKind.RESOLVED]


async def test_a_reconnection_does_not_renew_a_cordon(controller):
    controller.state = NotificationState(holders=("id-2",))
    await controller.run(2_400, "node-cordoned")
    controller.deps.sessions.get_connected_ids.return_value = frozenset({"id-2"})
    await controller.run(60, "node-cordoned")
    assert controller.notifier._timers.maintenance.clusters == frozenset()


async def test_a_silence_postpones_an_undelivered_message(controller):
    controller.error = "Refused."
    await controller.run(180, "site-down")
    controller.error = ""
    controller.settings = replace(SETTINGS, silences=(Silence("id", controller.now + 620, cluster="prod"),))
    assert await controller.run(600, "site-down") == []
    assert await controller.run(60, "site-down") == [MessageKind.FAILURE]
