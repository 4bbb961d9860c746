"""Derives from the running activities which concerns are probably caused by planned maintenance."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace

from fairlead_controller.model.activity import Activity, ActivityKind
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.concern import Concern
from fairlead_controller.model.node import Node
from fairlead_controller.model.notifications import ConcernKey, Tier
from fairlead_controller.plan.status.checks import QUORUM_LOST, get_tier

_HARMLESS_KINDS = (ActivityKind.VOLUME_BACKUP, ActivityKind.PAUSE)
_AGENT_KINDS = (ActivityKind.AGENT_UPGRADE, ActivityKind.FLEET_CA_ROTATION)
"""These activities disconnect agents, but stop no application."""


@dataclass(frozen=True)
class Maintenance:
    """The clusters that are being changed, and the nodes that are out of service on purpose, by name.

    `rolling` has the clusters of those nodes.
    """

    clusters: frozenset[str] = frozenset()
    nodes: frozenset[str] = frozenset()
    rolling: frozenset[str] = frozenset()
    is_fleet_wide: bool = False
    disconnects_agents: bool = False

    def explains(self, key: ConcernKey, concern: Concern) -> bool:
        """Return whether a concern is expected. A change of a cluster does not explain the loss of just any server."""
        tier = get_tier(key.code)
        if tier is Tier.SITE:
            return concern.displaced_from in self.nodes
        if self.is_fleet_wide or key.node in self.nodes:
            return True
        if self.disconnects_agents and tier is not Tier.WORKLOAD:
            return True
        is_second_failure = key.code == QUORUM_LOST and bool(key.node) and key.cluster in self.rolling
        return key.cluster in self.clusters and tier is not Tier.SERVER and not is_second_failure

    def add_cordons(self, cordons: Collection[ConcernKey], recent: Collection[ConcernKey]) -> Maintenance:
        """Add the cordoned nodes. Only a `recent` cordon explains concerns on the cluster's other nodes."""
        return replace(
            self,
            clusters=self.clusters | {key.cluster for key in recent},
            nodes=self.nodes | {key.node for key in cordons},
            rolling=self.rolling | {key.cluster for key in cordons},
        )


def find_maintenance(activities: Sequence[Activity], clusters: Sequence[Cluster], nodes: Sequence[Node]) -> Maintenance:
    """Return the scope of the activities that are making progress, and of an unconfirmed restore of the controller."""
    running = list(filter(_is_disruptive, activities))
    scopes = frozenset(item.cluster for item in running if item.kind not in _AGENT_KINDS)
    waves = {item.name: item.rolling.wave for item in clusters if item.name in scopes and item.rolling}
    return Maintenance(
        clusters=scopes - {""},
        nodes=_list_out_of_service(nodes, {item.node_id for wave in waves.values() for item in wave}),
        rolling=frozenset(filter(waves.get, waves)),
        is_fleet_wide="" in scopes,
        disconnects_agents=any(item.kind in _AGENT_KINDS for item in running),
    )


def _is_disruptive(activity: Activity) -> bool:
    is_idle = activity.needs_user or activity.kind in _HARMLESS_KINDS
    return activity.kind is ActivityKind.DATABASE_RESTORE or not is_idle


def _list_out_of_service(nodes: Sequence[Node], wave_ids: Collection[str]) -> frozenset[str]:
    return frozenset(node.name for node in nodes if node.id in wave_ids or (node.leaves and not node.revoked))
