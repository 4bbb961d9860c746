"""A lost server causes one message and one resolution, and planned operations cause none, with the real checks."""

from __future__ import annotations

from unittest.mock import AsyncMock

import pytest

from fairlead_controller.api.views import fleet_status
from fairlead_controller.model.notifications import Destination, NotificationSettings, NotificationState
from fairlead_controller.notifications import notifier
from fairlead_controller.plan.status.facts import FleetFacts
from fairlead_controller.process.features import build_notifier
from fairlead_testing.simulation import tables
from fairlead_testing.simulation.controller import SimulatedController
from fairlead_testing.simulation.failed_update import FailedUpdateScenario
from fairlead_testing.simulation.mixed import fleet as mixed_fleet
from fairlead_testing.simulation.mixed.scenario import MixedScenario
from fairlead_testing.simulation.mixed.schedule import run_steps
from fairlead_testing.simulation.restore.scenario import run_scenario
from fairlead_wire.protocol.notifications import Delivery, MessageKind, Outcome

pytestmark = pytest.mark.slow


class MemoryNotifications:
    state = NotificationState()

    def get_settings(self) -> NotificationSettings:
        return NotificationSettings((Destination("mail", "url"),))

    def get_state(self) -> NotificationState:
        return self.state

    def put_state(self, state: NotificationState) -> None:
        self.state = state


@pytest.fixture
def sent(monkeypatch) -> list[Delivery]:
    """The messages of a notifier in the simulated controller, whose database has no tables for the fleet's checks."""
    messages: list[Delivery] = []
    repository = MemoryNotifications()
    start_serving = SimulatedController._start_serving

    async def deliver(deliveries):
        messages.extend(deliveries)
        return [Outcome()] * len(deliveries)

    async def start_with_notifier(controller, subsystems):
        await start_serving(controller, subsystems)
        await build_notifier(subsystems.deps, uses_holders=False).run()

    monkeypatch.setattr(tables, "EmptyNotifications", lambda: repository)
    monkeypatch.setattr(fleet_status, "load_fleet_facts", AsyncMock(return_value=FleetFacts(now=0.0)))
    monkeypatch.setattr(notifier, "find_own_node", lambda repositories: None)
    monkeypatch.setattr(notifier, "deliver", deliver)
    monkeypatch.setattr(notifier, "PAUSE_FACTOR", 0)
    monkeypatch.setattr(SimulatedController, "_start_serving", start_with_notifier)
    return messages


@pytest.mark.parametrize("count", [1, 2])
def test_lost_servers_cause_one_message_across_a_controller_restart(tmp_path, sent, count):
    async def run(scenario: MixedScenario) -> None:
        names = scenario.voters[-count:]
        scenario.power_off(*names)
        await scenario.fleet.advance_time(180)
        assert [item.kind for item in sent] == [MessageKind.FAILURE]
        assert all(name in sent[0].title for name in names)
        assert ("quorum" in sent[0].title) == (count == 2)
        scenario.fleet.controller.kill()
        scenario.fleet.controller.start()
        await scenario.fleet.advance_time(150)
        scenario.boot(*names)
        await scenario.fleet.advance_time(150)
        assert [item.kind for item in sent] == [MessageKind.FAILURE, MessageKind.RESOLVED]

    run_scenario(lambda: MixedScenario(tmp_path, 3, 3, 1), run, tmp_path)


def test_undone_update_causes_one_warning_with_its_cause(tmp_path, sent):
    async def run(scenario: FailedUpdateScenario) -> None:
        await scenario.start_broken_update()
        await scenario.assert_undone_once()
        await scenario.fleet.advance_time(150)
        [message] = sent
        assert message.kind is MessageKind.WARNING
        assert all(term in message.body for term in ("update-failed", "kube-scheduler"))

    run_scenario(lambda: FailedUpdateScenario(tmp_path, 1, 1, 1), run, tmp_path)


@pytest.mark.parametrize(
    "steps", ["start_reboot", "start_upgrade settle start_rotation settle restore_oldest settle restore_controller"]
)
def test_planned_operations_cause_no_message(tmp_path, monkeypatch, sent, steps):
    monkeypatch.setattr(mixed_fleet, "DOWNTIME_SECONDS", 150.0)
    run_steps(f"{steps} settle +150", tmp_path, servers=1)
    assert sent == []
