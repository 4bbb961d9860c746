"""Plans `volume restore --missing`, which binds each claim without a directory to its newest contents."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from fairlead_controller.model.backups.volumes import Volume, VolumeAction, VolumeCopy
from fairlead_controller.plan.operations.restore.volumes import VolumeDirectory, build_found_volume, get_storage_root
from fairlead_controller.plan.operations.volume_choice import (
    StoredBackup,
    describe_shrink,
    describe_unused_volume,
    format_restore_command,
)
from fairlead_controller.plan.operations.volume_locations import Location, Newest, find_current, locate_newest
from fairlead_controller.plan.operations.volume_recovery import choose_recovery
from fairlead_controller.volumes.cluster.disks import DiskListing
from fairlead_controller.volumes.planning.requests import Group, VolumePlanner
from fairlead_wire.errors import FairleadError, Missing, Refused
from fairlead_wire.protocol.volumes import VOLUME_DIRECTORY, get_copy_path
from fairlead_wire.reasons import Reason


async def plan_missing(
    planner: VolumePlanner,
    ignores_unreachable: bool = False,
    empty_claims: Collection[str] = (),
    accepts_shrunk: bool = False,
) -> tuple[list[Group], dict[str, FairleadError]]:
    """Return the operations for all volumes without their newest contents, and why each other such claim is skipped.

    Each of `empty_claims` gets an empty volume if no disk and no backup has its contents.
    """
    lost = await list_lost_volumes(planner)
    planner = replace(
        planner,
        inventory=replace(planner.inventory, volumes=(*planner.inventory.volumes, *lost)),
        lost_claims=frozenset(volume.claim for volume in lost),
        searches_fleet=True,
    )
    for claim in empty_claims:
        planner.require_volume(claim)
    recovery = _Recovery(planner, await planner.list_disks(), ignores_unreachable, empty_claims, accepts_shrunk, [], {})
    handled = {item.claim for item in planner.inventory.operations if item.changes_volume}
    for volume in planner.placer.sort_volumes(planner.inventory.volumes):
        if volume.claim not in handled and not recovery.is_in_place(volume):
            group = [member for member in await planner.list_group(volume) if member.claim not in handled]
            handled |= {member.claim for member in group}
            await recovery.plan_group(group)
    return recovery.groups, recovery.skipped


async def list_lost_volumes(planner: VolumePlanner) -> list[Volume]:
    """Return the volumes whose PersistentVolume is gone. A move deletes it for a moment, and can be interrupted."""
    access = planner.access
    existing = {item["metadata"]["name"] for item in await access.list_objects("persistentvolumes")}
    recorded = {(item.volume.claim, item.volume.name): item.volume for item in planner.inventory.repositories}
    volumes = []
    for item in await access.list_objects("persistentvolumeclaims"):
        claim = f"{item['metadata']['namespace']}/{item['metadata']['name']}"
        name = item["spec"].get("volumeName")
        if not name or name in existing or "deletionTimestamp" in item["metadata"]:
            continue
        directory = f"{name}_{claim.replace('/', '_')}"
        is_local = (item["spec"].get("storageClassName") or "").startswith("local-path")
        if (claim, name) in recorded:
            volumes.append(recorded[claim, name])
        elif is_local and VOLUME_DIRECTORY.fullmatch(directory):
            guess = VolumeDirectory(0.0, min(access.members), f"{get_storage_root(access.state.cluster)}/{directory}")
            volumes.append(Volume(claim, name, guess.node, guess.path, manifest=build_found_volume(guess)))
    return volumes


def describe_unused_backups(planner: VolumePlanner) -> Iterator[str]:
    """Yield a note for each volume that has backups, is not in the cluster, and was not restored recently.

    Only a user knows whether such a volume was deleted on purpose, or is newer than a restored etcd snapshot.
    """
    inventory = planner.inventory
    restored = {
        item.repository for item in inventory.operations if item.action is VolumeAction.RESTORE and not item.error
    }
    used = (*inventory.volumes, *(item.volume for item in inventory.repositories if item.path in restored))
    backed_up = {(item.volume.claim, item.volume.name) for item in inventory.repositories if item.backups}
    for claim, name in sorted(backed_up - {(volume.claim, volume.name) for volume in used}):
        command = format_restore_command(planner.access.state.cluster.name, claim)
        is_bound = inventory.find_volume(claim) is not None
        yield from describe_unused_volume(inventory.list_backups(claim), name, command, is_bound)


def describe_shrunk_volumes(planner: VolumePlanner, groups: Sequence[Group]) -> Iterator[str]:
    """Yield a warning for each planned restore of a backup that is much smaller than an earlier one."""
    for operation in (item for group in groups for item in group):
        if operation.backup:
            command = format_restore_command(planner.access.state.cluster.name, operation.claim)
            yield from describe_shrink(planner.inventory.list_backups(operation.claim), operation.backup, command)


@dataclass(frozen=True)
class _Recovery:
    """Collects the planned groups and the skipped claims."""

    planner: VolumePlanner
    disks: DiskListing
    ignores_unreachable: bool
    empty_claims: Collection[str]
    accepts_shrunk: bool
    groups: list[Group]
    skipped: dict[str, FairleadError]

    def is_in_place(self, volume: Volume) -> bool:
        return volume.claim not in self.planner.lost_claims and self._locate(volume).newest is Newest.IN_PLACE

    async def plan_group(self, group: Sequence[Volume]) -> None:
        """Plan the claims of one pod. If the contents of one are in doubt, the user decides for all."""
        missing = [volume for volume in group if not self.is_in_place(volume)]
        try:
            copies = {volume: copy for volume in missing if (copy := self._choose_copy(volume))}
            self._check_partners_unchanged(copies, [volume for volume in group if volume not in missing])
            absent = [volume for volume in missing if volume not in copies]
            empty = [item for item in absent if item.claim in self.empty_claims and not self._list_backups(item)]
            backups = self._choose_backups([volume for volume in absent if volume not in empty])
            returns = [await self.planner.plan_return(volume, copy) for volume, copy in copies.items()]
            restores = await self.planner.plan_downloads(backups, empty=empty)
            self.groups.extend([await self.planner.join(part) for part in (returns, restores) if part])
        except FairleadError as error:
            for volume in missing:
                self.skipped.setdefault(volume.claim, error)

    def _locate(self, volume: Volume) -> Location:
        has_unlisted_nodes = bool(self._list_unlisted_nodes(volume)) and not self.ignores_unreachable
        return locate_newest(volume, self.disks.list_copies(volume), self._list_backups(volume), has_unlisted_nodes)

    def _list_unlisted_nodes(self, volume: Volume) -> set[str]:
        """Return the unlisted nodes that may have the volume: any member, and the former members that have had it."""
        former = {volume.node, *(record.volume.node for record, _ in self._list_backups(volume)[:1])}
        unlisted = self.disks.errors.keys() & {*self.planner.access.members, *former}
        return unlisted | self._list_unlisted_holders(volume) if volume.node else set()

    def _list_unlisted_holders(self, volume: Volume) -> set[str]:
        """Return the unavailable nodes that have copies of a volume, or may have its only ones."""
        has_copies = any(record.holder for record, _ in self._list_backups(volume))
        unknown = (item for item in self.planner.inventory.holders if not item.was_listed)
        known = {item.holder for item in self.planner.unavailable_copies if item.volume.name == volume.name}
        return known | {item.name for item in unknown if item.is_member or not has_copies}

    def _list_backups(self, volume: Volume) -> list[StoredBackup]:
        return self.planner.inventory.list_backups(volume.claim, volume.name)

    def _choose_copy(self, volume: Volume) -> VolumeCopy | None:
        """Return the copy with the newest contents, or None if a backup has them. Raises `Refused` if in doubt."""
        if volume.node in self.disks.errors and volume.node in ("", *self.planner.access.members):
            raise self.disks.errors[volume.node]
        location = self._locate(volume)
        match location.newest:
            case Newest.IN_PLACE:
                return find_current(volume, self.disks.list_copies(volume))
            case Newest.IN_BACKUP:
                return None
            case Newest.IN_COPY if location.copies[0].is_in_cluster:
                return location.copies[0]
            case Newest.UNREACHABLE:
                raise Refused(
                    f"Node {min(self._list_unlisted_nodes(volume))} may have the newest contents of volume "
                    f"{volume.claim}, but its directories cannot be listed.",
                    "Try again when the node is connected or forgotten. To continue without it, run "
                    "`fairlead volume restore --missing --ignore-unreachable`.",
                    reason=Reason.NODE_AWAY,
                )
        raise self._build_choice_error(volume, location)

    def _build_choice_error(self, volume: Volume, location: Location) -> Refused:
        places = [f"{get_copy_path(volume.path, item.name)} on {item.node or 'the share'}" for item in location.copies]
        return Refused(
            f"The newest contents of volume {volume.claim} may be in {' or '.join(places) or 'a backup'}.",
            " ".join(self._list_choices(volume, location)),
            reason=Reason.VOLUME_LOCATION_UNCERTAIN,
        )

    def _list_choices(self, volume: Volume, location: Location) -> Iterator[str]:
        cluster = self.planner.access.state.cluster.name
        move = f"fairlead volume move {volume.claim} --cluster {cluster} --to"
        is_in_use = location.newest is Newest.DIVERGED
        if location.copies:
            copy = location.copies[0]
            if not copy.is_in_cluster:
                yield f"To use them, add {copy.node} to the cluster, and try again."
            elif not copy.node or (is_in_use and copy.node == volume.node):
                yield f"To use them, run `fairlead volume undo {volume.claim} --cluster {cluster}`."
            else:
                yield f"To use them, run `{move} {'NODE' if len(location.copies) > 1 else copy.node}`."
        if backups := [backup for _, backup in self._list_backups(volume) if backup.size]:
            newest = max(backups, key=lambda backup: backup.generation)
            command = format_restore_command(cluster, volume.claim)
            yield f"To use the backup, run `{command} --backup {newest.id[:12]}`."
        if is_in_use and volume.node:
            yield f"To keep the contents that are in use, run `{move} {volume.node}`."

    def _check_partners_unchanged(self, copies: Mapping[Volume, VolumeCopy], partners: Sequence[Volume]) -> None:
        """Raise `Refused` if an interrupted operation has installed the new contents of only some claims."""
        generations = {copy.generation for copy in copies.values() if copy.name and copy.generation}
        for partner in partners:
            if any(copy.name and copy.generation in generations for copy in self.disks.list_copies(partner)):
                raise Refused(
                    f"An interrupted operation has replaced volume {partner.claim}, but not all volumes of its pod.",
                    f"Run `fairlead volume undo {partner.claim}` to return all of them to their previous contents.",
                    reason=Reason.VOLUME_LOCATION_UNCERTAIN,
                )

    def _choose_backups(self, volumes: Sequence[Volume]) -> dict[str, StoredBackup]:
        chosen: dict[str, StoredBackup] = {}
        for volume in volumes:
            command = format_restore_command(self.planner.access.state.cluster.name, volume.claim)
            if found := choose_recovery(self.planner.inventory, volume, "" if self.accepts_shrunk else command):
                chosen[volume.claim] = found
            else:  # A claim without backups, such as a cache, does not block its partners.
                self.skipped[volume.claim] = self._build_loss_error(volume)
        return chosen

    def _build_loss_error(self, volume: Volume) -> Missing:
        access = self.planner.access
        command = f"fairlead volume restore --missing --empty {volume.claim} --cluster {access.state.cluster.name}"
        if self.ignores_unreachable:
            command += " --ignore-unreachable"
        next_step = f"To start its pods with an empty volume, run `{command}`."
        is_node_lost = volume.node not in ("", *access.members)
        if is_node_lost:
            next_step += f" To keep the data instead, repair {volume.node}, and add it to the cluster again."
        if holders := ", ".join(sorted(self._list_unlisted_holders(volume) - {volume.node})):
            next_step = f"First try to reconnect {holders}, which may have a copy. {next_step}"
        place = f"{volume.path} on {volume.node}" if is_node_lost else volume.path
        return Missing(
            f"Volume {volume.claim} has no backup and no copy, and its data was only in {place}.",
            next_step,
            reason=Reason.VOLUME_BACKUP_NOT_FOUND,
        )
