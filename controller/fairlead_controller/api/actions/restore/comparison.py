"""Checks a snapshot before a restore, and finds the objects that the restore would change."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import chain

from fairlead.api.v1 import restores_pb2
from fairlead_controller.api.actions.live_objects import list_objects
from fairlead_controller.api.actions.restore.preview import Comparison, PlannedRestore
from fairlead_controller.api.actions.restore.workload_images import (
    SnapshotImages,
    check_snapshot_images,
    list_pushed_repositories,
)
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.model.backups.snapshot import SnapshotKind, SnapshotRecord
from fairlead_controller.model.security.keys import KeyName
from fairlead_controller.plan.addresses import join_families
from fairlead_controller.plan.operations.restore.restore_members import (
    can_reconcile,
    has_rolled_back_apiserver,
    list_survivors,
)
from fairlead_controller.plan.operations.restore.restore_versions import get_data_version, is_newer_minor
from fairlead_controller.plan.operations.restore.volumes import add_directories, copy_live_volumes
from fairlead_controller.plan.placement.quorum import get_reported_healthy_ids
from fairlead_controller.reconcile.restored_objects import list_volume_directories
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import FairleadError, Refused
from fairlead_wire.protocol.actions import Reconciliation
from fairlead_wire.protocol.codec import to_message
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.reasons import Reason

_UNCHECKED = (
    "Without a comparison, the snapshot's Service CIDR is not checked, and the pruned objects and suspended Jobs are "
    "not listed.",
)


def is_from_this_cluster(repositories: Repositories, record: SnapshotRecord) -> bool:
    """Return whether a snapshot is neither imported nor from a deleted cluster, so that the spec describes it."""
    revision = repositories.clusters.get_revision(record.cluster)
    is_newer = revision is not None and record.created_at >= revision.first_accepted_at
    return is_newer and record.kind is not SnapshotKind.IMPORTED


async def add_reconciliation(deps: ApiDependencies, planned: PlannedRestore, prunes: bool) -> PlannedRestore:
    """Return a restore that adjusts the restored objects, unless the agent of a member is too old for that."""
    state, previous = planned.state, planned.state.cluster.phased
    if not can_reconcile(state, planned.member_ids):
        return planned
    try:
        planned = _choose_first_member(planned)
    except Refused:
        if planned.record is None:  # Without quorum, no spec can be corrected, and the objects are nearly current.
            return planned
        raise
    volumes, listed_at = tuple[str, ...](), 0.0
    if previous and previous.is_running and previous.restore.reconciliation:
        volumes = previous.restore.reconciliation.volumes
    if get_reported_healthy_ids(state) and not volumes:
        with suppress(FairleadError):  # the directories on the nodes stand in for the list
            volumes = tuple(copy_live_volumes(await list_objects(deps, state.cluster.name, "persistentvolumes")))
            listed_at = deps.clock.now()
    key_ids = tuple(version.id for version in state.pki.rings[KeyName.SERVICE_ACCOUNT].trusted)
    settings = Reconciliation(prunes, planned.record is None, volumes, key_ids)
    phased = replace(
        planned.phased, restore=replace(planned.phased.restore, reconciliation=settings, volumes_listed_at=listed_at)
    )
    return replace(planned, phased=phased, restored=replace(planned.restored, phased=phased))


def _choose_first_member(planned: PlannedRestore) -> PlannedRestore:
    """Put a member first whose API server can be recreated for the reconciliation. Raises `Refused` if none can."""

    phased, is_rolled_back = planned.phased, partial(has_rolled_back_apiserver, planned.state)
    member_ids = tuple(sorted(phased.restore.member_ids, key=is_rolled_back))
    # A version change keeps the spec's options, so it repairs only the failure of an unfinished version change.
    change, previous = phased.version_change, planned.state.cluster.phased
    is_repaired = change and (change.rolling or (previous and previous.is_running and previous.version_change))
    if member_ids and is_rolled_back(member_ids[0]) and not is_repaired:
        raise Refused(
            "The restored objects cannot be reconciled, because the API server's latest update has failed.",
            "If etcd has quorum, apply a corrected spec first. To risk repeated Jobs and empty volumes instead, run "
            f"`fairlead backup snapshot restore {phased.restore.snapshot} --skip-reconciliation`.",
            reason=Reason.CHANGES_PENDING,
        )
    return replace(planned, phased=replace(phased, restore=replace(phased.restore, member_ids=member_ids)))


async def compare_with_cluster(deps: ApiDependencies, planned: PlannedRestore, record: SnapshotRecord) -> Comparison:
    """Return the objects that restoring a snapshot would change, the reconciliation's effects and the missing images.

    Raises `Refused` if the snapshot is damaged or does not suit the spec. That check needs no healthy etcd member.
    """
    state, restore = planned.state, planned.phased.restore
    running = get_data_version(state.cluster).kubernetes
    if record.kubernetes_version and is_newer_minor(record.kubernetes_version, running):
        return _build_unchecked(
            f"The etcd of Kubernetes {running} cannot read a snapshot of {record.kubernetes_version}."
        )
    healthy_ids = get_reported_healthy_ids(state)
    nodes = [node for node in list_survivors(state) if Capability.SNAPSHOT_VERIFICATION in node.facts.capabilities]
    if not nodes:
        return _build_unchecked("No reachable control plane node can read the cluster.")
    node = min(nodes, key=lambda node: node.id not in healthy_ids)
    if restore.reconciliation is not None:
        restore = add_directories(restore, chain(*(await list_volume_directories(deps.instructions, state)).values()))
    repositories = list_pushed_repositories(deps.images, state.cluster)
    try:
        comparison = await deps.backups.compare(record, node.id, restore.reconciliation, repositories)
    except FairleadError as error:
        if error.reason == Reason.SNAPSHOT_DAMAGED:
            raise
        return _build_unchecked(error.message)
    if comparison.failure:
        raise _build_damaged_error(record, comparison.failure)
    if comparison.service_cidr not in ("", services := join_families(state.cluster.spec.spec.network.service_cidrs)):
        raise Refused(
            f"Cannot restore snapshot {record.name}: its Services use {comparison.service_cidr}, and cluster "
            f"{record.cluster} uses {services}. Nothing was changed.",
            f"Restore it into a cluster that was created with `network: {{services: [{comparison.service_cidr}]}}`.",
            reason=Reason.SNAPSHOT_INCOMPATIBLE,
        )
    images = check_snapshot_images(deps.images, comparison.workload_images)
    if restore.reconciliation is None:
        images = SnapshotImages(unchecked_reason="The snapshot's objects are read only for their reconciliation.")
    if not comparison.is_complete:
        changes = restores_pb2.RestoreChanges(unavailable_reason=f"The etcd member on {node.name} could not be read.")
        return Comparison(changes, comparison.effects, images)
    deleted, reverted, recreated = (
        [to_message(group, restores_pb2.ChangedObjects) for group in groups]
        for groups in (comparison.deleted, comparison.reverted, comparison.recreated)
    )
    changes = restores_pb2.RestoreChanges(deleted=deleted, reverted=reverted, recreated=recreated)
    return Comparison(changes, comparison.effects, images)


def _build_unchecked(reason: str) -> Comparison:
    images = SnapshotImages(unchecked_reason=reason)
    return Comparison(restores_pb2.RestoreChanges(unavailable_reason=reason), _UNCHECKED, images)


def _build_damaged_error(record: SnapshotRecord, failure: str) -> Refused:
    return Refused(
        f"Snapshot {record.name} cannot be restored: {failure.rstrip('.')}. Nothing was changed.",
        f"Choose another snapshot from `fairlead backup snapshot ls {record.cluster}`, or check this one again with "
        f"`fairlead backup snapshot verify {record.name}`.",
        reason=Reason.SNAPSHOT_DAMAGED,
    )
