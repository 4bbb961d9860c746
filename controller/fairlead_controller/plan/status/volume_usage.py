"""Matches the measured directories of a cluster's nodes with its claims, and derives their size limits."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from decimal import Decimal
from functools import lru_cache
from heapq import nlargest
from posixpath import basename

from fairlead_controller.model.backups.volume_coverage import NoBackupReason
from fairlead_controller.model.backups.volumes import VolumeAction, VolumeInventory
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.volume_usage import UsageState, VolumeDirectory, VolumeUsage
from fairlead_controller.plan.desired.addons.tenant_limits import enforces_volume_sizes
from fairlead_wire.kubernetes.quantities import QUANTITY_PATTERN, parse_quantity
from fairlead_wire.protocol.volumes import COPIES_DIRECTORY

_MAX_BYTES = 2**63 - 1


def attribute_usage(inventory: VolumeInventory) -> dict[str, tuple[VolumeUsage, ...]]:
    """Return the directories with their claims by node name, largest first."""
    if not inventory.directories:
        return {}
    claims = _Claims(inventory)
    by_node: dict[str, list[VolumeUsage]] = {}
    for directory in sorted(inventory.directories, key=lambda item: (-item.used_bytes, item.name)):
        by_node.setdefault(directory.node, []).append(claims.attribute(directory))
    return {node: tuple(items) for node, items in by_node.items()}


def select_largest(usage: Mapping[str, Sequence[VolumeUsage]], state: UsageState, count: int) -> list[VolumeUsage]:
    """Return the largest directories of all nodes that are in a state."""
    matching = (item for items in usage.values() for item in items if item.state is state)
    return nlargest(count, matching, key=lambda item: item.directory.used_bytes)


def list_size_limits(cluster: Cluster, inventory: VolumeInventory) -> dict[str, dict[str, int]]:
    """Return the limits of the local volumes in bytes, by node name and directory name. 0 removes a limit.

    A directory without an entry keeps its limit. The pods of a deleted tenant keep running, and a restored database
    may not know a tenant.
    """
    spec = cluster.spec.spec
    is_limited = {
        namespace: enforces_volume_sizes(spec.tenants[tenant], cluster.edition)
        for namespace, tenant in spec.tenant_namespaces.items()
    }
    limits: dict[str, dict[str, int]] = {}
    for node, directory, claim, capacity in _list_local_claims(inventory):
        namespace = claim.partition("/")[0]
        has_changed_namespace = f"_{namespace}_" not in directory
        if namespace in is_limited or has_changed_namespace:
            # A request such as 500m is below one byte.
            size = max(_parse_capacity(capacity), 1) if is_limited.get(namespace) else 0
            limits.setdefault(node, {})[directory] = size
    return limits


def _list_local_claims(inventory: VolumeInventory) -> Iterator[tuple[str, str, str, str]]:
    """Yield the node, directory name, claim and requested size of each local volume, including the ephemeral ones."""
    for volume in inventory.volumes:
        if volume.node:
            yield volume.node, basename(volume.path), volume.claim, volume.capacity
    for item in inventory.unsupported:
        if item.node and item.reason is NoBackupReason.EPHEMERAL:
            yield item.node, f"{item.name}_{item.claim.replace('/', '_')}", item.claim, item.capacity


def may_limit_sizes(cluster: Cluster) -> bool:
    """Return whether a new volume can need a size limit."""
    return any(enforces_volume_sizes(tenant, cluster.edition) for tenant in cluster.spec.spec.tenants.values())


class _Claims:
    """An index of the listed claims."""

    def __init__(self, inventory: VolumeInventory) -> None:
        self._bound = {(item.node, basename(item.path)): item for item in inventory.volumes}
        # An unbound claim can name the PersistentVolume of another namespace.
        self._unsupported = {(item.name, item.claim.partition("/")[0]): item for item in inventory.unsupported}
        # A restore or a move replaces the PersistentVolume, so a listing during that operation can miss it.
        changes = (item for item in inventory.operations if item.action is not VolumeAction.BACKUP)
        changing = (item.target for item in changes if item.is_running or item.updated_at >= inventory.listed_at)
        # If the volume is bound on another node, this directory can still have its newest or only contents.
        reserved = {basename(item.path) for item in (*inventory.volumes, *changing)}
        is_current = inventory.listed_at and not inventory.cluster_error
        self._released = inventory.released_directories - reserved if is_current else frozenset()
        self._misplaced = set(inventory.misplaced)

    def attribute(self, directory: VolumeDirectory) -> VolumeUsage:
        """Return a directory with its claim. In doubt, it is not released, because users delete released ones."""
        if directory.name == COPIES_DIRECTORY:
            return VolumeUsage(directory, UsageState.COPY)
        volume_name, namespace, claim_name = directory.name.split("_")
        owner = self._bound.get((directory.node, directory.name)) or self._unsupported.get((volume_name, namespace))
        if owner:
            return VolumeUsage(directory, UsageState.BOUND, owner.claim, _parse_capacity(owner.capacity))
        claim = f"{namespace}/{claim_name}"
        if directory.name not in self._released or claim in self._misplaced:
            return VolumeUsage(directory, UsageState.UNKNOWN, claim)
        return VolumeUsage(directory, UsageState.RELEASED, claim)


@lru_cache(maxsize=256)
def _parse_capacity(capacity: str) -> int:
    """Return the bytes of a claim's request, or 0 if it is not a valid quantity."""
    if not re.fullmatch(QUANTITY_PATTERN, capacity):
        return 0
    try:
        return int(min(parse_quantity(capacity), Decimal(_MAX_BYTES)))
    except ArithmeticError:  # the exponent is too large
        return _MAX_BYTES
