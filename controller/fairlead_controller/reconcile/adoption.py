"""Adopts the agents' assignments into a database that is older than they are.

The agent's tasks and files become the node's assignment. The planner then sees the actual state and rolls out the spec
from there in its usual safe order. A certificate is adopted only if the database also planned it, because the
controller signs whatever an assignment lists and an agent must not control that.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace

from fairlead_controller.fleet_state.operation_state import store_operations
from fairlead_controller.model.node import NodeRecovery
from fairlead_controller.plan.catalog import ETCD
from fairlead_controller.plan.placement.etcd_bootstrap import build_bootstrap, format_peer_url
from fairlead_controller.reconcile.recovery import read_reached_states
from fairlead_controller.store.port import Repositories
from fairlead_controller.wiring.ports import AheadAgent
from fairlead_wire.protocol.assignment import Assignment

# Far above the generation of any real fleet. A higher generation reported by an agent is ignored.
MAX_GENERATION = 1_000_000


def adopt_assignment(reported: Assignment, stored: Assignment) -> Assignment:
    """Return an agent's reported assignment as the node's new desired state, with a revision above both inputs.

    Certificates that are not in the stored assignment are dropped.
    """
    planned = set(stored.certificates) if reported.cluster == stored.cluster else set()
    certificates = tuple(spec for spec in reported.certificates if spec in planned)
    return replace(reported, revision=max(reported.revision, stored.revision) + 1, certificates=certificates)


def overlay_reported_assignments(
    assignments: Mapping[str, Assignment], ahead: Mapping[str, AheadAgent]
) -> dict[str, Assignment]:
    """Return the nodes' stored assignments, with the reported one for each agent that is newer than the database.

    A plan that is based on the result shows what will really change.
    """
    reported = {node_id: agent.assignment for node_id, agent in ahead.items() if agent.assignment is not None}
    return {
        node_id: adopt_assignment(reported[node_id], stored) if node_id in reported else stored
        for node_id, stored in assignments.items()
    }


def list_differences(reported: Assignment, stored: Assignment) -> tuple[str, ...]:
    """Return the sorted components and kinds of content in which an agent's assignment differs from the stored one."""
    return tuple(sorted({*_find_differing_components(reported, stored), *_find_differing_kinds(reported, stored)}))


def _find_differing_components(reported: Assignment, stored: Assignment) -> Iterator[str]:
    """Yield the components whose container specs differ between an agent's assignment and the stored one."""
    stored_tasks, reported_tasks = (
        {task.component: task for task in assignment.tasks} for assignment in (stored, reported)
    )
    yield from (
        name
        for name in stored_tasks.keys() | reported_tasks.keys()
        if stored_tasks.get(name) != reported_tasks.get(name)
    )


def _find_differing_kinds(reported: Assignment, stored: Assignment) -> Iterator[str]:
    """Yield each of "files", "objects" and "removals" in which the assignments differ."""
    for kind in ("files", "objects", "removals"):
        if set(getattr(reported, kind)) != set(getattr(stored, kind)):
            yield kind


@dataclass(frozen=True)
class ConfirmationResult:
    """The result of confirming a restored database.

    `changed` is whether there was anything to confirm. `adopted` names the nodes whose assignments were adopted.
    """

    changed: bool
    adopted: tuple[str, ...] = ()


def confirm_restore(repositories: Repositories, ahead: Mapping[str, AheadAgent]) -> ConfirmationResult:
    """Confirm a restored database, taking over the agents' assignments and their highest fleet generation.

    Nodes that have not reported their assignment remain observe-only.
    """
    fleet = repositories.fleets.get()
    if fleet is None:
        return ConfirmationResult(False)
    agents = {node_id: agent for node_id, agent in ahead.items() if agent.assignment is not None}
    for state in list(read_reached_states(repositories, agents)):
        store_operations(repositories, state.cluster)
    generations = [agent.generation for agent in agents.values() if agent.generation <= MAX_GENERATION]
    generation = max([fleet.generation, *generations])
    if fleet.restored_at and fleet.addresses.takeover_host:
        generation += 1  # an abandoned takeover from the same backup must not outrank this one
    confirmed = replace(fleet, generation=generation, restored_at=0.0)
    if confirmed != fleet:
        repositories.fleets.put(confirmed)
    names = tuple(_adopt_assignments(repositories, agents))
    return ConfirmationResult(confirmed != fleet or bool(names), names)


def _adopt_assignments(repositories: Repositories, agents: Mapping[str, AheadAgent]) -> Iterator[str]:
    """Store what each agent reports running as its node's desired state, and yield the names of the nodes."""
    for node_id, agent in agents.items():
        node = repositories.nodes.get(node_id)
        if node is not None and agent.assignment is not None:
            repositories.assignments.put(
                node_id, adopt_assignment(agent.assignment, repositories.assignments.get(node_id))
            )
            if node.recovery is NodeRecovery.REENROLLED and agent.assignment.find_task(ETCD) is None:
                _prevent_empty_cluster(repositories, node_id)
            if node.recovery:
                repositories.nodes.put(replace(node, recovery=NodeRecovery.NONE))
            yield node.name


def _prevent_empty_cluster(repositories: Repositories, node_id: str) -> None:
    """Configure the etcd member of a reinstalled server to join the existing members instead of creating a cluster.

    If no member has data, etcd then fails until a snapshot is restored. An empty cluster would make the surviving
    workers stop all their pods.
    """
    claim = repositories.claims.get(node_id)
    if claim is None or not claim.has_etcd_member:
        return
    member_ids = {
        other.node_id for other in repositories.claims.all() if other.cluster == claim.cluster and other.has_etcd_member
    }
    peers = {node.name: format_peer_url(node.address) for node in repositories.nodes.all() if node.id in member_ids}
    repositories.claims.add(replace(claim, birth=build_bootstrap(peers, joined=True)))
