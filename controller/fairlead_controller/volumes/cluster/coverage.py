"""Finds the claims that are not backed up, and the reason for each. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from fairlead_controller.backups.storages import FleetBucket
from fairlead_controller.model.backups.volume_coverage import NoBackupReason, UnsupportedVolume
from fairlead_controller.model.backups.volumes import Volume
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.plan.operations.restore.volumes import Object, get_volume_node
from fairlead_controller.plan.operations.volumes import get_volume_schedule
from fairlead_controller.volumes.cluster.objects import is_ephemeral
from fairlead_wire.kubernetes.object_fields import get_field


def parse_unsupported(
    volumes: Iterable[Object], claims: Iterable[Object], supported: Iterable[Volume]
) -> Iterator[UnsupportedVolume]:
    """Yield all other claims that name a PersistentVolume. These include Lost claims, which need their backups most."""
    volumes_by_name = {volume["metadata"]["name"]: volume for volume in volumes}
    supported_claims = {volume.claim for volume in supported}
    for claim in claims:
        name = f"{claim['metadata']['namespace']}/{claim['metadata']['name']}"
        volume_name = claim["spec"].get("volumeName")
        if volume_name and name not in supported_claims:
            volume = volumes_by_name.get(volume_name, {})
            capacity = get_field(claim, "spec", "resources", "requests", "storage") or ""
            yield UnsupportedVolume(name, volume_name, _classify(volume, claim), get_volume_node(volume), capacity)


def find_schedule_gap(cluster: Cluster | None, bucket: FleetBucket | None) -> NoBackupReason | None:
    """Return why none of a cluster's volumes gets scheduled backups, or None."""
    if bucket is None:
        return NoBackupReason.NO_S3
    if bucket.settings.is_read_only:
        return NoBackupReason.DRILL
    if cluster is None or get_volume_schedule(cluster) is None:
        return NoBackupReason.NO_SCHEDULE
    return None


def describe_unsupported(volumes: Iterable[UnsupportedVolume]) -> list[str]:
    """Return a note for each volume that cannot be backed up."""
    return [f"PVC {volume.claim} is not backed up. {volume.reason.description}" for volume in volumes]


def _classify(volume: Object, claim: Object) -> NoBackupReason:
    if is_ephemeral(claim):
        return NoBackupReason.EPHEMERAL
    if get_field(volume, "spec", "claimRef", "uid") != claim["metadata"]["uid"]:
        return NoBackupReason.LOST
    return NoBackupReason.CSI if "csi" in volume["spec"] else NoBackupReason.NOT_PROVISIONED
