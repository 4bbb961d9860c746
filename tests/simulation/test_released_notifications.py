"""The current controller continues a release's open incident, with the same destinations."""

import asyncio
import json
from dataclasses import asdict

from fairlead_controller.notifications import notifier
from fairlead_controller.process.features import build_notifier
from fairlead_testing.released import each_release_with, select_recorded
from fairlead_testing.simulation.released_fleet import AFTER_RECORDING_SECONDS, ReleasedAgent, run_upgraded_controller
from fairlead_testing.virtual_time import run_virtual
from fairlead_wire.protocol.notifications import MessageKind, Outcome

pytestmark = each_release_with("controller/notifications.json")

HOOK, PHONE = "json://hook.invalid/made-for-this", "ntfy://ntfy.invalid/made-for-this"
ROUND_SECONDS = 30.0


def test_every_field_of_the_settings_and_incidents_is_read(release):
    stored = release.open_store().now(
        lambda repositories: {
            "settings": asdict(repositories.notifications.get_settings()),
            "state": asdict(repositories.notifications.get_state()),
        }
    )
    recorded = json.loads(release.read_text("controller/notifications.json"))
    assert select_recorded(json.loads(json.dumps(stored)), recorded) == recorded


def test_open_incident_is_sent_only_where_it_is_missing_and_is_then_resolved(release, monkeypatch):
    """The worker is unreachable. The release has reported that to `HOOK`, but has failed to reach `PHONE`."""
    sent = []

    async def deliver(deliveries):
        sent.extend((item.url, item.kind) for item in deliveries)
        return [Outcome()] * len(deliveries)

    async def main():
        async with run_upgraded_controller(release.open_store(), AFTER_RECORDING_SECONDS) as controller:
            worker = build_notifier(controller.subsystems.deps, uses_holders=False)
            agents = []

            async def connect_and_wait(node):
                sent.clear()
                agents.append(asyncio.create_task(ReleasedAgent(release, node, 1).run(controller)))
                for _ in range(8):
                    await asyncio.sleep(ROUND_SECONDS)
                    await worker.run_round(ROUND_SECONDS)
                return sorted(sent)

            assert await connect_and_wait("control-plane") == [(PHONE, MessageKind.FAILURE)]
            assert await connect_and_wait("worker") == [(HOOK, MessageKind.RESOLVED), (PHONE, MessageKind.RESOLVED)]

    monkeypatch.setattr(notifier, "deliver", deliver)
    run_virtual(main())
