"""Checks a snapshot before a restore, and finds the objects that the restore would change."""

from __future__ import annotations

from fairlead.api.v1 import restores_pb2
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.model.backups.snapshot import SnapshotRecord
from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.plan.phases.restore_members import list_survivors
from fairlead_controller.plan.phases.restore_versions import get_data_version, is_newer_minor
from fairlead_controller.plan.placement.quorum import get_healthy_member_ids
from fairlead_wire.errors import FairleadError, Refused
from fairlead_wire.protocol.codec import to_message
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.reasons import Reason


async def compare_with_cluster(
    deps: ApiDependencies, state: ClusterState, record: SnapshotRecord
) -> restores_pb2.RestoreChanges:
    """Return the objects that restoring a snapshot would change, or the reason that they are unknown.

    Raises `Refused` if the snapshot is damaged. A node without a healthy etcd member can still detect that.
    """
    running = get_data_version(state.cluster).kubernetes
    if record.kubernetes_version and is_newer_minor(record.kubernetes_version, running):
        reason = f"The etcd of Kubernetes {running} cannot read a snapshot of {record.kubernetes_version}."
        return restores_pb2.RestoreChanges(unavailable_reason=reason)
    healthy_ids = get_healthy_member_ids(state)
    nodes = [node for node in list_survivors(state) if Capability.SNAPSHOT_VERIFICATION in node.facts.capabilities]
    if not nodes:
        return restores_pb2.RestoreChanges(unavailable_reason="No reachable control plane node can read the cluster.")
    node = min(nodes, key=lambda node: node.id not in healthy_ids)
    try:
        comparison = await deps.backups.compare(record, node.id)
    except FairleadError as error:
        if error.reason == Reason.SNAPSHOT_DAMAGED:
            raise
        return restores_pb2.RestoreChanges(unavailable_reason=error.message)
    if comparison.failure:
        raise _build_damaged_error(record, comparison.failure)
    if not comparison.is_complete:
        return restores_pb2.RestoreChanges(unavailable_reason=f"The etcd member on {node.name} could not be read.")
    deleted, reverted, recreated = (
        [to_message(group, restores_pb2.ChangedObjects) for group in groups]
        for groups in (comparison.deleted, comparison.reverted, comparison.recreated)
    )
    return restores_pb2.RestoreChanges(deleted=deleted, reverted=reverted, recreated=recreated)


def _build_damaged_error(record: SnapshotRecord, failure: str) -> Refused:
    return Refused(
        f"Snapshot {record.name} cannot be restored: {failure.rstrip('.')}. Nothing was changed.",
        f"Choose another snapshot from `fairlead snapshot ls {record.cluster}`, or check this one again with "
        f"`fairlead snapshot verify {record.name}`.",
        reason=Reason.SNAPSHOT_DAMAGED,
    )
