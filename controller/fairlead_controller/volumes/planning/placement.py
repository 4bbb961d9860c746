"""Places restored volumes on nodes, by free disk space and the scheduling rules of their pods.

The scheduler cannot choose, because a restored volume pins its pods before they can be scheduled.

A `VolumePlacer` serves one request, one call at a time. It lists each resource and measures each disk at most once, and
remembers its placements, so that later volumes see the space and the pods of earlier ones. Concurrent requests can
plan with the same space. The agent therefore checks again before it writes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from posixpath import dirname

from fairlead_controller.model.backups.volumes import Volume, VolumeInventory, VolumePhase
from fairlead_controller.volumes.cluster.cluster_access import ClusterAccess
from fairlead_controller.volumes.planning.node_choice import RESOURCES, ClusterLayout, parse_layout
from fairlead_wire.display.formatting import format_size
from fairlead_wire.errors import FairleadError, Refused, Unreachable
from fairlead_wire.protocol.disk_margin import OUT_OF_INODES
from fairlead_wire.reasons import Reason

MEASURE_TIMEOUT_SECONDS = 30.0
MAX_LISTED_NODES = 5


@dataclass(frozen=True)
class _Placement:
    volume: Volume
    node: str
    size: int


@dataclass(frozen=True)
class _Disk:
    """The space that remains after the running restores. It is unknown after an error, and with an older agent."""

    usable_bytes: int | None = None
    error: FairleadError | None = None


class VolumePlacer:
    """Chooses and checks nodes. `sizes` always has volumes that share a node, with the disk space that each needs."""

    def __init__(self, access: ClusterAccess, inventory: VolumeInventory) -> None:
        self._access = access
        self._inventory = inventory
        self._layout: ClusterLayout | None = None
        self._disks: dict[tuple[str, str], _Disk] = {}
        self._placements: dict[str, _Placement] = {}

    def sort_volumes(self, volumes: Iterable[Volume]) -> list[Volume]:
        """Return volumes in the best order for placement: those that keep their node, and then the largest."""
        return sorted(volumes, key=lambda item: (item.node not in self._access.members, -self._estimate_size(item)))

    async def choose_node(self, sizes: Mapping[Volume, int]) -> str:
        """Return the best node for volumes, and reserve their space. Raises `FairleadError` if none can store them.

        A volume's own node is preferred. The choice leaves space for the other lost volumes of the same pods.
        Scheduling rules that cannot be met do not keep data from being restored: `explain_unsuitable` reports them.
        """
        layout = await self._read_layout()
        sizes = {**self._list_lost_partners(layout, sizes), **sizes}
        claims = {volume.claim for volume in sizes if volume.node}
        # A drill checks the data, usually on fewer servers than the pods require.
        rejections = {} if self._access.is_drill else await asyncio.to_thread(layout.find_rejections, claims)
        spare, errors = await self._measure_nodes(sizes, self._access.members.keys() - rejections.keys())
        may_return = any(isinstance(error, Unreachable) for error in errors.values())
        if not spare and not may_return:
            spare, errors = await self._measure_nodes(sizes, self._access.members)
        if not spare:
            raise _build_no_node_error(sizes, errors)
        node = await asyncio.to_thread(layout.choose_best, claims, spare, self._list_preferred_nodes(layout, sizes))
        self._record(sizes, node)
        return node

    async def reserve(self, sizes: Mapping[Volume, int], node: str) -> None:
        """Reserve space on a node that the caller has chosen. Raises `Refused` if the volumes are known not to fit."""
        error = (await self._compute_remainder(sizes, node)).error
        if error and error.reason == Reason.DISK_FULL:
            raise error
        self._record(sizes, node)

    async def explain_unsuitable(self, volumes: Collection[Volume], node: str) -> str:
        """Return a warning if volumes may not fit on a node, or their pods cannot run there. Otherwise it is empty."""
        layout = await self._read_layout()
        rejections = await asyncio.to_thread(layout.find_rejections, {item.claim for item in volumes if item.node})
        warnings = []
        if node in rejections:
            warnings.append(f"Node {node} {rejections[node]}. The pod may stay Pending.")
        # A move reserves nothing and is not refused, because its volume may have shrunk since the newest backup.
        sizes = {item: self._estimate_size(item) or 1 for item in volumes if item.claim not in self._placements}
        error = (await self._compute_remainder(sizes, node)).error if sizes else None
        if error and error.reason == Reason.DISK_FULL:
            warnings.append(f"{error.message} This is an estimate. If the data does not fit, the move rolls back.")
        return " ".join(warnings)

    def _record(self, sizes: Mapping[Volume, int], node: str) -> None:
        for volume, size in sizes.items():
            self._placements[volume.claim] = _Placement(volume, node, size)

    async def _read_layout(self) -> ClusterLayout:
        inventory = self._inventory
        members = self._access.members
        if self._layout is None:
            objects = {resource: await self._access.list_objects(resource) for resource in RESOURCES}
            managed = (*inventory.volumes, *(item.volume for item in inventory.repositories))
            self._layout = await asyncio.to_thread(parse_layout, objects, members, {item.claim for item in managed})
        incoming = (item.target for item in inventory.operations if item.changes_volume and not item.error)
        locations = {item.claim: item.node for item in (*inventory.volumes, *incoming) if item.node in members}
        locations |= {claim: item.node for claim, item in self._placements.items() if item.volume.node}
        return replace(self._layout, locations=locations)

    def _list_lost_partners(self, layout: ClusterLayout, volumes: Iterable[Volume]) -> dict[Volume, int]:
        claims = {volume.claim for volume in volumes if volume.node}
        lost = {
            item.claim: item for item in self._inventory.volumes if item.node and item.claim not in layout.locations
        }
        partners = layout.list_linked_claims(claims, lost) - claims
        return {lost[claim]: self._estimate_size(lost[claim]) for claim in sorted(partners)}

    def _list_preferred_nodes(self, layout: ClusterLayout, volumes: Collection[Volume]) -> set[str]:
        preferred = {volume.node for volume in volumes}
        if not layout.list_pods({volume.claim for volume in volumes}):
            # An unknown pod, such as an operator's, may use several volumes of its namespace and former node.
            origins = {(volume.node, volume.namespace) for volume in volumes}
            preferred |= {
                item.node for item in self._placements.values() if (item.volume.node, item.volume.namespace) in origins
            }
        return preferred

    def _estimate_size(self, volume: Volume) -> int:
        return next((backup.disk_bytes for _, backup in self._inventory.list_backups(volume.claim, volume.name)), 0)

    async def _measure_nodes(
        self, sizes: Mapping[Volume, int], nodes: Collection[str]
    ) -> tuple[dict[str, int], dict[str, FairleadError]]:
        """Return the spare bytes of each node that can store the volumes, and the error of each other node."""
        names = sorted(nodes)
        disks = await asyncio.gather(*(self._compute_remainder(sizes, name) for name in names))
        spare = {name: disk.usable_bytes or 0 for name, disk in zip(names, disks, strict=True) if not disk.error}
        errors = {name: disk.error for name, disk in zip(names, disks, strict=True) if disk.error}
        return spare, errors

    async def _compute_remainder(self, sizes: Mapping[Volume, int], node: str) -> _Disk:
        """Estimate the space that would remain on a node's fullest disk, or why the node cannot store the volumes."""
        placements = self._placements | {item.claim: _Placement(item, node, size) for item, size in sizes.items()}
        remainders = []
        for root, volume in {dirname(item.path): item for item in sizes}.items():
            if (node, root) not in self._disks:
                self._disks[node, root] = await self._measure_disk(node, volume)
            disk = self._disks[node, root]
            if disk.usable_bytes is None:
                return disk
            planned = (item for item in placements.values() if _is_on_disk(item.volume, item.node, node, root))
            planned_bytes = sum(item.size for item in planned)
            missing_bytes = planned_bytes - disk.usable_bytes
            if missing_bytes > 0 and any(sizes.values()):
                lacks_inodes = disk.usable_bytes == OUT_OF_INODES
                amount = "more free inodes" if lacks_inodes else f"{format_size(missing_bytes)} more free space"
                return _Disk(error=_build_space_error(node, root, amount))
            remainders.append(_round_down(disk.usable_bytes) - planned_bytes)
        return _Disk(min(remainders))

    async def _measure_disk(self, node: str, volume: Volume) -> _Disk:
        try:
            if self._access.require_node(node).id not in self._access.placed_ids:
                return _Disk(error=Refused(f"Node {node} is leaving the cluster."))
            unwritten_bytes = await self._measure_unwritten(node, dirname(volume.path))
            result = await self._access.run_step(node, volume, MEASURE_TIMEOUT_SECONDS, measure_space=True)
        except FairleadError as error:
            return _Disk(error=error)
        return _Disk(result.usable_bytes - unwritten_bytes) if result.HasField("usable_bytes") else _Disk()

    async def _measure_unwritten(self, node: str, root: str) -> int:
        """Return the bytes that running and queued restores will still write to a disk."""
        unwritten_bytes = 0
        for item in self._inventory.operations:
            if item.phase is not VolumePhase.STAGE or not _is_on_disk(item.target, item.node, node, root):
                continue
            size = item.backup.disk_bytes if item.backup else self._estimate_size(item.target)
            with suppress(Refused):
                result = await self._access.run_step(node, item.target, copy=item.incoming_copy, measure_space=True)
                size -= result.copy_bytes
            unwritten_bytes += max(size, 0)
        return unwritten_bytes


def _is_on_disk(volume: Volume, writer: str, node: str, root: str) -> bool:
    """Return whether a volume that `writer` restores uses space in a node's storage directory."""
    is_shared = not volume.node
    return dirname(volume.path) == root and (is_shared or writer == node)


def _round_down(size: int) -> int:
    """Keep three significant bits, so that a confirmed request chooses the nodes of its preview while pods write."""
    shift = max(size.bit_length() - 3, 0)
    return size >> shift << shift


def _build_space_error(node: str, root: str, amount: str) -> Refused:
    return Refused(
        f"Node {node} needs {amount} in {root}, including the reserve for pods.",
        "Free up space, or choose another node with `--node`.",
        reason=Reason.DISK_FULL,
    )


def _build_no_node_error(volumes: Iterable[Volume], errors: Mapping[str, FairleadError]) -> FairleadError:
    claims = sorted(volume.claim for volume in volumes)
    causes = [errors[name].message for name in sorted(errors)]
    message = " ".join((f"No node is suitable for {', '.join(claims)}.", *causes[:MAX_LISTED_NODES]))
    for error in errors.values():
        if isinstance(error, Unreachable):
            return Unreachable(message, error.next_step, reason=error.reason)
    if errors:
        error = errors[min(errors)]
        return Refused(message, error.next_step, reason=error.reason)
    return Refused(message, "Add a node to the cluster.", reason=Reason.NODES_LACKING)
