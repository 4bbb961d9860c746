"""Decides which agents are upgraded next, and when an agent upgrade has finished.

Each platform starts with one canary. Free nodes and workers follow in waves, then control plane nodes one at a time.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from math import ceil

from fairlead_controller.model.agent_upgrade import AgentBuild, AgentUpgrade, NodeState, NodeUpgrade, UpgradeState
from fairlead_controller.model.node import Fleet, Node, NodeRole
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.reasons import Reason

WAVE_FRACTION = 0.1
MIN_WAVE_NODES, MAX_WAVE_NODES = 2, 50
RECONNECT_TIMEOUT_SECONDS = 60.0
"""How long the last nodes may be unreachable before they are skipped. Agents need time after a controller restart."""
BUSY_TIMEOUT_SECONDS = 1800.0
UNREACHABLE_MESSAGE = "The node is unreachable. Run `fairlead fleet agents upgrade` again when it is connected."
MANUAL_UPGRADE_MESSAGE = (
    "The agent is too old to upgrade itself. Upgrade it manually once: run `fairlead node token create`, then run "
    "`docker rm -f fairlead-agent` and the printed command on the server. If fairlead-agent.service starts the agent, "
    "also change the image tag in that unit."
)
_ORDER_BY_ROLE = {None: 0, NodeRole.WORKER: 1, NodeRole.CONTROL_PLANE: 2}
_LAST = _ORDER_BY_ROLE[NodeRole.CONTROL_PLANE]


@dataclass(frozen=True)
class FleetView:
    """The fleet as an agent upgrade sees it. All keys are node IDs.

    `roles` has every node, with None for a free node. `busy` names the activity that a node's agent waits for.
    """

    roles: Mapping[str, NodeRole | None]
    reachable: Collection[str]
    busy: Mapping[str, str] = field(default_factory=dict)


def build_fleet_view(fleet: Fleet, busy: Mapping[str, str]) -> FleetView:
    """Return the view of a fleet, without its revoked nodes."""
    roles = {claim.node_id: claim.role for claim in fleet.claims}
    return FleetView({node.id: roles.get(node.id) for node in fleet.nodes if not node.revoked}, fleet.reachable, busy)


def select_node(node: Node, builds: Mapping[str, AgentBuild], reachable: Collection[str]) -> NodeUpgrade:
    """Return a node's initial progress: pending, or skipped with the reason."""
    pending = NodeUpgrade(node.id, node.name, node.platform)
    if node.id not in reachable:
        return skip_node(pending, Reason.NODE_AWAY, UNREACHABLE_MESSAGE)
    if Capability.AGENT_UPGRADE not in node.facts.capabilities:
        return skip_node(pending, Reason.AGENT_TOO_OLD, MANUAL_UPGRADE_MESSAGE)
    if node.platform not in builds:
        message = (
            f"The fleet registry does not have the image for {node.platform}. Import a bundle from `fairlead images "
            f"bundle create --platform {node.platform}`."
        )
        return skip_node(pending, Reason.IMAGE_NOT_FOUND, message)
    return pending


def skip_node(node: NodeUpgrade, reason: str, message: str) -> NodeUpgrade:
    """Return the progress of a node that the upgrade continues without."""
    return replace(node, state=NodeState.SKIPPED, wave=0, reason=str(reason), message=message)


def estimate_waves(upgrade: AgentUpgrade, fleet: FleetView) -> AgentUpgrade:
    """Number the waves that the pending nodes are in if every node succeeds."""
    pending, wave = _sort_nodes(upgrade.list_nodes(NodeState.PENDING), fleet), upgrade.wave
    proven = {node.platform for node in upgrade.list_nodes(NodeState.UPGRADED, NodeState.UPGRADING)}
    numbered: dict[str, NodeUpgrade] = {}
    while chosen := _choose_wave(pending, proven, fleet, len(upgrade.nodes)):
        wave += 1
        proven.add(chosen[0].platform)
        numbered |= {node.node_id: replace(node, wave=wave) for node in chosen}
        pending = [node for node in pending if node.node_id not in numbered]
    return upgrade.replace_nodes(*numbered.values())


def advance_upgrade(upgrade: AgentUpgrade, fleet: FleetView, now: float, idle_seconds: float) -> AgentUpgrade:
    """Start the next wave or finish the upgrade, unless a wave is still running.

    `idle_seconds` is how long this controller has seen no node change its state.
    """
    unfinished = upgrade.list_nodes(NodeState.PENDING, NodeState.UPGRADING)
    removed = (node for node in unfinished if node.node_id not in fleet.roles)
    upgrade = upgrade.replace_nodes(
        *(skip_node(node, Reason.NODE_REMOVED, "The node was removed.") for node in removed)
    )
    if upgrade.list_nodes(NodeState.UPGRADING):
        return upgrade
    pending = _sort_nodes(upgrade.list_nodes(NodeState.PENDING), fleet)
    if upgrade.list_nodes(NodeState.FAILED, NodeState.ROLLED_BACK):
        return finish_upgrade(upgrade, UpgradeState.FAILED, now)
    if not pending:
        return finish_upgrade(upgrade, UpgradeState.SUCCEEDED, now)
    if upgrade.cancel_requested:
        return finish_upgrade(upgrade, UpgradeState.CANCELED, now)
    chosen = _choose_startable_wave(upgrade, pending, fleet)
    if not chosen:
        return upgrade.replace_nodes(*(_wait_or_skip(node, fleet, idle_seconds) for node in pending))
    wave = upgrade.wave + 1
    started = (replace(node, state=NodeState.UPGRADING, wave=wave, message="") for node in chosen)
    return estimate_waves(replace(upgrade, wave=wave).replace_nodes(*started), fleet)


def finish_upgrade(upgrade: AgentUpgrade, state: UpgradeState, now: float) -> AgentUpgrade:
    """Return the upgrade in a final state. Nodes that have not finished are listed as pending."""
    unfinished = upgrade.list_nodes(NodeState.PENDING, NodeState.UPGRADING)
    pending = (replace(node, state=NodeState.PENDING, wave=0, message="") for node in unfinished)
    return replace(upgrade, state=state, ended_at=now).replace_nodes(*pending)


def _choose_startable_wave(
    upgrade: AgentUpgrade, pending: Sequence[NodeUpgrade], fleet: FleetView
) -> Sequence[NodeUpgrade]:
    """Return the next wave of the sorted pending nodes, or no nodes if the upgrade must wait."""
    available = [node for node in pending if node.node_id in fleet.reachable and node.node_id not in fleet.busy]
    proven = {node.platform for node in upgrade.list_nodes(NodeState.UPGRADED)}
    chosen = _choose_wave(available, proven, fleet, len(upgrade.nodes))
    # A worker that is still reconnecting goes before a control plane node.
    is_control_plane_next = any(_get_order(node, fleet) == _LAST for node in chosen)
    unreachable = (node for node in pending if node.node_id not in fleet.reachable)
    is_worker_reconnecting = any(_get_order(node, fleet) < _LAST for node in unreachable)
    return () if is_control_plane_next and is_worker_reconnecting else chosen


def _wait_or_skip(node: NodeUpgrade, fleet: FleetView, idle_seconds: float) -> NodeUpgrade:
    """Return a pending node with what it waits for, or skip the node after the timeout."""
    if node.node_id not in fleet.reachable:
        if idle_seconds >= RECONNECT_TIMEOUT_SECONDS:
            return skip_node(node, Reason.NODE_AWAY, UNREACHABLE_MESSAGE)
        return replace(node, message="Waiting for the agent to connect.")
    if operation := fleet.busy.get(node.node_id):
        if idle_seconds >= BUSY_TIMEOUT_SECONDS:
            message = f"The node is part of {operation}. Run `fairlead fleet agents upgrade` again afterward."
            return skip_node(node, Reason.OPERATION_IN_PROGRESS, message)
        return replace(node, message=f"Waiting for {operation}.")
    return replace(node, message="")


def _get_order(node: NodeUpgrade, fleet: FleetView) -> int:
    return _ORDER_BY_ROLE[fleet.roles.get(node.node_id)]


def _sort_nodes(nodes: Iterable[NodeUpgrade], fleet: FleetView) -> list[NodeUpgrade]:
    return sorted(nodes, key=lambda node: (_get_order(node, fleet), node.name))


def _choose_wave(
    pending: Sequence[NodeUpgrade], proven: Collection[str], fleet: FleetView, total: int
) -> Sequence[NodeUpgrade]:
    """Return the next wave of sorted nodes. `proven` has the platforms on which the image has passed a trial."""
    others = [node for node in pending if fleet.roles.get(node.node_id) is not NodeRole.CONTROL_PLANE]
    canaries = [node for node in others if node.platform not in proven]
    size = min(max(ceil(total * WAVE_FRACTION), MIN_WAVE_NODES), MAX_WAVE_NODES)
    return canaries[:1] or others[:size] or pending[:1]
