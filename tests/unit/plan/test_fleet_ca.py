"""The phases of a fleet CA rotation, and the dependents of the CA that it drops."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fairlead_controller.model.fleet import TokenRecord
from fairlead_controller.model.node import Node
from fairlead_controller.model.pending_node import WaitingServer
from fairlead_controller.model.security.fleet_ca import CaHolder, FleetCaPhase, FleetCaRotation
from fairlead_controller.model.user import User
from fairlead_controller.plan.rollout.fleet_ca import (
    PHASE_TIMEOUT_SECONDS,
    Dependency,
    FleetMembers,
    advance_rotation,
    choose_node_issuer,
    list_dependents,
    track_all_holders,
)
from fairlead_wire.protocol.facts import Capability, Facts

NOW = 1000.0
TRUST, REISSUE, AWAIT_DROP, DROP, DONE = FleetCaPhase
BOTH = ("old", "new")
NODE = Node("n1", "web-1", Facts("web-1", capabilities=(Capability.FLEET_CA_ROTATION.value,)))


def _rotation(phase: FleetCaPhase, **changes: bool) -> FleetCaRotation:
    return FleetCaRotation("", "old", "new", "anna", NOW, NOW, phase, **changes)


def _members(issuer: str, trusted: tuple[str, ...], node: Node = NODE) -> FleetMembers:
    return FleetMembers([node], holders={"node/n1": CaHolder("node/n1", issuer, trusted)}, connected=frozenset({"n1"}))


def _list(rotation: FleetCaRotation, members: FleetMembers) -> list[tuple[Dependency, str]]:
    return [(item.dependency, item.name) for item in list_dependents(rotation, members, NOW)]


@pytest.mark.parametrize(
    ("phase", "behind", "caught_up", "following"),
    [
        (TRUST, ("old", ("old",)), ("old", BOTH), REISSUE),
        (REISSUE, ("old", BOTH), ("new", BOTH), AWAIT_DROP),
        (DROP, ("new", BOTH), ("new", ("new",)), DONE),
    ],
)
def test_phase_waits_only_for_connected_agents_that_can_catch_up(phase, behind, caught_up, following) -> None:
    rotation, members = _rotation(phase), _members(*behind)
    assert advance_rotation(rotation, members, NOW) == rotation
    for others in (
        _members(*caught_up),
        replace(members, connected=frozenset()),
        _members(*behind, node=replace(NODE, facts=Facts("web-1"))),
    ):
        assert advance_rotation(rotation, others, NOW).phase is following
    assert advance_rotation(rotation, members, NOW + PHASE_TIMEOUT_SECONDS + 1).phase is following


@pytest.mark.parametrize("rotation", [_rotation(AWAIT_DROP), _rotation(REISSUE, is_paused=True), _rotation(DONE)])
def test_rotation_never_drops_or_resumes_automatically(rotation: FleetCaRotation) -> None:
    assert advance_rotation(rotation, _members("new", BOTH), NOW + 10**6) == rotation


def test_new_ca_signs_only_for_nodes_that_trust_it() -> None:
    trusting, unaware = CaHolder("node/n1", "old", BOTH), CaHolder("node/n1", "old", ("old",))
    assert choose_node_issuer(_rotation(REISSUE), trusting) == "new"
    assert choose_node_issuer(_rotation(REISSUE), unaware) == "old"
    assert choose_node_issuer(_rotation(TRUST), trusting) == "old"
    assert choose_node_issuer(_rotation(REISSUE, is_undo=True), trusting) == "old"


@pytest.mark.parametrize("is_undo", [False, True])
def test_unconfirmed_certificate_blocks_the_drop_of_either_ca(is_undo: bool) -> None:
    assert _list(_rotation(AWAIT_DROP, is_undo=is_undo), _members("", BOTH)) == [(Dependency.NODE_PENDING, "web-1")]


def test_only_usable_credentials_are_dependents() -> None:
    valid = TokenRecord("valid", "", 0, NOW + 1, "anna")
    tokens = [
        valid,
        replace(valid, id="used", joined=1),
        replace(valid, id="revoked", revoked_at=1),
        replace(valid, id="expired", expires_at=NOW),
        replace(valid, id="awaited", expires_at=NOW),
    ]
    users = [
        User("active", ends_at=NOW + 1),
        User("expired", ends_at=NOW),
        User("invited", invitation="x", invitation_ends_at=NOW + 1),
    ]
    waiting = [WaitingServer("key", "awaited", NODE.facts, since=0, asked_at=0)]
    members = FleetMembers([replace(NODE, revoked=True)], users, tokens, waiting)
    members = replace(members, holders=track_all_holders(members, "old", NOW))
    assert _list(_rotation(AWAIT_DROP), members) == [
        (Dependency.CONTEXT_OUTDATED, "active"),
        (Dependency.TOKEN_UNUSED, "awaited"),
        (Dependency.TOKEN_UNUSED, "valid"),
        (Dependency.INVITATION_UNUSED, "invited"),
    ]
    assert _list(_rotation(AWAIT_DROP, is_undo=True), members) == []
    assert _list(_rotation(DONE), members) == [(Dependency.USER_LOCKED_OUT, "active")]
