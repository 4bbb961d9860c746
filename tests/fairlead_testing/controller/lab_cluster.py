"""Stores a cluster named `lab` and its operations in the same way as the API."""

from __future__ import annotations

from collections.abc import Mapping

from fairlead_controller.model.cluster_spec import ClusterSpec
from fairlead_controller.model.cluster_state import ClusterPhase
from fairlead_controller.model.event import Event
from fairlead_controller.model.operation import Operation, OperationKind
from fairlead_controller.pki.cluster import ensure_cluster_pki
from fairlead_controller.store.port import Repositories
from fairlead_controller.wiring.ports import Clock


def build_lab_spec(name: str = "lab", **overrides: object) -> ClusterSpec:
    """Build a spec with one control plane node and the given overrides."""
    body = {"kubernetes": "v1.37.2", "controlPlane": {"count": 1}, **overrides}
    return ClusterSpec.model_validate(
        {"apiVersion": "fairlead/v1", "kind": "Cluster", "metadata": {"name": name}, "spec": body}
    )


def accept_revision(
    repositories: Repositories, spec: ClusterSpec, clock: Clock, files: Mapping[str, str] | None = None
) -> Operation:
    """Store the cluster's next revision with its CAs and event, and return the apply operation."""
    cluster = repositories.clusters.add_revision(spec, "spec", files or {}, clock.now())
    ensure_cluster_pki(repositories, spec.name, clock)
    return _start_operation(repositories, spec.name, OperationKind.APPLY, cluster.revision, clock)


def accept_deletion(repositories: Repositories, name: str, clock: Clock, destroy_data: bool = False) -> Operation:
    """Mark the cluster as deleting, record the event and return the delete operation."""
    cluster = repositories.clusters.get(name)
    assert cluster is not None
    repositories.clusters.set_phase(name, ClusterPhase.DELETING, destroy_data)
    return _start_operation(repositories, name, OperationKind.DELETE, cluster.revision, clock)


def _start_operation(
    repositories: Repositories, name: str, kind: OperationKind, revision: int, clock: Clock
) -> Operation:
    event_kind = "revision-accepted" if kind is OperationKind.APPLY else "deletion-accepted"
    event = repositories.events.append(Event(event_kind, "Accepted.", name, principal="admin"), clock.now())
    operation = Operation(f"op-{event.id}", name, kind, revision, cause_id=event.id, created_at=clock.now())
    repositories.operations.add(operation)
    return operation
