"""Which nodes can be forgotten, and the warnings that a user sees first."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fairlead_controller.api.actions.forget_node import (
    RECONNECT_GRACE_SECONDS,
    NodeMembership,
    check_disconnected,
    check_not_last_control_plane,
    describe_forget_effects,
)
from fairlead_controller.api.actions.replace_node import NodeReplacement, describe_replacement_effects
from fairlead_controller.model.cluster_state import Cluster, ClusterPhase
from fairlead_controller.model.node import NodeRecovery, NodeRole
from fairlead_testing.planner.world import build_node, build_spec
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason

ACTIVE = Cluster("lab", 1, build_spec())
DELETING = Cluster("lab", 1, build_spec(), phase=ClusterPhase.DELETING)
CONTROL_PLANE, WORKER = NodeRole.CONTROL_PLANE, NodeRole.WORKER


@pytest.mark.parametrize(
    ("standing", "refusal"),
    [
        pytest.param(NodeMembership(build_node()), "", id="a free node"),
        pytest.param(NodeMembership(build_node(), ACTIVE, WORKER), "", id="a worker"),
        pytest.param(
            NodeMembership(build_node(), ACTIVE, CONTROL_PLANE),
            "only control plane node",
            id="the only one",
        ),
        pytest.param(NodeMembership(build_node(), ACTIVE, CONTROL_PLANE, frozenset("ab")), "", id="of three"),
        pytest.param(
            NodeMembership(build_node(), ACTIVE, CONTROL_PLANE, frozenset("cd")),
            "unreachable",
            id="of three that are down",
        ),
        pytest.param(
            NodeMembership(build_node(), DELETING, CONTROL_PLANE), "", id="the only one of a cluster that is deleted"
        ),
    ],
)
def test_control_plane_node_of_active_cluster_cannot_be_forgotten(standing: NodeMembership, refusal: str) -> None:
    if not refusal:
        check_not_last_control_plane(standing, frozenset("a"))
        return
    with pytest.raises(Refused, match=refusal) as caught:
        check_not_last_control_plane(standing, frozenset("a"))
    assert caught.value.reason == Reason.NODE_NEEDED
    assert "`fairlead cluster delete lab --no-wait`" in caught.value.next_step


def test_only_confirmed_offline_node_can_be_forgotten() -> None:
    check_disconnected("web-1", connected=False, uptime=RECONNECT_GRACE_SECONDS, fleet_size=3)
    with pytest.raises(Refused, match="fairlead node remove web-1"):
        check_disconnected("web-1", connected=True, uptime=RECONNECT_GRACE_SECONDS, fleet_size=3)
    with pytest.raises(Refused, match="20 s ago") as caught:
        check_disconnected("web-1", connected=False, uptime=20.0, fleet_size=3)
    assert caught.value.reason == Reason.NODE_CONNECTED
    assert "40 s" in caught.value.next_step


@pytest.mark.parametrize(
    ("standing", "present", "absent"),
    [
        pytest.param(NodeMembership(build_node()), "remain on the server.", "luster lab", id="a free node"),
        pytest.param(NodeMembership(build_node(), ACTIVE, WORKER), "Kubernetes cluster lab", "etcd", id="a worker"),
        pytest.param(NodeMembership(build_node(), DELETING, WORKER), "deletion of cluster lab", "Keep", id="deleted"),
        pytest.param(
            NodeMembership(build_node(), DELETING, CONTROL_PLANE),
            "etcd data",
            "pods",
            id="its control plane",
        ),
    ],
)
def test_consequences_are_listed_in_advance(standing: NodeMembership, present: str, absent: str) -> None:
    description = " ".join(describe_forget_effects(standing))
    assert present in description
    assert absent not in description
    assert "`fairlead node token create`" in description


def test_agents_of_a_large_fleet_get_more_time_to_reconnect() -> None:
    with pytest.raises(Refused):
        check_disconnected("web-1", connected=False, uptime=RECONNECT_GRACE_SECONDS, fleet_size=5000)


@pytest.mark.parametrize("recovery", NodeRecovery)
def test_node_that_may_still_run_after_a_controller_restore_gets_a_warning(recovery: NodeRecovery) -> None:
    membership = NodeMembership(replace(build_node(), recovery=recovery), ACTIVE)
    replacement = NodeReplacement(membership, build_node(2), is_connected=False)
    for effects in (describe_forget_effects(membership), describe_replacement_effects(replacement)):
        text = " ".join(effects)
        assert ("`fairlead fleet confirm`" in text) == (recovery is NodeRecovery.UNKNOWN)
        assert ("`fairlead fleet show`" in text) == (recovery is NodeRecovery.UNSEEN)
