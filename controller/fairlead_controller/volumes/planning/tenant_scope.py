"""Selects the volumes, backups and operations that belong to a tenant.

A namespace's name can be used again, but its UID cannot. A backup or an operation therefore belongs to the tenant that
owns the Namespace object in which it was created. This includes deleted claims, and excludes deleted namespaces.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from posixpath import basename

from fairlead_controller.model.backups.volumes import Namespace, VolumeInventory, VolumeOperation, VolumeRepository
from fairlead_controller.volumes.cluster.cluster_access import ClusterAccess
from fairlead_controller.volumes.cluster.tenant_errors import ClaimRefused
from fairlead_controller.volumes.planning.requests import VolumePlanner
from fairlead_wire.errors import Missing
from fairlead_wire.reasons import Reason


@dataclass(frozen=True)
class TenantVolumes:
    """A tenant with its existing namespaces, by name."""

    name: str
    namespaces: Mapping[str, Namespace]

    @staticmethod
    async def open(access: ClusterAccess, name: str) -> TenantVolumes:
        """List a tenant's namespaces. A cached listing could still have those of an earlier tenant."""
        owners = access.state.cluster.spec.spec.tenant_namespaces
        namespaces = await access.list_namespaces()
        return TenantVolumes(name, {item.name: item for item in namespaces if owners.get(item.name) == name})

    def select(self, inventory: VolumeInventory) -> VolumeInventory:
        """Return the tenant's part of an inventory. A released directory has no known owner, and is left out."""
        listed = {item.name for item in inventory.namespaces if self.namespaces.get(item.name) == item}
        records = (item for item in inventory.repositories if item.volume.namespace in self.namespaces)
        volumes = tuple(item for item in inventory.volumes if item.namespace in listed)
        unsupported = tuple(item for item in inventory.unsupported if item.claim.partition("/")[0] in listed)
        # A claim can name any PersistentVolume, including one of an earlier namespace with the same name.
        directories = {f"{item.name}_{item.claim.replace('/', '_')}" for item in unsupported}
        directories -= inventory.released_directories
        directories |= {basename(item.path) for item in volumes}
        return VolumeInventory(
            volumes=volumes,
            repositories=tuple(map(self._select_backups, records)),
            operations=self.select_operations(inventory.operations),
            cluster_error=inventory.cluster_error and "Cannot list the cluster's volumes.",
            bucket_error=inventory.bucket_error and "The backup storage is unavailable, or is not configured.",
            unsupported=unsupported,
            listed_at=inventory.listed_at,
            directories=tuple(item for item in inventory.directories if item.name in directories),
            namespaces=tuple(self.namespaces.values()),
        )

    def select_operations(self, operations: Iterable[VolumeOperation]) -> tuple[VolumeOperation, ...]:
        """Return the operations on the tenant's claims, including those of admins and of the schedule."""
        return tuple(
            item for item in operations if self._owns(item.target.namespace, item.target.namespace_uid, item.created_at)
        )

    def limit_planner(self, planner: VolumePlanner) -> VolumePlanner:
        """Return a planner that knows only the tenant's volumes. Its choice of nodes still considers all volumes."""
        copies = self.select(VolumeInventory(repositories=planner.unavailable_copies)).repositories
        own = self.select(planner.inventory)
        misplaced = tuple(filter(own.find_volume, planner.inventory.misplaced))
        inventory = replace(own, holders=planner.inventory.holders, misplaced=misplaced)
        limited = replace(planner, inventory=inventory, tenant=self.name, unavailable_copies=copies)
        limited.placer = planner.placer
        return limited

    def check_target(self, claim: str) -> None:
        """Raise `Missing` unless a claim, which may not exist yet, is in one of the tenant's namespaces."""
        namespace = claim.partition("/")[0]
        if namespace not in self.namespaces:
            raise Missing(
                f"Namespace {namespace} not found in tenant {self.name}.",
                f"Restore into one of its namespaces: {', '.join(sorted(self.namespaces))}.",
                reason=Reason.VOLUME_NOT_FOUND,
            )

    def check_control(self, operation: VolumeOperation) -> None:
        """Raise `Refused` unless members may cancel, undo and confirm an operation. An admin's move must stay."""
        if operation.tenant != self.name:
            raise ClaimRefused(
                f"Cannot change {operation.subject}, because no member of your tenant started it.",
                "Ask a fleet admin.",
                Reason.ROLE_TOO_LOW,
            )

    def _select_backups(self, record: VolumeRepository) -> VolumeRepository:
        namespace = record.volume.namespace
        backups = (item for item in record.backups if self._owns(namespace, item.namespace_uid, item.created_at))
        return replace(record, backups=tuple(backups))

    def _owns(self, name: str, uid: str, created_at: float) -> bool:
        """Return whether a record is from a current namespace. Older records have no UID, so their time decides."""
        if (namespace := self.namespaces.get(name)) is None:
            return False
        return uid == namespace.uid if uid else created_at > namespace.created_at
