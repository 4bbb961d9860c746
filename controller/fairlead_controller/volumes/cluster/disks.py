"""Asks the nodes which directories and copies of a cluster's volumes they have."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field, replace
from posixpath import dirname

from fairlead_controller.model.backups.volumes import Volume, VolumeCopy, VolumeOperation, get_directory_id
from fairlead_controller.model.node import Node
from fairlead_controller.reconcile.restored_objects import list_on_node
from fairlead_controller.reconcile.volume_copies import list_copies_on_node
from fairlead_controller.volumes.cluster import drill
from fairlead_controller.volumes.cluster.cluster_access import ClusterAccess
from fairlead_wire.errors import FairleadError, Unreachable
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.reasons import Reason

MAX_CONCURRENT_NODES = 64


@dataclass(frozen=True)
class DiskListing:
    """The copies by directory ID, and why a node was not listed. The shared file system has an empty node name."""

    copies: defaultdict[str, list[VolumeCopy]] = field(default_factory=lambda: defaultdict(list))
    errors: dict[str, FairleadError] = field(default_factory=dict)
    bound: frozenset[tuple[str, str]] = frozenset()
    """The directory ID and node of each volume. A user can give two volumes the same path on different nodes."""

    def list_copies(self, volume: Volume) -> list[VolumeCopy]:
        """Return a volume's directories and copies, sorted by node."""
        copies = (copy for copy in self.copies.get(volume.directory_id, ()) if bool(copy.node) == bool(volume.node))
        own = (copy for copy in copies if copy.node == volume.node or (copy.volume, copy.node) not in self.bound)
        return sorted(own, key=lambda copy: (copy.node, copy.name))


async def list_disks(
    access: ClusterAccess, volumes: Collection[Volume], nodes: Iterable[Node], operations: Collection[VolumeOperation]
) -> DiskListing:
    """List the storage directories of volumes. Agents of version 0.3.0 report only the copies of `operations`."""
    listing = DiskListing(bound=frozenset((volume.directory_id, volume.node) for volume in volumes))
    slots = asyncio.Semaphore(MAX_CONCURRENT_NODES)

    async def add(node: Node, root: str, owner: str) -> None:
        try:
            async with slots:
                copies = await _list_directory(access, node, root, owner, operations)
        except FairleadError as error:
            listing.errors[owner] = error
            return
        for copy in copies:
            listing.copies[copy.volume].append(replace(copy, is_in_cluster=node.name in access.members))

    local_roots = sorted({dirname(volume.path) for volume in volumes if volume.node})
    await asyncio.gather(*(add(node, root, node.name) for node in nodes for root in local_roots))
    for root, volume in {dirname(volume.path): volume for volume in volumes if not volume.node}.items():
        if access.is_drill:
            listing.errors[""] = drill.build_shared_volume_error(volume)
        else:
            await add(access.members[access.locate(volume)], root, "")
    return listing


async def _list_directory(
    access: ClusterAccess, node: Node, root: str, owner: str, operations: Iterable[VolumeOperation]
) -> list[VolumeCopy]:
    if node.id not in access.state.fleet.reachable:
        raise Unreachable(
            f"Node {node.name} is unreachable.",
            f"If its server is permanently lost, run `fairlead node forget {node.name}` first.",
            reason=Reason.NODE_AWAY,
        )
    if Capability.VOLUME_COPIES in node.facts.capabilities:
        return await list_copies_on_node(access.deps.instructions, node, root, is_shared=not owner)
    entries = await list_on_node(access.deps.instructions, node.id, "volumedirectories", root)
    copies = [
        VolumeCopy(get_directory_id(root, entry["name"]), owner, changed_at=entry["changed"]) for entry in entries
    ]
    for item in operations:
        source = item.source
        is_here = source is not None and source.node == owner and dirname(source.path) == root
        if is_here and item.has_previous and await access.has_directory(node.name, item.target, item.previous_copy):
            copies.append(VolumeCopy(item.target.directory_id, owner, item.previous_copy, changed_at=item.updated_at))
    return copies
