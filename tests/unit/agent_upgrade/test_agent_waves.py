"""The order of an agent upgrade, and when it waits, skips nodes and stops."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fairlead_controller.model.agent_upgrade import AgentUpgrade, NodeState, NodeUpgrade, UpgradeState
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.node import Claim, Fleet, Node, NodeRole
from fairlead_controller.model.operation import OperationKind
from fairlead_controller.model.phased_operation import AWAITING_CONFIRMATION, PhasedOperation
from fairlead_controller.plan.operations.activities import list_cluster_activities
from fairlead_controller.plan.operations.conflicts import find_busy_agents
from fairlead_controller.plan.rollout import agent_waves
from fairlead_controller.plan.rollout.agent_waves import FleetView, advance_upgrade
from fairlead_wire.protocol.facts import Facts

ROLES = {"c": NodeRole.CONTROL_PLANE, "w": NodeRole.WORKER, "x": None}


def build(names: str) -> tuple[AgentUpgrade, FleetView]:
    """Build an upgrade of nodes whose names start with their role (x is free) and may end in "-arm"."""
    nodes = tuple(NodeUpgrade(name, name, "arm" if name.endswith("-arm") else "amd") for name in names.split())
    fleet = FleetView({name: ROLES[name[0]] for name in names.split()}, set(names.split()))
    return AgentUpgrade("id", "image", {}, nodes, UpgradeState.RUNNING), fleet


def run_wave(
    upgrade: AgentUpgrade, fleet: FleetView, result: NodeState = NodeState.UPGRADED, idle: float = 0
) -> tuple[AgentUpgrade, str]:
    upgrade = advance_upgrade(upgrade, fleet, 1.0, idle)
    wave = upgrade.list_nodes(NodeState.UPGRADING)
    assert not wave or advance_upgrade(upgrade, fleet, 2.0, idle) == upgrade
    return upgrade.replace_nodes(*(replace(node, state=result) for node in wave)), " ".join(node.name for node in wave)


@pytest.mark.parametrize(
    ("names", "waves"),
    [
        ("c1 c2 c3 w1 w2 w3 x1", ["x1", "w1 w2", "w3", "c1", "c2", "c3"]),
        ("w1 w2 w3 w4-arm w5-arm", ["w1", "w4-arm", "w2 w3", "w5-arm"]),
        ("c1 c2", ["c1", "c2"]),
    ],
)
def test_canary_of_each_platform_goes_first_and_control_plane_nodes_last(names: str, waves: list[str]) -> None:
    upgrade, fleet = build(names)
    estimate = agent_waves.estimate_waves(upgrade, fleet)
    for expected in (*waves, ""):
        upgrade, wave = run_wave(upgrade, fleet)
        assert wave == expected
    assert upgrade.state is UpgradeState.SUCCEEDED
    assert [node.wave for node in upgrade.nodes] == [node.wave for node in estimate.nodes]


def test_wave_has_a_tenth_of_the_nodes() -> None:
    upgrade, fleet = build(" ".join(f"w{number}" for number in range(100)))
    assert len(run_wave(run_wave(upgrade, fleet)[0], fleet)[1].split()) == 10


@pytest.mark.parametrize("result", [NodeState.FAILED, NodeState.ROLLED_BACK])
def test_first_failure_stops_the_upgrade(result: NodeState) -> None:
    upgrade, fleet = build("w1 w2 w3")
    upgrade, wave = run_wave(run_wave(upgrade, fleet, result)[0], fleet)
    assert (upgrade.state, wave, len(upgrade.list_nodes(NodeState.PENDING))) == (UpgradeState.FAILED, "", 2)


def test_skipped_canary_is_replaced_by_another() -> None:
    upgrade, fleet = build("w1 w2 w3")
    assert run_wave(run_wave(upgrade, fleet, NodeState.SKIPPED)[0], fleet)[1] == "w2"


def test_cancel_lets_the_current_wave_finish() -> None:
    upgrade, fleet = build("w1 w2")
    upgrade, wave = run_wave(replace(advance_upgrade(upgrade, fleet, 1.0, 0), cancel_requested=True), fleet)
    assert (upgrade.state, wave) == (UpgradeState.RUNNING, "w1")
    assert run_wave(upgrade, fleet)[0].state is UpgradeState.CANCELED


def test_control_plane_waits_for_a_reconnecting_worker_until_it_is_skipped() -> None:
    upgrade, fleet = build("c1 w1")
    fleet = replace(fleet, reachable={"c1"})
    assert run_wave(upgrade, fleet)[1] == ""
    upgrade, _ = run_wave(upgrade, fleet, idle=agent_waves.RECONNECT_TIMEOUT_SECONDS)
    assert upgrade.nodes[1].reason == "NODE_AWAY"
    assert run_wave(upgrade, fleet)[1] == "c1"


def test_removed_node_does_not_block_its_wave() -> None:
    upgrade, fleet = build("w1 w2")
    upgrade, wave = run_wave(advance_upgrade(upgrade, fleet, 1.0, 0), replace(fleet, roles={"w2": None}))
    assert (upgrade.nodes[0].reason, wave) == ("NODE_REMOVED", "w2")


def test_nodes_of_a_running_restore_wait_while_others_continue() -> None:
    def build_view(phase: str) -> FleetView:
        cluster = Cluster("prod", 1, None, phased=PhasedOperation("id", OperationKind.RESTORE, phase, 0, 0))
        nodes = [Node(name, name, Facts(name)) for name in ("w1", "x1")]
        fleet = Fleet(nodes, [Claim("w1", "prod", NodeRole.WORKER, 0)], {"w1", "x1"})
        return agent_waves.build_fleet_view(fleet, find_busy_agents(fleet, [*list_cluster_activities(cluster, (), ())]))

    restoring = build_view("stage")
    upgrade, wave = run_wave(build("w1 x1")[0], restoring)
    assert (wave, run_wave(upgrade, restoring)[1]) == ("x1", "")
    assert run_wave(upgrade, build_view(AWAITING_CONFIRMATION))[1] == "w1"
    timed_out, _ = run_wave(upgrade, restoring, idle=agent_waves.BUSY_TIMEOUT_SECONDS)
    assert timed_out.nodes[0].reason == "OPERATION_IN_PROGRESS"
