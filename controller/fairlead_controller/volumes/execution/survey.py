"""Compares the disks with the PersistentVolumes and the stored operations, and repairs what needs no decision.

A survey runs after the controller's start, a node's return, an etcd restore and a volume operation, and otherwise every
hour. A survey also runs when a volume's directory disappears from the measured sizes. A confirmation or an undo runs
one if no copy is known.

A survey deletes nothing, and never touches a directory that a claim is bound to.

- An outdated directory, as on a lost server that has returned, is set aside before an etcd restore can bind it.
- A copy that no operation explains gets a `recovery` operation, so that `volume confirm` and `volume undo` work on it.
- A claim that is not bound to its newest contents is reported.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace

from fairlead_controller.model.addons import LOCAL_STORAGE, SHARED_STORAGE, get_enabled_addons
from fairlead_controller.model.backups.volumes import (
    STAGED_PREFIX,
    Volume,
    VolumeAction,
    VolumeCopy,
    VolumeInventory,
    VolumeOperation,
)
from fairlead_controller.model.cluster_state import Cluster, ClusterPhase
from fairlead_controller.model.volume_usage import VolumeDirectory
from fairlead_controller.plan.operations.volume_locations import (
    Newest,
    compute_next_generation,
    list_superseded,
    locate_newest,
)
from fairlead_controller.reconcile.volume_copies import set_aside
from fairlead_controller.store.port import Repositories
from fairlead_controller.volumes.cluster.cluster_access import ClusterAccess
from fairlead_controller.volumes.planning.missing_volumes import list_lost_volumes
from fairlead_controller.volumes.planning.requests import VolumePlanner

INTERVAL_SECONDS = 3600.0
FOLLOW_UP_SECONDS = 120.0
"""The interval while a claim is misplaced, or a node could not be listed."""


@dataclass
class Survey:
    """The findings of a survey. `changes`, `nodes` and `restore_id` are what it saw, and make the next one due."""

    changes: Sequence[VolumeOperation]
    nodes: frozenset[str]
    restore_id: str
    listed_at: float
    interval: float = INTERVAL_SECONDS
    misplaced: list[str] = field(default_factory=list)
    recoveries: list[VolumeOperation] = field(default_factory=list)
    superseded: list[tuple[Volume, VolumeCopy]] = field(default_factory=list)
    tied: list[Volume] = field(default_factory=list)
    """These have directories on several nodes, none with a generation."""

    def is_current(self, access: ClusterAccess, operations: Iterable[VolumeOperation]) -> bool:
        """Return whether no new survey is due."""
        is_recent = 0 <= access.deps.clock.now() - self.listed_at < self.interval
        has_same_nodes = _list_reachable(access) <= self.nodes <= access.members.keys()
        has_same_data = self.restore_id == _get_restore_id(access.state.cluster)
        return is_recent and has_same_nodes and has_same_data and self.changes == list_changes(operations)


def may_have_volumes(cluster: Cluster, listing: VolumeInventory) -> bool:
    """Return whether a cluster runs a storage add-on, or has kept volumes from one."""
    is_enabled = not get_enabled_addons(cluster).isdisjoint((LOCAL_STORAGE, SHARED_STORAGE))
    return (is_enabled or bool(listing.volumes)) and cluster.phase is ClusterPhase.ACTIVE


def has_lost_directory(
    volumes: Iterable[Volume], before: Iterable[VolumeDirectory], after: Iterable[VolumeDirectory]
) -> bool:
    """Return whether a volume's directory has disappeared between two measurements, as when its disk is unmounted."""
    lost = {(item.node, item.path) for item in before} - {(item.node, item.path) for item in after}
    return any((volume.node, volume.path) in lost for volume in volumes)


def list_changes(operations: Iterable[VolumeOperation]) -> list[VolumeOperation]:
    """Return the operations that can rename directories."""
    return [item for item in operations if item.action is not VolumeAction.BACKUP]


async def survey_disks(planner: VolumePlanner) -> Survey:
    """List the disks of a cluster's nodes. This changes nothing."""
    access = planner.access
    changes = list_changes(planner.inventory.operations)
    survey = Survey(changes, _list_reachable(access), _get_restore_id(access.state.cluster), planner.listed_at)
    disks = await planner.list_disks()
    busy = {item.claim for item in changes if item.is_running}
    survey.misplaced += [volume.claim for volume in await list_lost_volumes(planner) if volume.claim not in busy]
    for volume in planner.inventory.volumes:
        if volume.claim not in busy and volume.node not in disks.errors:
            await _survey_volume(planner, volume, disks.list_copies(volume), survey)
    if survey.superseded:
        survey.interval = 0.0  # the next survey finds the new copies
    elif survey.misplaced or survey.tied or survey.nodes & disks.errors.keys():
        survey.interval = FOLLOW_UP_SECONDS
    return survey


async def _survey_volume(planner: VolumePlanner, volume: Volume, copies: Sequence[VolumeCopy], survey: Survey) -> None:
    """Add the findings about one volume's copies to a survey."""
    for copy in _list_unexplained(copies, survey.changes):
        # The claim can have been deleted since its listing. Otherwise, the next survey records the copy.
        if abs(copy.deleted_at - survey.listed_at) > FOLLOW_UP_SECONDS / 2:
            survey.recoveries.append(await _build_recovery(planner, volume, copy))
    backups = planner.inventory.list_backups(volume.claim, volume.name)
    if locate_newest(volume, copies, backups).newest is not Newest.IN_PLACE:
        survey.misplaced.append(volume.claim)
        return
    if not planner.access.supports_copies(*(copy.node for copy in copies)):
        return
    survey.superseded += [(volume, copy) for copy in list_superseded(copies)]
    directories = [copy for copy in copies if not copy.name]
    has_generations = any(copy.generation for copy in copies)
    if len(directories) > 1 and not has_generations:
        survey.tied.append(volume)


async def repair_disks(access: ClusterAccess, survey: Survey) -> None:
    """Rename and mark directories. No operation may have started since the survey, or start during this call."""
    for volume, copy in survey.superseded:
        await set_aside(access.deps.instructions, access.members[copy.node], volume.path, copy)
    # Only the directory in use is marked. If the nodes share a disk, the others are the same directory, and stay.
    for volume in survey.tied:
        generation = compute_next_generation((), access.deps.clock.now())
        await access.run_step(volume.node, volume, rename_to="", generation=generation)


def list_own_recoveries(stored: Repositories, survey: Survey) -> list[VolumeOperation]:
    """Omit the copies of another cluster's operations. A cloned cluster sees the original's shared file system."""
    recoveries = []
    for recovery in survey.recoveries:
        owners = map(stored.volume_operations.get, {recovery.id, recovery.id.removeprefix(STAGED_PREFIX)})
        if all(owner.cluster == recovery.cluster for owner in owners if owner):
            recoveries.append(recovery)
    return recoveries


def _list_unexplained(copies: Iterable[VolumeCopy], operations: Iterable[VolumeOperation]) -> Iterator[VolumeCopy]:
    explained = {"", *(item.previous_copy for item in operations if not item.is_finished)}
    return (copy for copy in copies if copy.name not in explained)


async def _build_recovery(planner: VolumePlanner, volume: Volume, copy: VolumeCopy) -> VolumeOperation:
    group = await planner.list_group(volume, writable_only=False)
    origin = "staged" if copy.is_staged else copy.generation or copy.node
    return replace(
        planner.build(VolumeAction.RECOVERY, volume, planner.access.locate(volume)),
        id=copy.operation_id,
        source=replace(volume, node=copy.node),
        has_previous=True,
        # An undo prefers the latest operation, and takes the copies that a pod has used together.
        created_at=copy.generation / 1000,
        group=f"{group[0].claim}:{origin}",
        generation=copy.generation,
    )


def _list_reachable(access: ClusterAccess) -> frozenset[str]:
    return frozenset(name for name, node in access.members.items() if node.id in access.state.fleet.reachable)


def _get_restore_id(cluster: Cluster) -> str:
    return cluster.phased.operation_id if cluster.phased else ""
