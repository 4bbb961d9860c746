"""Forgets the autoscaled nodes whose servers have vanished. Any doubt keeps a node, which `status` then reports."""

from __future__ import annotations

import asyncio

import structlog

from fairlead_controller.api.access import CallContext, current_call
from fairlead_controller.api.actions.forget_node import NodeForgetter
from fairlead_controller.api.actions.live_objects import list_objects
from fairlead_controller.api.actions.node_impact import QUERY_TIMEOUT_SECONDS, inspect_departure
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.model.node import Node, NodeRole
from fairlead_controller.plan.placement.vanished_nodes import GRACE_SECONDS, select_vanished
from fairlead_controller.store.port import Repositories
from fairlead_controller.volumes.cluster.drill import is_drill
from fairlead_wire.errors import FairleadError
from fairlead_wire.kubernetes.object_fields import get_list
from fairlead_wire.security.identity import Principal, Role

ROUND_SECONDS = 300.0
PRINCIPAL = Principal("system:autoscaled-nodes", Role.ADMIN)
"""The caller in events. No user can have this name."""
_log = structlog.get_logger(__name__)


class AutoscaledNodes:
    """The background worker that runs `fairlead node forget` for vanished nodes."""

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps = deps
        self._forgetter = NodeForgetter(deps)
        self._started_at = deps.clock.now()

    async def run(self) -> None:
        """Run rounds until canceled."""
        while True:
            await asyncio.sleep(ROUND_SECONDS)
            await self.run_round()

    async def run_round(self) -> None:
        """Forget each vanished node that has no volumes."""
        deps = self._deps
        now = deps.clock.now()
        if now - self._started_at < GRACE_SECONDS:  # The agents may not have found this controller yet.
            return
        nodes = await deps.store.read(_list_nodes)
        connected = deps.sessions.get_connected_ids()
        last_seen = {
            **await deps.store.read(lambda stored: stored.nodes.get_last_seen()),
            **deps.sessions.get_last_seen(),
        }
        silent_since = {
            node.id: last_seen.get(node.id) or node.enrolled_at for node in nodes if node.id not in connected
        }
        current_call.set(CallContext(PRINCIPAL, "", "", deps.clock.random_bytes(6).hex(), now + ROUND_SECONDS))
        for node in select_vanished(nodes, silent_since, now):
            try:
                if await self._is_disposable(node):
                    await self._forgetter.forget(node.name, node.id)
            except FairleadError as error:
                _log.info("cannot forget a vanished node", node=node.name, error=error.message)

    async def _is_disposable(self, node: Node) -> bool:
        """Return whether a node has no etcd member, no volumes and no running kubelet. Raises `FairleadError`."""
        membership = await self._forgetter.preview(node.name, node.id)
        if membership.role is NodeRole.CONTROL_PLANE or node.lost:
            return False
        if membership.cluster is not None:
            selector = f"metadata.name={node.name}"
            live = await list_objects(self._deps, membership.cluster.name, "nodes", field_selector=selector)
            conditions = (condition for item in live for condition in get_list(item, "status", "conditions"))
            if any(item["type"] == "Ready" and item["status"] != "Unknown" for item in conditions):
                return False
        impact = await inspect_departure(self._deps, node, QUERY_TIMEOUT_SECONDS)
        return not (impact.volumes or impact.only_copies or impact.unknown)


def _list_nodes(repositories: Repositories) -> list[Node]:
    """Return the fleet's nodes, or none in a drill or while a restore of the database is unconfirmed."""
    fleet = repositories.fleets.get()
    if fleet is None or fleet.restored_at or is_drill(repositories):
        return []
    return [node for node in repositories.nodes.all() if not node.revoked]
