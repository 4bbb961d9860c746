"""Lists and requests the copies of a project's volumes, which the controller creates."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

from fairlead.api.v1 import volumes_pb2
from fairlead.api.v1.volumes_pb2 import Volume, VolumeChange, VolumeOperation
from fairlead_cli.deploy.decisions.releases import ProjectRelease
from fairlead_cli.deploy.decisions.restore_points import RestorePoint, StoredVolume, group_points, list_release_points
from fairlead_cli.deploy.session import Session
from fairlead_cli.framework.operation import OperationRun
from fairlead_cli.framework.options import run_with_client
from fairlead_cli.framework.volume_operations import follow_operations, send_request
from fairlead_cli.recovery.volume_listing import list_volumes
from fairlead_cli.render.console import print_err
from fairlead_wire.display.formatting import to_epoch_seconds
from fairlead_wire.errors import FairleadError
from fairlead_wire.protocol.projects import CopyPurpose


def get_volume_name(claim: str) -> str:
    """Return the name of a volume within its project."""
    return claim.partition("/")[2]


def list_restore_points(volumes: Iterable[Volume]) -> list[RestorePoint]:
    """Return the intact copies and backups of a project's volumes by instant, newest first."""
    return group_points(
        StoredVolume(
            get_volume_name(volume.claim),
            item.id,
            item.instant or item.id,
            to_epoch_seconds(item.create_time),
            to_epoch_seconds(item.unchanged_since_time) or to_epoch_seconds(item.create_time),
            item.purpose,
            item.release,
            is_on_same_server=bool(item.node) and item.node == volume.node,
        )
        for volume in volumes
        for item in (*volume.copies, *volume.backups)
        if not item.damaged
    )


def read_volumes(session: Session, is_cached: bool = False) -> Sequence[Volume]:
    """Return the volumes that a user can see, including deleted ones that have copies."""
    read = partial(list_volumes, cluster=session.access.cluster, is_cached=is_cached)
    return run_with_client(session.context, read).volumes


@dataclass(frozen=True)
class ProjectCopies:
    """The volume operations of one project. Each method raises `FairleadError`."""

    session: Session
    project: str

    def list_volumes(self) -> list[Volume]:
        """Return the project's volumes."""
        return [volume for volume in read_volumes(self.session) if volume.project == self.project]

    def send(self, request: Any) -> VolumeChange:
        """Send a request of the volume service for the project's cluster."""
        request.cluster = f"clusters/{self.session.access.cluster}"
        change: VolumeChange = send_request(OperationRun(self.session.context), request).change
        return change

    def start(self, purpose: CopyPurpose, release: int = 0) -> Sequence[VolumeOperation]:
        """Start a copy of all volumes that get copies."""
        request = volumes_pb2.BackUpVolumesRequest(project=self.project, copy=True, purpose=purpose, release=release)
        return self.send(request).operations

    def follow(self, operations: Sequence[VolumeOperation], **options: Any) -> list[VolumeOperation]:
        """Return the operations once they have ended. `options` are those of `follow_operations`."""
        run = OperationRun(self.session.context)
        return follow_operations(run, self.session.access.cluster, operations, **options)

    def wait(self, operations: Sequence[VolumeOperation], **options: Any) -> list[VolumeOperation]:
        """Follow the operations, and raise the first one's error."""
        results = self.follow(operations, **options)
        for item in results:
            if item.error:
                raise FairleadError(f"Volume {get_volume_name(item.claim)}: {item.error}")
        return results

    def list_copied_releases(self, releases: Sequence[ProjectRelease]) -> list[int]:
        """Return the numbers of those releases that have a copy from before their changes, or [] after an error."""
        try:
            volumes = self.list_volumes()
        except FairleadError:
            return []
        points = list_restore_points(volumes)
        numbers = [item.number for item in releases if list_release_points(points, item.number, item.created_at)]
        operations = (item for volume in volumes for item in volume.operations)
        uploading = {item.release for item in operations if item.running and item.captured}
        return sorted({*numbers, *uploading.intersection(item.number for item in releases)})

    def copy_after_change(self, release: int = 0, waits: bool = False) -> None:
        """Copy changed data now instead of within the hour. A failure is only a warning, because the change is done."""
        try:
            operations = self.start(CopyPurpose.AFTER_CHANGE, release)
            if waits:
                self.wait(operations)
        except FairleadError as error:
            print_err(f"Warning: The changed data has no copy until the next scheduled one. {error}")
