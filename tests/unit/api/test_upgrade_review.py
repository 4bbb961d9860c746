"""The review of an upgrade that a restored database adopts."""

from dataclasses import replace
from unittest.mock import AsyncMock, Mock

from fairlead_controller.api.actions import upgrade_review
from fairlead_testing.planner.rolling_world import NEW_VERSION, build_rolling_world


async def test_adopted_upgrade_shows_the_waves_that_follow_the_confirmation(monkeypatch):
    monkeypatch.setattr(upgrade_review, "query_drains", AsyncMock(return_value=upgrade_review.Drains()))
    world = build_rolling_world(4)
    world.layout["workers"] = {"maxUnavailable": "2"}
    world.submit(NEW_VERSION)
    confirmed = world.snapshot()
    fleet = replace(confirmed.fleet, reachable=frozenset(), observed_only=confirmed.fleet.reachable, unconfirmed=True)

    review = await upgrade_review._review_adopted_upgrade(Mock(), replace(confirmed, fleet=fleet))
    assert [len(wave.nodes) for wave in review.message.waves] == [1, 1, 1, 2, 2]
