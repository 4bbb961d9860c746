"""A member's call never reaches the handler for the fleet's users."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from fairlead_controller.api import member_routing
from fairlead_controller.api.access import ADMINS, ALL_USERS, AccessRule
from fairlead_wire.security.identity import Principal, Role


@pytest.fixture
def for_fleet(monkeypatch):
    monkeypatch.setattr(
        member_routing, "RULES", {"/Shop/List": AccessRule(ALL_USERS), "/Shop/Prune": AccessRule(ADMINS)}
    )
    return SimpleNamespace(List=AsyncMock(return_value="fleet"), Prune=AsyncMock(return_value="fleet"))


@pytest.mark.parametrize(
    ("caller", "expected"),
    [(Principal("root", Role.ADMIN), "fleet"), (Principal("eve", Role.TENANT_READ_ONLY, ("lab/shop",)), "member")],
)
async def test_caller_selects_the_servicer(monkeypatch, for_fleet, caller, expected):
    monkeypatch.setattr(member_routing, "get_caller", lambda: caller)
    router = member_routing.route_members("Shop", for_fleet, SimpleNamespace(List=AsyncMock(return_value="member")))
    assert await router.List("request", "context") == expected


def test_method_for_members_requires_their_own_handler(for_fleet):
    with pytest.raises(AttributeError, match="List"):
        member_routing.route_members("Shop", for_fleet, SimpleNamespace())
