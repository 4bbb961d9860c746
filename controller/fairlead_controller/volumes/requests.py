"""Turns users' requests into volume operations. An operation that is not started is its own preview."""

from __future__ import annotations

import uuid
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import chain

from fairlead_controller.model.backups.volumes import (
    Volume,
    VolumeAction,
    VolumeBackup,
    VolumeInventory,
    VolumeOperation,
    VolumePhase,
)
from fairlead_controller.plan.operations.volume_choice import (
    choose_backup,
    choose_latest_backup,
    describe_unused_volume,
    format_restore_command,
)
from fairlead_controller.plan.operations.volumes import PHASES
from fairlead_controller.reconcile.restored_objects import list_volume_directories
from fairlead_controller.volumes.catalog import get_repository_path
from fairlead_controller.volumes.cluster_access import ClusterAccess, get_claim_path
from fairlead_controller.volumes.damage import choose_repository
from fairlead_controller.volumes.objects import build_claim, convert_to_local, derive_volume
from fairlead_controller.volumes.phases import check_pods_return
from fairlead_controller.volumes.placement import VolumePlacer
from fairlead_wire.errors import FairleadError, Missing, Refused
from fairlead_wire.protocol.volumes import get_copy_path
from fairlead_wire.reasons import Reason

_USE_BACKUP = "To use the backup anyway, run `fairlead volume restore {} --backup {:.12}`."


@dataclass(frozen=True)
class VolumePlanner:
    """Checks requests against a fresh inventory and the nodes. It changes nothing, and raises `FairleadError`."""

    access: ClusterAccess
    inventory: VolumeInventory
    lineage: str
    listed_at: float = 0.0

    @cached_property
    def placer(self) -> VolumePlacer:
        """Chooses the nodes of this request's volumes."""
        return VolumePlacer(self.access, self.inventory)

    def plan_backup(self, claim: str) -> VolumeOperation:
        """Return the operation that backs up and verifies a volume."""
        volume = self._require_volume(claim)
        attempt, node = self.inventory.find_last_attempt(volume), self.access.locate(volume)
        failures = attempt.failures + 1 if attempt and attempt.error else 0
        return replace(self._build(VolumeAction.BACKUP, volume, node), failures=failures)

    async def plan_restore(self, claim: str, backup_id: str = "", into: str = "", node: str = "") -> VolumeOperation:
        """Return the operation that restores a claim's backup, by default into that claim and on its node."""
        command = format_restore_command(self.access.state.cluster.name, claim, into, node)
        repository, backup = choose_backup(self.inventory.list_backups(claim), claim, command, backup_id)
        source = self.inventory.find_volume(into := into or claim)
        volume = source or await self._derive_volume(repository.volume, into)
        if not node and source and source.node in self.access.members:
            node = source.node
        if node:
            await self.placer.reserve({volume: backup.disk_bytes}, node)
        else:
            node = await self.placer.choose_node({volume: backup.disk_bytes})
        operation = await self._plan_switch(VolumeAction.RESTORE, source, volume, node)
        return replace(operation, repository=repository.path, backup=backup)

    async def plan_move(self, claim: str, node: str) -> VolumeOperation:
        """Return the operation that moves a local volume, or binds it if only the target has its directory."""
        volume = self._require_volume(claim)
        if volume.node in ("", node):
            raise Refused(
                f"Volume {claim} is already available on {node}.", "Run `fairlead volume ls` to see its node."
            )
        if not await self.access.has_directory(volume.node, volume) and await self.access.has_directory(node, volume):
            return await self._plan_switch(VolumeAction.REBIND, volume, volume, node)
        self.access.require_node(volume.node)
        return await self._plan_switch(VolumeAction.MOVE, volume, volume, node)

    async def plan_undo(self, claim: str) -> VolumeOperation:
        """Return the operation that brings back the contents from before the latest unconfirmed operation."""
        volume, unconfirmed = self._require_volume(claim), list_unconfirmed(self.inventory.operations, claim)
        if (undone := await _find_previous(self.access, volume, unconfirmed)) is None:
            raise Refused(
                f"The previous contents of volume {claim} are not available on {unconfirmed[-1].source_node}.",
                f"Run `fairlead volume confirm {claim}`, and restore a backup instead.",
                reason=Reason.NO_RESTORE,
            )
        node = self.access.locate(undone.source or volume, undone.node)
        return replace(await self._plan_switch(VolumeAction.UNDO, volume, volume, node), undoes=undone.id)

    async def plan_missing(self) -> tuple[list[VolumeOperation], dict[str, FairleadError]]:
        """Return the operations for all volumes without a directory, and why each other such claim is skipped."""
        directories = await list_volume_directories(self.access.deps.instructions, self.access.state)
        locations = defaultdict(list)
        for directory in chain.from_iterable(directories.values()):
            locations[directory.path].append(directory.node)
        busy = {item.claim for item in self.inventory.operations if item.changes_volume}
        operations, skipped = [], {}
        for volume in self.placer.sort_volumes(item for item in self.inventory.volumes if item.claim not in busy):
            try:
                if await self.access.has_directory(volume.node or await self.placer.choose_node({volume: 0}), volume):
                    continue
                if volume.node and volume.path in locations:
                    operations.append(await self._plan_rebind(volume, sorted(locations[volume.path])))
                    continue
                unlisted = self.access.members.keys() - directories.keys()
                if undo := await self._plan_missed_rollback(volume):
                    self._check_not_moved(volume, unlisted, f"{undo.node} has contents that are newer than any backup.")
                    operations.append(undo)
                    continue
                backups = self.inventory.list_backups(volume.claim, volume.name)
                command = format_restore_command(self.access.state.cluster.name, volume.claim)
                _, backup = choose_latest_backup(backups, volume.claim, command)
                await self._check_no_newer_data(volume, backup)
                self._check_not_moved(volume, unlisted, _USE_BACKUP.format(volume.claim, backup.id))
                operations.append(await self.plan_restore(volume.claim, backup.id))
            except FairleadError as error:
                skipped[volume.claim] = error
        return operations, skipped

    def describe_unused_backups(self) -> Iterator[str]:
        """Yield a note for each volume that has backups, is not in the cluster, and was not restored recently.

        Only a user knows whether such a volume was deleted on purpose, or is newer than a restored etcd snapshot.
        """
        inventory, cluster = self.inventory, self.access.state.cluster.name
        restored = {
            item.repository for item in inventory.operations if item.action is VolumeAction.RESTORE and not item.error
        }
        used = (*inventory.volumes, *(item.volume for item in inventory.repositories if item.path in restored))
        backed_up = {(item.volume.claim, item.volume.name) for item in inventory.repositories if item.backups}
        for claim, name in sorted(backed_up - {(volume.claim, volume.name) for volume in used}):
            command = format_restore_command(cluster, claim)
            is_bound = inventory.find_volume(claim) is not None
            yield from describe_unused_volume(inventory.list_backups(claim), name, command, is_bound)

    async def _plan_rebind(self, volume: Volume, holders: Sequence[str]) -> VolumeOperation:
        """Return a rebind, unless the directory may be outdated, as on a lost server that has rejoined."""
        if len(holders) > 1 or self.inventory.find_last_node(volume) not in (None, holders[0]):
            raise Refused(
                f"Volume {volume.claim} has a directory that may be outdated: {volume.path} on {', '.join(holders)}.",
                f"If it has the current data, run `fairlead volume move {volume.claim} --to NODE`. Otherwise, move the "
                "directory away, and try again.",
                reason=Reason.VOLUME_LOCATION_UNCERTAIN,
            )
        return await self._plan_switch(VolumeAction.REBIND, volume, volume, holders[0])

    async def _plan_missed_rollback(self, volume: Volume) -> VolumeOperation | None:
        """Return an undo if a failed operation left the contents set aside, because their node was lost at the time."""
        backups = [backup for _, backup in self.inventory.list_backups(volume.claim, volume.name) if backup.size]
        for item in reversed(self.inventory.operations):
            if item.target.name != volume.name or item.action is VolumeAction.BACKUP:
                continue
            # The record of a later success expires before that of a failure, but its backups remain.
            if item.phase is not VolumePhase.FAILED or any(backup.created_at > item.updated_at for backup in backups):
                break  # the volume has had other contents since
            if item.has_previous and await self.access.has_directory(item.source_node, volume, item.previous_copy):
                undo = await self._plan_switch(VolumeAction.UNDO, volume, volume, item.source_node)
                return replace(undo, undoes=item.id)
        return None

    async def _check_no_newer_data(self, volume: Volume, backup: VolumeBackup) -> None:
        """Raise `Refused` if an operation has set aside contents that are newer than the backup."""
        operations = [item for item in self.inventory.operations if item.target.name == volume.name]
        newer = [item for item in operations if item.created_at > backup.created_at and not item.is_running]
        if previous := await _find_previous(self.access, volume, newer):
            raise Refused(
                f"{previous.source_node} has contents of volume {volume.claim} that are newer than its backup.",
                f"Run `fairlead volume undo {volume.claim}`. {_USE_BACKUP.format(volume.claim, backup.id)}",
            )
        outsiders = {node.name for node in self.access.state.fleet.nodes} - self.access.members.keys()
        for item in reversed(newer):
            has_copy = item.has_previous and item.phase is not VolumePhase.SUCCEEDED
            if volume.node and has_copy and item.source_node in outsiders:
                raise Refused(
                    f"{item.source_node} has left the cluster, but may have contents of volume {volume.claim} that are "
                    f"newer than its backup, in {get_copy_path(volume.path, item.previous_copy)}.",
                    f"Add the node to the cluster, and try again. {_USE_BACKUP.format(volume.claim, backup.id)}",
                )

    def _check_not_moved(self, volume: Volume, unlisted: set[str], advice: str) -> None:
        """Raise `Refused` if a volume's directory may be on a node whose directories could not be listed."""
        # A lost node explains a missing directory. Then, only the nodes that are known to have had the volume count.
        holders = {item.node for item in self.inventory.operations if item.target.name == volume.name} | {
            item.volume.node for item in self.inventory.repositories if item.volume.name == volume.name
        }
        if volume.node and (nodes := unlisted if volume.node in self.access.members else unlisted & holders):
            raise Refused(
                f"Volume {volume.claim} may have been moved to {min(nodes)}, whose directories cannot be listed.",
                f"Try again when the node is connected or forgotten. {advice}",
                reason=Reason.NODE_AWAY,
            )

    async def _plan_switch(
        self, action: VolumeAction, source: Volume | None, volume: Volume, node: str
    ) -> VolumeOperation:
        if self.access.require_node(node).id not in self.access.placed_ids:
            raise Refused(f"Node {node} is leaving the cluster.", "Choose another node.")
        operation = replace(self._build(action, replace(volume, node=volume.node and node), node), source=source)
        if (
            operation.source_node != node
            and action is not VolumeAction.REBIND
            and await self.access.has_directory(node, volume)
        ):
            raise Refused(
                f"The directory {volume.path} already exists on {node}.",
                "Move it away, or run `fairlead volume restore --missing` if it has the volume's current data.",
            )
        if source is None or not await self.access.has_directory(operation.source_node, source):
            return operation
        check_pods_return(source, await self.access.list_users(source))
        return replace(operation, has_previous=True)

    async def _derive_volume(self, original: Volume, claim: str) -> Volume:
        """Return the volume for a claim that does not exist or is not bound yet."""
        if self.access.is_drill and not original.node:
            original = convert_to_local(original, min(self.access.members))
        uid = uuid.UUID(bytes=self.access.deps.clock.random_bytes(16), version=4)
        volume, path = derive_volume(original, claim, str(uid), self.access.state.cluster), get_claim_path(claim)
        manifest = build_claim(volume)
        if not (live := await self.access.request("GET", path)):
            await self.access.request("POST", f"{path.rpartition('/')[0]}?dryRun=All", manifest)
        elif (
            live["spec"].get("volumeName")
            or live["spec"].get("storageClassName") != manifest["spec"]["storageClassName"]
        ):
            raise Refused(f"Claim {claim} exists, and uses other storage.", "Delete it, or restore into another claim.")
        return volume

    def _require_volume(self, claim: str) -> Volume:
        if (volume := self.inventory.find_volume(claim)) is None:
            raise Missing(
                f"Claim {claim} is not bound to a local or shared volume in cluster {self.access.state.cluster.name}.",
                "Run `fairlead volume ls` to list volumes.",
                reason=Reason.VOLUME_NOT_FOUND,
            )
        return volume

    def _build(self, action: VolumeAction, target: Volume, node: str) -> VolumeOperation:
        clock, cluster = self.access.deps.clock, self.access.state.cluster.name
        repository = choose_repository(get_repository_path(cluster, target, self.lineage), self.inventory.repositories)
        return VolumeOperation(
            clock.random_bytes(6).hex(),
            cluster,
            action,
            PHASES[action][0],
            target,
            node,
            repository=repository,
            created_at=self.listed_at or clock.now(),
            lineage=self.lineage,
        )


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


async def check_contents_remain(access: ClusterAccess, unconfirmed: Sequence[VolumeOperation]) -> None:
    """Raise `FairleadError` if a confirmation may delete the only contents that a claim has left."""
    for volume in (item for item in await access.list_volumes() if item.claim == unconfirmed[-1].claim):
        node = access.locate(volume, unconfirmed[-1].node)
        if not await access.has_directory(node, volume) and await _find_previous(access, volume, unconfirmed):
            raise Refused(
                f"Volume {volume.claim} has no directory on {node}, so its previous contents may be the only copy.",
                f"Run `fairlead volume restore --missing` or `fairlead volume undo {volume.claim}` first.",
            )


async def _find_previous(
    access: ClusterAccess, volume: Volume, operations: Sequence[VolumeOperation]
) -> VolumeOperation | None:
    """Return the newest unconfirmed operation whose previous contents still exist."""
    for item in reversed(operations):
        node = access.locate(item.source or volume, item.node)
        if item.has_previous and not item.is_finished and await access.has_directory(node, volume, item.previous_copy):
            return item
    return None
