"""The decisions of `fairlead restore --lost`. No I/O."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from fairlead.api.v1 import dns_pb2, volumes_pb2
from fairlead_wire.display.formatting import format_duration

Copies = Mapping[str, float]
"""The creation time of the copy or backup that restores each PVC, or `NO_COPY`."""
NO_COPY = 0.0
USUAL_AGE_SECONDS = 7200.0
"""An hourly copy is not older, even after one failed attempt."""


def list_backups(volume: volumes_pb2.Volume) -> list[volumes_pb2.VolumeBackup]:
    """Return a volume's copies on nodes and its backups in S3, newest first."""
    backups = (*volume.copies, *volume.backups)
    return sorted(backups, key=lambda backup: backup.create_time.ToNanoseconds(), reverse=True)


def find_copies(listing: volumes_pb2.ListVolumesResponse, node: str) -> Copies:
    """Return the copy that the controller would restore for each volume on a lost node."""
    copies = {item.claim: NO_COPY for item in listing.unsupported_volumes if item.node == node}
    return copies | {item.claim: item.recovery.create_time.seconds for item in listing.volumes if item.node == node}


def read_planned_copies(change: volumes_pb2.VolumeChange, now: float) -> Copies:
    """Return the copies that a preview of `volume restore --missing` uses. An existing directory is up to date."""
    planned = {item.claim: item.backup.create_time.seconds or now for item in change.operations}
    return {item.claim: NO_COPY for item in change.skipped} | planned


def list_worse(found: Copies, accepted: Copies) -> Copies:
    """Return the volumes that the user has not accepted, or that lose more data than the user has accepted."""
    return {claim: created for claim, created in found.items() if claim not in accepted or created < accepted[claim]}


def describe_copies(copies: Copies, now: float) -> list[str]:
    """Return a line of the preview for each volume."""
    return [
        f"restore {claim} from its copy of {format_duration(max(now - created, 0))} ago, without the later writes"
        if created != NO_COPY
        else f"leave {claim} unchanged, so its pods stay Pending. NO COPY is available"
        for claim, created in sorted(copies.items())
    ]


def has_dns_followed(failover: dns_pb2.DnsFailover, lost: str, lost_addresses: Collection[str], new: str) -> bool:
    """Return whether all records omit the lost node, and include the new node if there is one."""
    addresses = {server.node: set(server.addresses) for server in failover.servers}
    running = {address for node, items in addresses.items() if node != lost or node == new for address in items}
    for record in failover.records:
        listed = {*record.addresses, *record.other_addresses}
        has_stale_address = not listed.isdisjoint({*record.addresses, *lost_addresses} - running)
        lacks_new_node = bool(new) and listed.isdisjoint(addresses.get(new, ()))
        if has_stale_address or lacks_new_node:
            return False
    return failover.applied
