"""The volumes of the storage add-ons, their backups, and the operations on them. Times are Unix times."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from enum import StrEnum
from posixpath import split

from fairlead_controller.model.backups.volume_coverage import UnsupportedVolume
from fairlead_controller.model.volume_usage import VolumeDirectory
from fairlead_wire.protocol.projects import (
    MANAGER,
    MANAGER_LABEL,
    MARK_ANNOTATION,
    RESTORED_ANNOTATION,
    CopyPurpose,
    DataMark,
)
from fairlead_wire.protocol.volumes import COPY_NAME_LENGTH

PREVIOUS_PREFIX = "before-"
STAGED_PREFIX = "staged-"
DELETED_PREFIX = f"{PREVIOUS_PREFIX}deleted-"
"""Starts the name of a deleted volume's directory. The Unix time and the start of the volume's UID follow."""
EMPTY_FINGERPRINT = "0"
HOLDER_SEPARATOR = "+"
CONTROLLER = "fairlead"


def get_directory_id(root: str, name: str) -> str:
    """Return the key of a volume's directory and its copies. A user's own copy, such as NAME.bak, has another key."""
    return f"{root}/{name[:COPY_NAME_LENGTH]}"


def get_holder(repository: str) -> str:
    """Return the name of the node that stores a repository of copies, or "" for a repository in S3."""
    holder, separator, _ = split(repository)[1].rpartition(HOLDER_SEPARATOR)
    return holder if separator else ""


@dataclass(frozen=True)
class CopyHolder:
    """A node that stores copies of a cluster's volumes, or could. `error` says why it is not available now."""

    name: str
    room_bytes: int = 0
    """The space that further copies may use. It can be negative."""
    error: str = ""
    is_member: bool = True
    is_eligible: bool = True
    """Whether the node is free, or stays in the cluster."""
    is_stable: bool = True
    """False for an autoscaled node."""
    enrolled_at: float = 0.0
    was_listed: bool = True
    is_lost: bool = False
    """Whether `error` has lasted so long that copies no longer wait for the node."""


@dataclass(frozen=True)
class Namespace:
    """A Namespace object. Its UID distinguishes it from earlier namespaces with the same name."""

    name: str
    uid: str
    created_at: float


@dataclass(frozen=True)
class Volume:
    """A bound PersistentVolume. `claim` is NAMESPACE/NAME, and `node` is empty for a shared volume.

    `manifest` is the JSON of the PersistentVolume. `labels` and `capacity` are those of the claim, and `mode` is the
    value of its backup annotation.
    """

    claim: str
    name: str
    node: str
    path: str
    capacity: str = ""
    created_at: float = 0.0
    mode: str = ""
    manifest: str = "{}"
    labels: tuple[tuple[str, str], ...] = ()
    annotations: tuple[tuple[str, str], ...] = ()
    """The claim's annotations, except for those that describe its binding."""
    namespace_uid: str = ""
    """Set only in a cluster with tenants."""
    reset_id: str = ""
    """The ID of the last operation that replaced lost contents with an empty directory."""

    @property
    def namespace(self) -> str:
        return self.claim.partition("/")[0]

    @property
    def directory_id(self) -> str:
        return get_directory_id(*split(self.path))

    @property
    def is_excluded(self) -> bool:
        """Whether the schedule skips the volume. An unknown value of the annotation does not exclude it."""
        return self.mode == "false"

    @property
    def project(self) -> str:
        """The namespace, if `fairlead deploy` manages the claim."""
        return self.namespace if (MANAGER_LABEL, MANAGER) in self.labels else ""

    @property
    def mark(self) -> str:
        """The `DataMark` of the present contents. After a restore, any release can be running on them."""
        annotations = dict(self.annotations)
        if MARK_ANNOTATION not in annotations:
            return ""
        mark = DataMark.parse(annotations[MARK_ANNOTATION])
        return str(DataMark(jobs=mark.jobs) if RESTORED_ANNOTATION in annotations else mark)


class BackupMethod(StrEnum):
    """How a backup was made consistent."""

    IDLE = "idle"
    """No pod could write to the volume."""
    FREEZE = "freeze"
    COMMAND = "command"
    LIVE = "live"
    """Not consistent, as the claim's annotation requested."""


@dataclass(frozen=True)
class VolumeBackup:
    """One restic snapshot. `size` is the length of all files, and `disk_bytes` the space that they used."""

    id: str
    created_at: float
    method: BackupMethod
    size: int = 0
    disk_bytes: int = 0
    seconds: float = 0.0
    frozen_seconds: float = 0.0
    verified_at: float = 0.0
    is_damaged: bool = False
    """Whether a restore has found damaged or missing data."""
    group: str = ""
    """The same for all backups from one instant."""
    partners: tuple[str, ...] = ()
    """The other claims of the volume's pods."""
    generation: int = 0
    restored_generation: int = 0
    """The generation of the directory into which this backup was last restored."""
    awaits_check: bool = False
    """Whether only checksums have verified the backup. Until `restic check` passes, it may be incomplete."""
    namespace_uid: str = ""
    is_from_member: bool = False
    """Whether a tenant's member caused the backup. It then neither replaces nor postpones a scheduled backup."""
    is_follow_up: bool = False
    """Whether a member caused the backup without requesting it. It then replaces no manual backup either."""
    signature: str = ""
    """For a copy: a digest of the volume's inodes and timestamps from just before. See `volumes.capture.unchanged`.

    The final copy of a deleted volume has the name of its directory instead.
    """
    unchanged_since: float = 0.0
    """For a renewed copy: its first `created_at`."""
    purpose: CopyPurpose = CopyPurpose.SCHEDULED
    release: int = 0
    """The number of the project's release that has requested the copy."""
    mark: str = ""
    uploaded_bytes: int = 0


@dataclass(frozen=True)
class VolumeCopy:
    """A directory with contents of a volume, as a node reports it. `volume` is a `Volume.directory_id`.

    `name` is empty if the directory has the volume's own path. `node` is empty on the shared file system.
    """

    volume: str
    node: str
    name: str = ""
    generation: int = 0
    changed_at: float = 0.0
    is_in_cluster: bool = True

    @property
    def is_staged(self) -> bool:
        return self.name.startswith(STAGED_PREFIX)

    @property
    def deleted_at(self) -> float:
        """When the volume was deleted, by its node's clock. 0 for any other directory."""
        time = self.name.removeprefix(DELETED_PREFIX).partition("-")[0]
        return float(time) if self.name.startswith(DELETED_PREFIX) and time.isdecimal() else 0.0

    @property
    def operation_id(self) -> str:
        """The ID of the operation that keeps this copy until a user confirms."""
        return self.name.removeprefix(PREVIOUS_PREFIX)


@dataclass(frozen=True)
class CheckProgress:
    """The last scheduled `restic check` of a repository: its slice, when it was due, and what it downloaded."""

    slice_number: int = 0
    slice_count: int = 0
    due_at: float = 0.0
    downloaded_bytes: int = 0
    repository_bytes: int = 0


@dataclass(frozen=True)
class VolumeRepository:
    """The restic repository of one volume, and its backups, newest first. This record is stored in the repository.

    `read_until` is the bucket's time of the newest object that has been read back. `is_suspect` is set after a failed
    verification, until all data has been read successfully. `preliminary_ids` has the snapshots to delete unless they
    are in `backups`. It proves that Fairlead wrote them, which a tag does not: `restic repair` copies tags.
    `preliminary_bytes` is what their passes have uploaded since the last prune.
    """

    path: str
    volume: Volume
    backups: tuple[VolumeBackup, ...] = ()
    read_until: float = 0.0
    is_suspect: bool = False
    preliminary_ids: tuple[str, ...] = ()
    is_damaged: bool = False
    """Whether damage is proven. New backups then use another repository."""
    preliminary_bytes: int = 0
    needs_prune: bool = False
    cleanup_error: str = ""
    fingerprint: str = ""
    """A digest of the names and sizes of the packs and indexes up to `read_until`, or empty if it is unknown."""
    unread_fingerprint: str = EMPTY_FINGERPRINT
    """The same digest of the packs and indexes that have been uploaded since."""
    last_check: CheckProgress = CheckProgress()
    unused_since: float = 0.0
    """For copies: since when the repository has had no volume to protect."""

    @property
    def holder(self) -> str:
        return get_holder(self.path)

    @property
    def cluster(self) -> str:
        return self.path.split("/")[1]

    @property
    def needs_cleanup(self) -> bool:
        """Whether the repository has something to delete. A damaged one keeps everything for its repair."""
        return (self.needs_prune or bool(self.preliminary_ids)) and not (self.is_suspect or self.is_damaged)

    def expire(self, expired: Iterable[VolumeBackup]) -> VolumeRepository:
        """Return the record without some backups, whose snapshots and data the next cleanup deletes."""
        ids = [item.id for item in expired]
        remaining = tuple(item for item in self.backups if item.id not in ids)
        return replace(self, backups=remaining, preliminary_ids=(*self.preliminary_ids, *ids), needs_prune=True)

    def mark_checked(self) -> VolumeRepository:
        """Return the record after a successful `restic check`, which covers the structure of every backup."""
        return replace(self, backups=tuple(replace(item, awaits_check=False) for item in self.backups))


def recall_resets(volumes: Iterable[Volume], repositories: Iterable[VolumeRepository]) -> tuple[Volume, ...]:
    """Return the volumes with their newest `reset_id`. An etcd restore can remove or outdate that annotation."""
    resets: dict[tuple[str, str], list[str]] = {}
    emptied = (record for record in repositories if record.volume.reset_id)
    for record in sorted(emptied, key=lambda item: max((backup.generation for backup in item.backups), default=0)):
        resets.setdefault((record.volume.claim, record.volume.name), []).append(record.volume.reset_id)

    def recall_reset(volume: Volume) -> Volume:
        known = resets.get((volume.claim, volume.name))
        if known and volume.reset_id in ("", *known):
            return replace(volume, reset_id=known[-1])
        return volume

    return tuple(map(recall_reset, volumes))


@dataclass(frozen=True)
class LostFiles:
    """The files that a restore omitted because their data is damaged. `names` has only the first ones."""

    count: int = 0
    names: tuple[str, ...] = ()


class VolumeAction(StrEnum):
    """The kind of a volume operation."""

    BACKUP = "backup"
    RESTORE = "restore"
    MOVE = "move"
    UNDO = "undo"
    REBIND = "rebind"
    """Points a restored PersistentVolume to the node to which its directory was moved after the etcd snapshot."""
    RECOVERY = "recovery"
    """Keeps a copy that no stored operation explains, so that a user can return to it or delete it."""


class VolumePhase(StrEnum):
    """A phase of a volume operation. `plan.operations.volumes` has their order."""

    BACK_UP = "back-up"
    VERIFY = "verify"
    STAGE = "stage"
    STOP_PODS = "stop-pods"
    COPY_CHANGES = "copy-changes"
    BIND = "bind"
    INSTALL = "install"
    ROLL_BACK = "roll-back"
    AWAIT_CONFIRMATION = "await-confirmation"
    DISCARD = "discard"
    SUCCEEDED = "succeeded"
    FAILED = "failed"


@dataclass(frozen=True)
class VolumeOperation:
    """A backup of `target`, or the replacement of `source` with `target`. A new claim has no `source`.

    - `node`: the node that works on the target's directory, also if the volume is shared.
    - `repository`, `backup`: the data to restore, or the result of a backup.
    - `has_previous`: the source's directory exists, and is kept until a user confirms.
    - `undoes`: the ID of the operation whose previous contents return.
    - `failures`: the number of backups of the volume that failed in a row before this one.
    - `needs_window`: the backup may start only in the schedule's time window.
    - `group`: the same for the operations on one pod's claims, which pass each phase together.
    - `is_partner`: the request named another claim of the group.
    - `generation`: the first of three generations for this operation, or 0 if an agent is too old for them.
    - `verified_backup_id`: the backup with which the staged copy was last compared.
    - `tenant`: the tenant whose member caused the operation, or empty for an admin and the schedule.
    - `tenant_error`: the text of `error` for members, if one is known.
    - `pauses_tenant`: an admin has canceled this operation of a member.
    - `is_follow_up`: the schedule started this backup only because of a member's action.
    - `purpose`, `release`: those of the new copy.
    - `pod_group`: the same for the claims of one pod, in a group that has the claims of a whole project.
    - `mark`: the `DataMark` of the incoming contents.
    - `expires`: the previous contents are discarded after a week, without a confirmation.
    """

    id: str
    cluster: str
    action: VolumeAction
    phase: VolumePhase
    target: Volume
    node: str
    source: Volume | None = None
    repository: str = ""
    backup: VolumeBackup | None = None
    has_previous: bool = False
    undoes: str = ""
    failures: int = 0
    needs_window: bool = False
    error: str = ""
    failed_phase: VolumePhase | None = None
    created_at: float = 0.0
    updated_at: float = 0.0
    principal: str = CONTROLLER
    lineage: str = ""
    verified_backup_id: str = ""
    skips_damaged: bool = False
    lost_files: LostFiles = LostFiles()
    group: str = ""
    is_partner: bool = False
    generation: int = 0
    tenant: str = ""
    tenant_error: str = ""
    pauses_tenant: bool = False
    is_follow_up: bool = False
    purpose: CopyPurpose = CopyPurpose.SCHEDULED
    release: int = 0
    pod_group: str = ""
    mark: str = ""
    expires: bool = False

    @property
    def blocks_release(self) -> bool:
        """Whether a release waits until this copy has captured the data."""
        return self.purpose is CopyPurpose.BEFORE_RELEASE

    @property
    def is_from_admin(self) -> bool:
        """Whether a user who is not a tenant's member requested the operation."""
        return not self.tenant and self.principal != CONTROLLER

    @property
    def starts_empty(self) -> bool:
        """Whether the operation replaces a lost volume with an empty one."""
        return self.action is VolumeAction.RESTORE and self.backup is None

    @property
    def installed_generation(self) -> int:
        """The generation of the new contents. The previous contents get `generation`."""
        return self.generation + 1 if self.generation else 0

    @property
    def returned_generation(self) -> int:
        """The generation of the previous contents after a rollback, or 0 if they are still the newest."""
        return self.generation + 2 if self.generation and self.failed_phase is VolumePhase.INSTALL else 0

    @property
    def claim(self) -> str:
        return self.target.claim

    @property
    def holder(self) -> str:
        return get_holder(self.repository)

    @property
    def noun(self) -> str:
        return "copy" if self.action is VolumeAction.BACKUP and self.holder else self.action

    @property
    def subject(self) -> str:
        return f"the {self.noun} of volume {self.claim}"

    @property
    def is_finished(self) -> bool:
        return self.phase in (VolumePhase.SUCCEEDED, VolumePhase.FAILED)

    @property
    def is_running(self) -> bool:
        return not self.is_finished and self.phase is not VolumePhase.AWAIT_CONFIRMATION

    @property
    def changes_volume(self) -> bool:
        """Whether the operation conflicts with changes to the cluster's nodes."""
        return self.is_running and self.action is not VolumeAction.BACKUP and self.phase is not VolumePhase.DISCARD

    @property
    def source_node(self) -> str:
        return (self.source and self.source.node) or self.node

    @property
    def nodes(self) -> frozenset[str]:
        """The names of the nodes whose directories the operation reads or writes."""
        return frozenset({self.node, self.source_node})

    @property
    def incoming_copy(self) -> str:
        return f"{PREVIOUS_PREFIX}{self.undoes}" if self.undoes else f"{STAGED_PREFIX}{self.id}"

    @property
    def keeps_staged_copy(self) -> bool:
        """Whether this is the recovery of a download that may be incomplete. It can only be deleted."""
        return self.id.startswith(STAGED_PREFIX)

    @property
    def previous_copy(self) -> str:
        return self.id if self.keeps_staged_copy else f"{PREVIOUS_PREFIX}{self.id}"


@dataclass(frozen=True)
class VolumeInventory:
    """A cluster's volumes and repositories as last listed, and why a listing has failed since."""

    volumes: tuple[Volume, ...] = ()
    repositories: tuple[VolumeRepository, ...] = ()
    operations: tuple[VolumeOperation, ...] = ()
    """Oldest first."""
    cluster_error: str = ""
    bucket_error: str = ""
    unsupported: tuple[UnsupportedVolume, ...] = ()
    misplaced: tuple[str, ...] = ()
    """The claims that are not bound to their newest contents, according to the last survey of the disks."""
    listed_at: float = field(default=0.0, compare=False)
    """When the last successful listing of the claims started. 0 without one, or if an etcd restore can outdate it."""
    released_directories: frozenset[str] = frozenset()
    """The names of the directories that only released PersistentVolumes refer to."""
    directories: tuple[VolumeDirectory, ...] = ()
    """The local directories, as their agents last measured them."""
    namespaces: tuple[Namespace, ...] = ()
    """Listed only in a cluster with tenants."""
    holders: tuple[CopyHolder, ...] = ()

    def select_s3_backups(self) -> VolumeInventory:
        """Return the inventory without the copies on nodes, and without the operations that create them."""
        return self._select_storage(is_on_node=False)

    def select_copies(self) -> VolumeInventory:
        """Return the inventory without the backups in S3, and without the operations that create them."""
        return self._select_storage(is_on_node=True)

    def _select_storage(self, is_on_node: bool) -> VolumeInventory:
        return replace(
            self,
            repositories=tuple(item for item in self.repositories if bool(item.holder) == is_on_node),
            operations=tuple(
                item
                for item in self.operations
                if item.action is not VolumeAction.BACKUP or bool(item.holder) == is_on_node
            ),
        )

    def find_namespace_uid(self, name: str) -> str:
        """Return the UID of a listed namespace, or an empty string."""
        return next((item.uid for item in self.namespaces if item.name == name), "")

    def find_volume(self, claim: str) -> Volume | None:
        """Return the volume that a claim is bound to."""
        return next((volume for volume in self.volumes if volume.claim == claim), None)

    def find_volume_name(self, claim: str) -> str:
        """Return the name of a claim's PersistentVolume, also if it is unsupported, or an empty string."""
        if volume := self.find_volume(claim):
            return volume.name
        return next((item.name for item in self.unsupported if item.claim == claim), "")

    def list_backups(self, claim: str, volume: str = "") -> list[tuple[VolumeRepository, VolumeBackup]]:
        """Return the backups of a claim, newest first. A recreated claim has had several volumes."""
        matching = (
            item for item in self.repositories if item.volume.claim == claim and volume in ("", item.volume.name)
        )
        return sorted(
            ((item, backup) for item in matching for backup in item.backups), key=lambda pair: -pair[1].created_at
        )

    def find_last_attempt(self, volume: Volume) -> VolumeOperation | None:
        """Return the newest finished backup operation of a volume."""
        finished = (
            item for item in reversed(self.operations) if item.action is VolumeAction.BACKUP and item.is_finished
        )
        return next((item for item in finished if item.target.name == volume.name), None)
