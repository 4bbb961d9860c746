"""Turns users' requests into volume operations. An operation that is not started is its own preview."""

from __future__ import annotations

import uuid
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property

from fairlead_controller.model.backups.volumes import (
    BackupMethod,
    Volume,
    VolumeAction,
    VolumeCopy,
    VolumeInventory,
    VolumeOperation,
    VolumePhase,
    VolumeRepository,
)
from fairlead_controller.plan.operations import volume_groups
from fairlead_controller.plan.operations.copy_placement import (
    choose_holder,
    choose_urgent_holder,
    reserve_room,
    wants_copies,
)
from fairlead_controller.plan.operations.volume_choice import (
    StoredBackup,
    choose_backup,
    format_restore_command,
)
from fairlead_controller.plan.operations.volume_locations import Newest, compute_next_generation, locate_newest
from fairlead_controller.plan.operations.volumes import PHASES
from fairlead_controller.volumes.cluster import disks
from fairlead_controller.volumes.cluster.cluster_access import ClusterAccess, get_claim_path
from fairlead_controller.volumes.cluster.objects import (
    build_claim,
    check_pods_return,
    convert_to_local,
    derive_volume,
    parse_pod_claims,
)
from fairlead_controller.volumes.cluster.tenant_errors import ClaimRefused
from fairlead_controller.volumes.planning.confirmation import find_previous, list_unconfirmed
from fairlead_controller.volumes.planning.expected_pods import APPLICATION_RESOURCES, list_application_pods
from fairlead_controller.volumes.planning.placement import VolumePlacer
from fairlead_controller.volumes.repositories.catalog import get_repository_path
from fairlead_controller.volumes.repositories.damage import choose_repository
from fairlead_wire.errors import FairleadError, Missing, Refused
from fairlead_wire.kubernetes.object_fields import get_field
from fairlead_wire.protocol.projects import CopyPurpose
from fairlead_wire.reasons import Reason

Group = list[VolumeOperation]
"""The operations on a pod's claims. That of the requested claim comes first."""


@dataclass
class VolumePlanner:
    """Checks requests against a fresh inventory and the nodes. It changes nothing, and raises `FairleadError`."""

    access: ClusterAccess
    inventory: VolumeInventory
    lineage: str
    listed_at: float = 0.0
    lost_claims: frozenset[str] = frozenset()
    """The claims in the inventory whose PersistentVolume no longer exists."""
    searches_fleet: bool = False
    """Whether the disks of nodes outside the cluster are listed too."""
    tenant: str = ""
    """The tenant whose member sent the request."""
    has_s3: bool = True
    unavailable_copies: tuple[VolumeRepository, ...] = ()
    """The repositories on nodes that cannot be listed now. `inventory` omits them, so that no restore selects one."""
    _disks: disks.DiskListing | None = field(default=None, init=False)
    _groups: dict[tuple[str, bool], dict[str, tuple[Volume, ...]]] = field(default_factory=dict, init=False)

    @cached_property
    def placer(self) -> VolumePlacer:
        """Chooses the nodes of this request's volumes."""
        return VolumePlacer(self.access, self.inventory)

    async def list_disks(self) -> disks.DiskListing:
        """Return the copies on the nodes, which are listed once."""
        if self._disks is None:
            nodes = self.access.state.fleet.nodes if self.searches_fleet else self.access.members.values()
            self._disks = await disks.list_disks(self.access, self.inventory.volumes, nodes, self.inventory.operations)
        return self._disks

    async def list_group(self, volume: Volume, writable_only: bool = True) -> tuple[Volume, ...]:
        """Return a volume and its partners, sorted by claim."""
        key = volume.namespace, writable_only
        if key not in self._groups:
            volumes = tuple(item for item in self.inventory.volumes if item.namespace == volume.namespace)
            pods = list(parse_pod_claims(await self.access.list_objects("pods", volume.namespace), *key))
            templates = await self._list_stopped_applications(volumes, pods, *key)
            stopped = volume_groups.recall_stopped_pods(replace(self.inventory, volumes=volumes), pods)
            self._groups[key] = volume_groups.group_volumes(volumes, pods, templates, stopped)
        return self._groups[key][volume.claim]

    async def _list_stopped_applications(
        self, volumes: Sequence[Volume], pods: Sequence[set[str]], namespace: str, writable_only: bool
    ) -> list[set[str]]:
        """Return the unused claims of each pod that a StatefulSet or a Deployment would create."""
        unused = {volume.claim for volume in volumes}.difference(*pods)
        if len(unused) < 2:
            return []
        objects = {resource: await self.access.list_objects(resource, namespace) for resource in APPLICATION_RESOURCES}
        templates = ({"spec": pod.spec} for pod in list_application_pods(objects, unused))
        return [claims & unused for claims in parse_pod_claims(templates, namespace, writable_only)]

    async def plan_backups(self, claims: Sequence[str]) -> list[Group]:
        """Return the operations that back up and verify volumes, with their partners unless those are excluded."""
        groups = await self._list_backup_groups(claims, lambda other: other.claim in claims or not other.is_excluded)
        return [_form_group([self._plan_backup(member) for member in group]) for group in groups]

    async def plan_copies(
        self, claims: Sequence[str], purpose: CopyPurpose = CopyPurpose.MANUAL
    ) -> tuple[list[Group], dict[str, FairleadError]]:
        """Return the operations that copy local volumes, and why each other claim is skipped.

        The requested volumes of one project form one group, so they are copied at the same instant.
        """

        def is_included(other: Volume) -> bool:
            return bool(other.node) and (other.claim in claims or wants_copies(self.access.state.cluster, other))

        shared = Refused("A shared volume gets no copies, because it does not depend on one node.")
        skipped: dict[str, FairleadError] = {claim: shared for claim in claims if not self.require_volume(claim).node}
        is_urgent = purpose in (CopyPurpose.BEFORE_RELEASE, CopyPurpose.BEFORE_REPLACEMENT)
        groups = defaultdict[str, Group](list)
        inventory = self.full_inventory
        for volumes in await self._list_backup_groups([name for name in claims if name not in skipped], is_included):
            first = volumes[0]
            try:
                self.access.require_node(first.node)
                self._check_in_place(volumes)
                holder = (choose_urgent_holder if is_urgent else choose_holder)(inventory, volumes)
            except FairleadError as error:
                skipped |= {member.claim: error for member in volumes}
                continue
            inventory = reserve_room(inventory, holder, volumes)
            copies = [
                replace(self._plan_backup(item, holder), purpose=purpose, pod_group=first.claim) for item in volumes
            ]
            groups[_choose_instant(copies)] += copies
        return [_form_group(group) for group in groups.values()], skipped

    def _check_in_place(self, volumes: Sequence[Volume]) -> None:
        """Raise `Refused` if a copy of outdated contents could replace the copies of newer ones."""
        for claim in (volume.claim for volume in volumes if volume.claim in self.inventory.misplaced):
            raise Refused(
                f"Volume {claim} has no directory, or an outdated one.",
                "Run `fairlead volume restore --missing` to find its newest contents.",
                reason=Reason.VOLUME_LOCATION_UNCERTAIN,
            )

    @property
    def full_inventory(self) -> VolumeInventory:
        """The inventory with the copies on unavailable nodes."""
        return replace(self.inventory, repositories=(*self.inventory.repositories, *self.unavailable_copies))

    async def _list_backup_groups(
        self, claims: Sequence[str], is_included: Callable[[Volume], bool]
    ) -> list[tuple[Volume, ...]]:
        groups: list[tuple[Volume, ...]] = []
        planned = set[str]()
        for volume in map(self.require_volume, claims):
            if volume.claim not in planned:
                partners = filter(is_included, await self._list_partners(volume))
                groups.append(
                    (volume, *(item for item in partners if BackupMethod.LIVE not in (volume.mode, item.mode)))
                )
                planned |= {item.claim for item in groups[-1]}
        return groups

    def _plan_backup(self, volume: Volume, holder: str = "") -> VolumeOperation:
        same_kind = self.inventory.select_copies() if holder else self.inventory.select_s3_backups()
        attempt = same_kind.find_last_attempt(volume)
        failures = attempt.failures + 1 if attempt and attempt.error else 0
        return replace(self.build(VolumeAction.BACKUP, volume, self.access.locate(volume), holder), failures=failures)

    async def plan_restore(
        self, claim: str, backup_id: str = "", into: str = "", node: str = "", is_alone: bool = False
    ) -> Group:
        """Return the operations that restore a backup, by default in place and with the partners' backups."""
        into = into or claim
        is_alone = is_alone or into != claim
        backups: Sequence[StoredBackup] = self.inventory.list_backups(claim)
        if not backup_id and not is_alone:
            backups = volume_groups.prefer_complete(self.inventory, backups)
        command = format_restore_command(self.access.state.cluster.name, claim, into, node)
        record, backup = choose_backup(backups, claim, command, backup_id)
        chosen = {into: (record, backup)}
        if not is_alone:
            partners = volume_groups.find_partner_backups(self.inventory, backup).items()
            chosen |= {name: pair for name, pair in partners if not await self._have_separate_pods(claim, name)}
        return await self.join(await self.plan_downloads(chosen, node))

    async def plan_project_restore(self, backup_ids: Mapping[str, str]) -> Group:
        """Return one group that restores a backup into each of these claims. Each volume stays on its node."""
        by_node = defaultdict[str, dict[str, StoredBackup]](dict)
        for claim, backup_id in sorted(backup_ids.items()):
            command = format_restore_command(self.access.state.cluster.name, claim)
            record, backup = choose_backup(self.inventory.list_backups(claim), claim, command, backup_id)
            # A deleted claim returns to the node of the claims that shared its pod.
            volumes = (self.inventory.find_volume(name) for name in (claim, *backup.partners))
            by_node[next(filter(None, volumes), record.volume).node][claim] = record, backup
        operations = []
        for node, backups in by_node.items():
            operations += await self.plan_downloads(backups, node if node in self.access.members else "")
        return await self.join([replace(item, expires=True) for item in operations])

    async def _have_separate_pods(self, claim: str, partner: str) -> bool:
        """Return whether a partner belongs to another application. A Job may have mounted both during the backup."""
        if (volume := self.inventory.find_volume(partner)) is None:
            return False
        objects = await self.access.list_objects("pods", volume.namespace)
        pods = [claims for claims in parse_pod_claims(objects, volume.namespace, True) if partner in claims]
        linked = set[str]().union(*pods, (member.claim for member in await self.list_group(volume)))
        return bool(pods) and claim not in linked

    async def plan_downloads(
        self, backups: Mapping[str, StoredBackup], node: str = "", empty: Sequence[Volume] = ()
    ) -> list[VolumeOperation]:
        """Return the operations that restore a backup into each claim and recreate `empty`, all on one node."""
        sizes = {}
        for claim, (record, backup) in backups.items():
            existing = self.inventory.find_volume(claim)
            sizes[existing or await self._derive_volume(record.volume, claim)] = backup.disk_bytes
            if not node and existing and existing.node in self.access.members:
                node = existing.node
        node = node or next((volume.node for volume in empty if volume.node in self.access.members), "")
        all_sizes = sizes | dict.fromkeys(empty, 0)
        if node:
            await self.placer.reserve(all_sizes, node)
        elif all_sizes:
            node = await self.placer.choose_node(all_sizes)
        downloads = [
            replace(
                await self._plan_switch(VolumeAction.RESTORE, volume, node),
                repository=record.path,
                backup=backup,
                mark=backup.mark,
            )
            for volume, (record, backup) in zip(sizes, backups.values(), strict=True)
        ]
        return [*downloads, *[await self._plan_switch(VolumeAction.RESTORE, volume, node) for volume in empty]]

    async def plan_move(self, claim: str, node: str) -> Group:
        """Return the operations that bring a local volume, and the others of its pods, to a node."""
        volume = self.require_volume(claim)
        if (first := await self._plan_arrival(volume, node)) is None:
            raise Refused(
                f"Volume {claim} is already available on {node}.", "Run `fairlead volume ls` to see its node."
            )
        operations = [first]
        for partner in await self._list_partners(volume, writable_only=False):
            operation = await self._plan_arrival(partner, node)
            # A partner that needs other phases takes another request. The preview warns that the pod cannot start.
            if operation and operation.phase is first.phase:
                operations.append(operation)
        return await self.join(operations)

    async def _plan_arrival(self, volume: Volume, node: str) -> VolumeOperation | None:
        """Return a move, or the return to a copy on that node which may be the newest. None if nothing is needed."""
        if not volume.node:
            return None
        listing = await self.list_disks()
        for name in sorted({volume.node, node} & listing.errors.keys()):
            raise listing.errors[name]
        backups = self.inventory.list_backups(volume.claim, volume.name)
        location = locate_newest(volume, listing.list_copies(volume), backups)
        if location.newest is Newest.IN_PLACE:
            return None if volume.node == node else await self._plan_transfer(volume, node)
        if location.newest is Newest.DIVERGED and volume.node == node:
            # The user keeps the directory in use, which only needs a new generation.
            return replace(self.build(VolumeAction.REBIND, volume, node), phase=VolumePhase.INSTALL)
        if candidates := [copy for copy in location.copies if copy.node == node]:
            return await self.plan_return(volume, max(candidates, key=lambda copy: (not copy.name, copy.changed_at)))
        raise Refused(
            f"The newest contents of volume {volume.claim} are neither in its directory nor on {node}.",
            "Run `fairlead volume restore --missing` to find them.",
            reason=Reason.VOLUME_LOCATION_UNCERTAIN,
        )

    async def _plan_transfer(self, volume: Volume, node: str) -> VolumeOperation:
        """Return a move. Without S3, its data passes through the volume's copies, or else through the target node."""
        operation = await self._plan_switch(VolumeAction.MOVE, volume, node)
        if self.has_s3:
            return operation
        try:
            holder = choose_holder(self.inventory, [volume])
        except Refused as error:
            if error.reason != Reason.NODE_AWAY or all(item.name != node for item in self.inventory.holders):
                raise Refused(
                    f"Without S3 storage, the move of {volume.claim} needs a copy on another server. {error.message}",
                    "Free up space in /var/lib on the target node, run `fairlead fleet agents upgrade`, or configure "
                    "S3 storage with `fairlead backup set-s3`.",
                    reason=error.reason,
                ) from None
            holder = node
        return replace(operation, repository=self._choose_repository(volume, holder))

    async def plan_undo(self, claim: str) -> Group:
        """Return the operations that bring back the contents from before the latest unconfirmed operation."""
        requested = self.require_volume(claim)
        unconfirmed = list_unconfirmed(self.inventory.operations, claim)
        undone = await find_previous(self.access, requested, unconfirmed)
        operations = {}
        for member in volume_groups.list_group(self.inventory.operations, undone or unconfirmed[-1]):
            volume = self.inventory.find_volume(member.claim)
            if volume is None or member.phase is not VolumePhase.AWAIT_CONFIRMATION:
                continue
            if member.source is None or not await find_previous(self.access, volume, [member]):
                raise Refused(
                    f"The previous contents of volume {member.claim} are not available on {member.source_node}.",
                    f"Run `fairlead volume restore --missing`, or restore a backup of {claim} instead.",
                    reason=Reason.NO_RESTORE,
                )
            copy = VolumeCopy(volume.directory_id, member.source.node, member.previous_copy)
            operations[member.claim] = await self.plan_return(volume, copy)
        return await self.join(list(operations.values()))

    async def plan_return(self, volume: Volume, copy: VolumeCopy) -> VolumeOperation:
        """Return the operation that binds a claim to an existing copy."""
        node = copy.node or self.access.locate(volume)
        await self.placer.reserve({volume: 0}, node)  # the pod's other volumes follow
        action = VolumeAction.UNDO if copy.name else VolumeAction.REBIND
        operation = replace(await self._plan_switch(action, volume, node), undoes=copy.operation_id)
        undone = next((item for item in self.inventory.operations if item.id == copy.operation_id), operation)
        # A survey's `source` describes the directory in use, and not the one that the survey has found.
        if undone.source and undone.id == copy.operation_id and undone.action is not VolumeAction.RECOVERY:
            operation = replace(operation, mark=undone.source.mark, expires=undone.expires)
        return replace(operation, repository=undone.repository) if undone.holder else operation

    async def join(self, operations: Sequence[VolumeOperation]) -> Group:
        """Make changes into one group, with a generation above those of all their copies and backups."""
        listing = await self.list_disks()
        generations = []
        for volume in (item.target for item in operations):
            generations += [copy.generation for copy in listing.list_copies(volume)]
            for _, backup in self.inventory.list_backups(volume.claim, volume.name):
                generations += [backup.generation, backup.restored_generation]
        generation = compute_next_generation(generations, self.access.deps.clock.now())
        for node in sorted(item.node for item in operations if not self.access.supports_copies(item.node)):
            if any(generations):  # the new directory would look older than the one that it replaces
                raise Refused(
                    f"The agent on {node} is too old to receive volume {operations[0].claim}.",
                    "Run `fairlead fleet agents upgrade`.",
                    reason=Reason.AGENT_TOO_OLD,
                )
            generation = 0
        return _form_group([replace(item, generation=generation) for item in operations])

    async def _list_partners(self, volume: Volume, writable_only: bool = True) -> list[Volume]:
        return [other for other in await self.list_group(volume, writable_only) if other.claim != volume.claim]

    async def _plan_switch(self, action: VolumeAction, volume: Volume, node: str) -> VolumeOperation:
        if self.access.require_node(node).id not in self.access.placed_ids:
            raise Refused(f"Node {node} is leaving the cluster.", "Choose another node.")
        source = None if volume.claim in self.lost_claims else self.inventory.find_volume(volume.claim)
        target = replace(volume, node=node) if volume.node else volume
        operation = replace(self.build(action, target, node), source=source)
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
        volume = replace(volume, namespace_uid=self.inventory.find_namespace_uid(volume.namespace))
        manifest = build_claim(volume)
        if not (live := await self.access.request("GET", path)):
            try:
                await self.access.request("POST", f"{path.rpartition('/')[0]}?dryRun=All", manifest)
            except Refused as error:  # by admission control, such as the namespace's ResourceQuota
                if f'namespaces "{volume.namespace}" not found' in error.message:
                    raise ClaimRefused(
                        f"Cannot restore volume {claim}: namespace {volume.namespace} does not exist.",
                        f"Run `kubectl create namespace {volume.namespace}`, and restore the volume before you "
                        "reinstall the application. Otherwise, the application starts with an empty volume.",
                        error.reason,
                    ) from None
                raise ClaimRefused(error.message, error.next_step, error.reason) from None
            return volume
        if (
            live["spec"].get("volumeName")
            or live["spec"].get("storageClassName") != manifest["spec"]["storageClassName"]
        ):
            raise ClaimRefused(
                f"PVC {claim} exists, and uses other storage.", "Delete it, or restore into another PVC."
            )
        return replace(volume, capacity=get_field(live, "spec", "resources", "requests", "storage") or volume.capacity)

    def require_volume(self, claim: str) -> Volume:
        """Return a claim's volume. Raises `Missing`."""
        if (volume := self.inventory.find_volume(claim)) is None:
            raise Missing(
                f"Claim {claim} is not bound to a local or shared volume in cluster {self.access.state.cluster.name}.",
                "Run `fairlead volume ls` to list volumes.",
                reason=Reason.VOLUME_NOT_FOUND,
            )
        return volume

    def build(self, action: VolumeAction, target: Volume, node: str, holder: str = "") -> VolumeOperation:
        """Return a new operation in its first phase. Its repository is on `holder`, or else in S3."""
        clock, cluster = self.access.deps.clock, self.access.state.cluster.name
        return VolumeOperation(
            clock.random_bytes(6).hex(),
            cluster,
            action,
            PHASES[action][0],
            target,
            node,
            repository=self._choose_repository(target, holder),
            created_at=self.listed_at or clock.now(),
            lineage=self.lineage,
            tenant=self.tenant,
        )

    def _choose_repository(self, volume: Volume, holder: str) -> str:
        first_path = get_repository_path(self.access.state.cluster.name, volume, self.lineage, holder)
        return choose_repository(first_path, self.inventory.repositories)


def _form_group(operations: Sequence[VolumeOperation]) -> Group:
    first, *partners = operations
    if not partners:
        return [first]
    return [replace(first, group=first.id), *(replace(item, group=first.id, is_partner=True) for item in partners)]


def _choose_instant(copies: Sequence[VolumeOperation]) -> str:
    """Return the key of the group for a pod's copies. Failing scheduled copies must not fail those of the project."""
    first = copies[0]
    is_failing = first.purpose is CopyPurpose.SCHEDULED and any(item.failures for item in copies)
    return first.claim if is_failing else first.target.project or first.claim
