"""Derives from the running activities which concerns are probably caused by planned maintenance."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from fairlead_controller.model.activity import Activity, ActivityKind
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.node import Node
from fairlead_controller.model.notifications import ConcernKey, Tier

_HARMLESS_KINDS = (ActivityKind.VOLUME_BACKUP, ActivityKind.PAUSE)
_AGENT_KINDS = (ActivityKind.AGENT_UPGRADE, ActivityKind.FLEET_CA_ROTATION)
"""These activities disconnect agents, but stop no application."""


@dataclass(frozen=True)
class Maintenance:
    """The clusters that are being changed, and the nodes that are out of service on purpose, by name."""

    clusters: frozenset[str] = frozenset()
    nodes: frozenset[str] = frozenset()
    is_fleet_wide: bool = False
    disconnects_agents: bool = False

    def explains(self, key: ConcernKey, tier: Tier) -> bool:
        """Return whether a concern is expected. A change of a cluster does not explain the loss of just any server."""
        if self.is_fleet_wide or key.node in self.nodes:
            return True
        if self.disconnects_agents and tier not in (Tier.SITE, Tier.WORKLOAD):
            return True
        return tier is not Tier.SERVER and key.cluster in self.clusters


def find_maintenance(activities: Sequence[Activity], clusters: Sequence[Cluster], nodes: Sequence[Node]) -> Maintenance:
    """Return the scope of the activities that are making progress, and of an unconfirmed restore of the controller."""
    running = [
        item
        for item in activities
        if item.kind is ActivityKind.DATABASE_RESTORE or not (item.needs_user or item.kind in _HARMLESS_KINDS)
    ]
    disruptive = [item for item in running if item.kind not in _AGENT_KINDS]
    changing = frozenset(item.cluster for item in disruptive if item.cluster)
    operations = (cluster.rolling for cluster in clusters if cluster.name in changing)
    wave_ids = {item.node_id for rolling in operations if rolling for item in rolling.wave}
    out_of_service = frozenset(node.name for node in nodes if node.id in wave_ids or (node.leaves and not node.revoked))
    is_fleet_wide = any(not item.cluster for item in disruptive)
    return Maintenance(changing, out_of_service, is_fleet_wide, any(item.kind in _AGENT_KINDS for item in running))
