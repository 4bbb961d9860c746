"""Derives the effects of a change from its placement, so that commands with the same effect have the same conflicts.

The removal of an unreachable node is a repair, and so is a promotion to the control plane. An activity may itself wait
for that repair, so only a restore prevents it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass

from fairlead_controller.model.cluster_state import Cluster, ClusterState
from fairlead_controller.model.node import Node
from fairlead_controller.model.pools import get_pool_runtime
from fairlead_controller.model.security.settings import resolve_security
from fairlead_controller.plan.operations.conflicts import Request
from fairlead_controller.plan.operations.lifecycle import adopts_running_version
from fairlead_controller.plan.placement.relabeling import PlacementChange, compare_revisions


@dataclass(frozen=True)
class Effect:
    """One consequence of a change. `action` describes it in errors, and `node` names the only node that it affects."""

    request: Request
    action: str = ""
    node: str = ""


def build_removal_effect(node: Node, reachable: Collection[str]) -> Effect:
    """Return the effect of a node that leaves its cluster."""
    request = Request.REMOVE_NODE if node.id in reachable else Request.REPAIR_NODE
    return Effect(request, f"remove {node.name} from its cluster", node.name)


def list_placement_effects(before: Cluster, changes: Iterable[PlacementChange]) -> Iterator[Effect]:
    """Yield the effects on the nodes that leave a cluster, or that change their pool or their pod runtime."""
    for change in changes:
        name = change.node.name
        if change.new is None:
            yield build_removal_effect(change.node, change.fleet.reachable)
        elif change.old is not None and change.old.role is change.new.role:
            if change.old.pool != change.new.pool:
                yield Effect(Request.CHANGE_POOL, f"move {name} to another pool", name)
            old_runtime = get_pool_runtime(before.spec.spec, change.old.pool)
            new_runtime = get_pool_runtime(change.cluster.spec.spec, change.new.pool)
            # A volume operation can wait for a node that only the reversal of a failed conversion repairs.
            if old_runtime != new_runtime and before.conversion is None:
                yield Effect(Request.START_ROLLING, f"change the pod runtime of {name}")


def list_revision_effects(newest: Cluster, planned: ClusterState) -> Iterator[Effect]:
    """Yield the effects of a planned revision. One that lets a restored database catch up with its nodes has none."""
    if planned.fleet.unconfirmed or adopts_running_version(newest, planned):
        return
    if newest.rolling is None and planned.cluster.rolling is not None:
        yield Effect(Request.START_ROLLING, f"start the {planned.cluster.rolling.kind}")
    if resolve_security(newest).encrypts_secrets != resolve_security(planned.cluster).encrypts_secrets:
        yield Effect(Request.START_ROLLING, "change the encryption of Secrets")
    if planned.cluster.revision != newest.revision:
        yield from list_placement_effects(newest, compare_revisions(newest, planned.cluster, planned.fleet))
