"""Finds the previous contents that operations keep, and checks that a confirmation may delete them."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from fairlead_controller.model.backups.volumes import Volume, VolumeAction, VolumeOperation, VolumePhase
from fairlead_controller.plan.operations.volume_groups import list_group
from fairlead_controller.plan.operations.volume_locations import Newest, locate_newest
from fairlead_controller.volumes.cluster import disks
from fairlead_controller.volumes.cluster.cluster_access import ClusterAccess, get_claim_path
from fairlead_wire.errors import Refused
from fairlead_wire.kubernetes.object_fields import get_field
from fairlead_wire.reasons import Reason


def list_unconfirmed(operations: Iterable[VolumeOperation], claim: str) -> list[VolumeOperation]:
    """Return the operations that keep previous contents of a claim, oldest first. Raises `Refused` if none does."""
    if unconfirmed := [
        item for item in operations if item.claim == claim and item.phase is VolumePhase.AWAIT_CONFIRMATION
    ]:
        return unconfirmed
    raise Refused(
        f"Volume {claim} has no restore or move that awaits confirmation.",
        "Run `fairlead volume ls` to see the state of each volume.",
        reason=Reason.NO_RESTORE,
    )


def list_confirmed_together(operations: Sequence[VolumeOperation], claim: str) -> list[VolumeOperation]:
    """Return a claim's unconfirmed operations with those of its partners, whose contents are useless alone.

    The copy of a returned server needs its own confirmation. A script that confirms its move must not delete it.
    """
    unconfirmed = list_unconfirmed(operations, claim)
    requested = [item for item in unconfirmed if item.action is not VolumeAction.RECOVERY]
    members = (member for item in requested or unconfirmed for member in list_group(operations, item))
    return [item for item in dict.fromkeys(members) if item.phase is VolumePhase.AWAIT_CONFIRMATION]


def choose_undone(operations: Iterable[VolumeOperation], claim: str, is_member: bool) -> VolumeOperation | None:
    """Return the operation that `volume undo` cancels or reverts. A scheduled backup or copy comes last.

    Only an admin can use the contents that a survey has found.
    """
    unfinished = (
        item
        for item in operations
        if item.claim == claim and not item.is_finished
        if item.action is not VolumeAction.RECOVERY or not (is_member or item.is_running)
    )
    return min(unfinished, key=lambda item: (not item.changes_volume, item.is_running), default=None)


def find_confirmed_with_partner(operations: Iterable[VolumeOperation], claim: str) -> VolumeOperation | None:
    """Return a claim's operation if it needs no confirmation because its group has been confirmed."""
    with_previous = [item for item in operations if item.claim == claim and item.has_previous]
    if any(item.changes_volume or item.phase is VolumePhase.AWAIT_CONFIRMATION for item in with_previous):
        return None
    if not with_previous:
        return None
    latest = with_previous[-1]
    return latest if latest.group and not latest.error else None


async def check_contents_remain(access: ClusterAccess, unconfirmed: Sequence[VolumeOperation]) -> None:
    """Raise `FairleadError` if a confirmation may delete the only or the newest contents of a claim."""
    volumes = {volume.claim: volume for volume in await access.list_volumes()}
    for claim in sorted({item.claim for item in unconfirmed}):
        operations = [item for item in unconfirmed if item.claim == claim]
        if claim in volumes:
            is_at_risk = await _is_at_risk(access, volumes[claim], operations)
        else:  # the claim was deleted, or has lost its PersistentVolume
            live = await access.request("GET", get_claim_path(claim))
            is_at_risk = get_field(live, "spec", "volumeName") == operations[-1].target.name
        if is_at_risk:
            raise Refused(
                f"The previous contents of volume {claim} may be its only or its newest contents.",
                "Run `fairlead volume restore --missing` first.",
                reason=Reason.VOLUME_LOCATION_UNCERTAIN,
            )


async def _is_at_risk(access: ClusterAccess, volume: Volume, operations: Sequence[VolumeOperation]) -> bool:
    node = access.locate(volume, operations[-1].node)
    if not await access.has_directory(node, volume):
        return any([await _has_previous(access, volume, item) for item in operations])
    names = {node, *(item.source_node for item in operations)} & access.members.keys()
    listing = await disks.list_disks(access, [volume], [access.members[name] for name in sorted(names)], operations)
    if error := listing.errors.get(volume.node):
        raise error
    copies = listing.list_copies(volume)
    generation = max((copy.generation for copy in copies), default=0)
    for item in operations:
        if item.source_node in listing.errors and item.generation > generation:
            raise listing.errors[item.source_node]  # the node would delete the newer copy when it returns
    return locate_newest(volume, copies, ()).newest is Newest.DIVERGED


async def find_previous(
    access: ClusterAccess, volume: Volume, operations: Sequence[VolumeOperation]
) -> VolumeOperation | None:
    """Return the newest operation to whose previous contents a volume can return."""
    for item in reversed(operations):
        if not item.keeps_staged_copy and await _has_previous(access, volume, item):
            return item
    return None


async def _has_previous(access: ClusterAccess, volume: Volume, operation: VolumeOperation) -> bool:
    node = access.locate(operation.source or volume, operation.node)
    return await access.has_directory(node, volume, operation.previous_copy)
