"""Copies the directories of deleted volumes one last time, and discards them. `plan.operations.final_copies` decides.

The disks and the repositories have all state, so an interrupted round is simply repeated. Only the claims are
remembered in memory: a deleted claim is no longer listed, and one that was never copied has no record.

A directory that cannot be copied stays for a week. It is discarded sooner if its own disk is short of space.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from posixpath import basename, dirname

import structlog

from fairlead_controller.backups.dependencies import BackupDependencies
from fairlead_controller.model.backups.volume_coverage import NoBackupReason
from fairlead_controller.model.backups.volumes import Volume, VolumeAction, VolumeCopy, VolumeInventory
from fairlead_controller.model.event import Event
from fairlead_controller.plan.operations.copy_expiry import UNUSED_SECONDS
from fairlead_controller.plan.operations.copy_placement import choose_urgent_holder, get_copy_settings
from fairlead_controller.plan.operations.final_copies import (
    Deletion,
    Step,
    choose_step,
    describe_final_copy,
    is_overdue,
    select_deleted,
)
from fairlead_controller.plan.operations.restore.volumes import get_storage_root
from fairlead_controller.reconcile.volume_copies import list_copies_on_node
from fairlead_controller.volumes.cluster.cluster_access import ClusterAccess
from fairlead_controller.volumes.cluster.tenant_errors import ClaimRefused
from fairlead_controller.volumes.cluster.usage import MAX_SMALL_CLUSTER_NODES
from fairlead_controller.volumes.planning.requests import VolumePlanner
from fairlead_controller.volumes.repositories.catalog import VolumeCatalog
from fairlead_controller.volumes.repositories.repository import DISCARD_TIMEOUT_SECONDS, ResticRepository
from fairlead_controller.volumes.repositories.rest_server import Grant
from fairlead_wire.errors import FairleadError
from fairlead_wire.protocol.volumes import COPIES_DIRECTORY, get_copy_path
from fairlead_wire.reasons import Reason
from fairlead_wire.util.cancellation import is_cancelled

RETRY_SECONDS = 300.0
_log = structlog.get_logger(__name__)


@dataclass
class FinalCopier:
    """Handles the deleted volumes of one cluster. `list_current` raises `FairleadError` if nothing may be deleted."""

    deps: BackupDependencies
    list_current: Callable[[], Awaitable[VolumePlanner]]
    require_catalog: Callable[[str], Awaitable[VolumeCatalog]]
    lock: Callable[[str], asyncio.Lock]
    grants: dict[tuple[str, str], Grant]
    _listed: dict[str, tuple[Volume, float]] = field(default_factory=dict)
    """Each volume with the time at which it was last listed, by `_get_key`."""
    _handled: frozenset[VolumeCopy] = frozenset()
    _handled_at: float = 0.0

    def remember(self, listing: VolumeInventory) -> None:
        """Note the listed claims. An ephemeral volume is deleted with each pod, and gets no copy."""
        now = self.deps.clock.now()
        self._listed = {key: item for key, item in self._listed.items() if now - item[1] < UNUSED_SECONDS}
        self._listed |= {_get_key(item.path): (item, now) for item in listing.volumes if item.node}
        for item in listing.unsupported:
            if item.reason is NoBackupReason.EPHEMERAL:
                self._listed[item.name] = Volume(item.claim, item.name, item.node, "", mode="false"), now

    async def run_round(self, access: ClusterAccess, inventory: VolumeInventory) -> None:
        """Handle the directories if one is new, or if a retry is due. Raises `FairleadError`."""
        self.remember(inventory)
        # The measurements show which nodes of a large cluster have any copies.
        with_copies = {item.node for item in inventory.directories if item.name == COPIES_DIRECTORY}
        nodes = with_copies if len(access.members) > MAX_SMALL_CLUSTER_NODES else access.members
        directories = [item for item in await self._list_directories(access, inventory, nodes) if item.deleted_at]
        is_recent = 0 <= self.deps.clock.now() - self._handled_at < RETRY_SECONDS
        if not directories or (is_recent and self._handled.issuperset(directories)):
            return
        planner = await self.list_current()
        deletions = self._identify(planner.full_inventory, directories)
        handled = set(directories)
        # A long upload must not delay the space that the other directories free.
        for deletion in sorted(deletions, key=lambda item: self._choose(planner, item, deletions) is Step.COPY):
            failure = None
            if self._choose(planner, deletion, deletions) is Step.COPY:
                failure = await self._try_copy(planner, deletion, deletions)
                planner = await self.list_current()
            step = self._choose(planner, deletion, deletions)
            if step is Step.WAIT:
                handled.remove(deletion.directory)
            elif step is not Step.LEAVE:
                try:
                    await self._settle(planner.access, deletion, deletions, step, failure)
                except FairleadError as error:
                    _log.warning("cannot discard the directory of a deleted volume", error=error.message)
        self._handled = frozenset(handled)
        self._handled_at = self.deps.clock.now()

    async def check_copied(self, planner: VolumePlanner, claim: str) -> None:
        """Raise `Refused` if a restore would miss the last writes of a deleted claim, which are not copied yet."""
        inventory = planner.full_inventory
        known = list(self._list_known(inventory).values())
        if planner.tenant:  # A member must not learn of the volumes of other or earlier namespaces.
            known = [item for item in known if item.namespace_uid == inventory.find_namespace_uid(item.namespace) != ""]
        deleted = [item for item in known if item.claim == claim and item.name != inventory.find_volume_name(claim)]
        listed = await self._list_directories(planner.access, inventory, {item.node for item in deleted})
        deletions = self._identify(inventory, select_deleted(inventory, deleted, listed))
        own = (item for item in deletions if item.volume in deleted)
        if any(self._choose(planner, item, deletions) in (Step.WAIT, Step.COPY) for item in own):
            raise ClaimRefused(
                f"Volume {claim} was deleted, and the copy of its last contents is not finished. That copy needs "
                "a server with enough free space.",
                "Try again in a minute. To restore an earlier copy instead, select it with `--backup`.",
                Reason.OPERATION_IN_PROGRESS,
            )

    def _list_known(self, inventory: VolumeInventory) -> dict[str, Volume]:
        """Return the last known state of each local volume, by `_get_key`."""
        records = sorted(inventory.repositories, key=lambda item: [copy.created_at for copy in item.backups[:1]])
        stored = (*(item.target for item in inventory.operations), *(item.volume for item in records))
        known = {_get_key(volume.path): volume for volume in stored if volume.node}
        return known | {key: volume for key, (volume, _) in self._listed.items()}

    def _identify(self, inventory: VolumeInventory, directories: Iterable[VolumeCopy]) -> list[Deletion]:
        known = self._list_known(inventory)
        volumes = ((item, known.get(_get_key(item.volume))) for item in directories)
        return [Deletion(item, volume and replace(volume, node=item.node)) for item, volume in volumes]

    async def _list_directories(
        self, access: ClusterAccess, inventory: VolumeInventory, nodes: Iterable[str]
    ) -> list[VolumeCopy]:
        """Return the directories on those of these nodes that respond, in the order of their deletion."""
        roots = {dirname(volume.path) for volume in self._list_known(inventory).values() if volume.path}
        if access.state.cluster.spec.spec.addons.local_storage:
            roots.add(get_storage_root(access.state.cluster))
        directories: list[VolumeCopy] = []

        async def add(name: str, root: str) -> None:
            with suppress(FairleadError):
                directories.extend(
                    await list_copies_on_node(self.deps.instructions, access.require_node(name), root, False)
                )

        await asyncio.gather(*(add(name, root) for name in sorted(nodes) for root in sorted(roots)))
        return sorted(directories, key=lambda item: item.deleted_at)

    def _choose(self, planner: VolumePlanner, deletion: Deletion, deletions: Sequence[Deletion]) -> Step:
        cluster = planner.access.state.cluster
        return choose_step(cluster, planner.full_inventory, deletion, deletions, self.deps.clock.now())

    async def _try_copy(
        self, planner: VolumePlanner, deletion: Deletion, deletions: Sequence[Deletion]
    ) -> FairleadError | None:
        """Create and verify a final copy, and return the error if that fails."""
        access, inventory = planner.access, planner.full_inventory
        volume, name = deletion.volume, deletion.directory.name
        assert volume is not None
        details = describe_final_copy(access.state.cluster, inventory, deletion, deletions, self.deps.clock.now())
        try:
            holder = choose_urgent_holder(inventory, [volume])
            path = planner.build(VolumeAction.BACKUP, volume, volume.node, holder).repository
            async with self.lock(path):
                repository = ResticRepository(
                    access, await self.require_catalog(holder), path, self.grants, lambda _: None
                )
                try:
                    record = await repository.prepare(volume.node, volume, name)
                    if not any(item.signature == name and not item.is_damaged for item in record.backups):
                        parent = None if record.is_suspect else next(iter(record.backups), None)
                        await repository.back_up_copy(volume.node, volume, name, parent, **details)
                finally:
                    if not is_cancelled():
                        await repository.close()
                await repository.verify(volume.node, volume, get_copy_settings(access.state.cluster))
        except FairleadError as error:
            return error
        return None

    async def _settle(
        self,
        access: ClusterAccess,
        deletion: Deletion,
        deletions: Sequence[Deletion],
        step: Step,
        failure: FairleadError | None,
    ) -> None:
        """Discard a directory that is no longer needed, or that can no longer stay."""
        directory = deletion.directory
        target = Volume("", "", directory.node, directory.volume)
        subject = f"the deleted volume in {get_copy_path(directory.volume, directory.name)} on {directory.node}"
        if failure and directory not in self._handled:
            await self._record(
                access, directory, "volume-final-copy-failed", f"Cannot copy {subject}. {failure.message}"
            )
            if failure.reason != Reason.DISK_FULL:
                return  # One more attempt is worth the wait, even on a full disk.
        if step is not Step.DISCARD:
            clock = await self.deps.store.read(lambda stored: stored.expiry_clock.get())
            cutoff = clock.advance_to(self.deps.clock.now()).time - UNUSED_SECONDS
            is_short = (await access.run_step(directory.node, target, measure_space=True)).usable_bytes < 0
            if not (is_short or is_overdue(deletion, deletions, cutoff)):
                return
        await access.run_step(directory.node, target, DISCARD_TIMEOUT_SECONDS, copy=directory.name, discard=True)
        if step is not Step.DISCARD:
            await self._record(access, directory, "volume-final-copy-abandoned", f"Discarded {subject} without a copy.")

    async def _record(self, access: ClusterAccess, directory: VolumeCopy, kind: str, message: str) -> None:
        event = Event(kind, message, access.state.cluster.name, directory.node)
        await self.deps.store.write(lambda stored: stored.events.append(event, self.deps.clock.now()))
        self.deps.feed.publish("events")


def _get_key(path: str) -> str:
    """Return the start of a directory's name, which is the name of the PersistentVolume that it was created for."""
    return basename(path).partition("_")[0]
