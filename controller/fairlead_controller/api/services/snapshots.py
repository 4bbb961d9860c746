"""The gRPC service for etcd snapshots."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from functools import partial
from typing import Any

from fairlead.api.v1 import snapshots_pb2, snapshots_pb2_grpc
from fairlead_controller.api import mutations
from fairlead_controller.api.access import get_caller
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.resource_names import CLUSTERS, NODES, SNAPSHOTS, format_resource_name, parse_resource_name
from fairlead_controller.api.views.messages import to_timestamp
from fairlead_controller.backups.importing import SnapshotUpload
from fairlead_controller.backups.secret_keys import KeyIdScanner, read_exported_keys
from fairlead_controller.model.backups.snapshot import CopyLocation, SnapshotCopy, SnapshotKind, SnapshotRecord
from fairlead_controller.plan import paths
from fairlead_wire.errors import Invalid, Unreachable
from fairlead_wire.util.streams import closing_stream

UPLOAD_IDLE_TIMEOUT_SECONDS = 60.0
ImportRequests = AsyncIterator[snapshots_pb2.ImportSnapshotRequest]


class SnapshotService(snapshots_pb2_grpc.SnapshotServiceServicer):
    """Creates, lists, exports, imports, verifies and deletes etcd snapshots."""

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps = deps

    async def CreateSnapshot(
        self, request: snapshots_pb2.CreateSnapshotRequest, context: Any
    ) -> snapshots_pb2.CreateSnapshotResponse:
        """Create an etcd snapshot on one control plane node, and start copying it off the node."""
        cluster = parse_resource_name(CLUSTERS, request.cluster, "cluster")
        result = await self._deps.backups.create(cluster, SnapshotKind.MANUAL, get_caller().name)
        return snapshots_pb2.CreateSnapshotResponse(
            snapshot=build_snapshot_message(result.record), warnings=result.warnings
        )

    async def ListSnapshots(
        self, request: snapshots_pb2.ListSnapshotsRequest, context: Any
    ) -> snapshots_pb2.ListSnapshotsResponse:
        """Return a cluster's etcd snapshots, and the control plane nodes that could not be queried."""
        result = await self._deps.backups.list_snapshots(parse_resource_name(CLUSTERS, request.cluster, "cluster"))
        return snapshots_pb2.ListSnapshotsResponse(
            snapshots=map(build_snapshot_message, result.records),
            unreachable_nodes=[format_resource_name(NODES, name) for name in result.unreachable_nodes],
        )

    async def ExportSnapshot(
        self, request: snapshots_pb2.ExportSnapshotRequest, context: Any
    ) -> AsyncIterator[snapshots_pb2.ExportSnapshotResponse]:
        """Stream an etcd snapshot's metadata, its contents and, on request, the keys for its Secrets."""
        record = await self._deps.backups.find(parse_resource_name(SNAPSHOTS, request.name))
        async with closing_stream(self._deps.backups.read(record)) as chunks:
            first = await anext(chunks, b"")  # an unreadable snapshot fails before the event and the metadata
            extent = " and the keys for its Secrets" if request.include_keys else ""
            at, message = self._deps.clock.now(), f"Exported etcd snapshot {record.name}{extent}."
            await mutations.commit_change(
                self._deps,
                lambda repositories: mutations.record_event(
                    repositories, at, "snapshot-exported", message, record.cluster
                ),
            )
            yield snapshots_pb2.ExportSnapshotResponse(snapshot=build_snapshot_message(record))
            yield snapshots_pb2.ExportSnapshotResponse(data=first)
            scanner = KeyIdScanner()
            scanner.feed(first)
            async for chunk in chunks:
                if request.include_keys:
                    scanner.feed(chunk)
                yield snapshots_pb2.ExportSnapshotResponse(data=chunk)
        if request.include_keys:
            keys = await self._deps.store.read(partial(read_exported_keys, record=record, scanned_ids=scanner.key_ids))
            yield snapshots_pb2.ExportSnapshotResponse(encryption_config=keys)

    async def ImportSnapshot(self, requests: ImportRequests, context: Any) -> snapshots_pb2.ImportSnapshotResponse:
        """Store an uploaded etcd snapshot file as a snapshot of a cluster."""
        messages = aiter(requests)
        if (first := await _read_message(messages)) is None:
            raise Invalid("The upload is empty.", "Send `cluster`, `size_bytes` and `sha256` in the first message.")
        cluster = parse_resource_name(CLUSTERS, first.cluster, "cluster")
        chunks = _read_chunks(first, messages)
        upload = SnapshotUpload(cluster, first.size_bytes, first.sha256, chunks, first.encryption_config)
        record = await self._deps.backups.import_snapshot(upload, get_caller().name)
        return snapshots_pb2.ImportSnapshotResponse(snapshot=build_snapshot_message(record))

    async def VerifySnapshot(
        self, request: snapshots_pb2.VerifySnapshotRequest, context: Any
    ) -> snapshots_pb2.VerifySnapshotResponse:
        """Check and repair a snapshot's copies, and start the snapshot in a temporary etcd and API server."""
        result = await self._deps.backups.verify(parse_resource_name(SNAPSHOTS, request.name), get_caller().name)
        return snapshots_pb2.VerifySnapshotResponse(
            snapshot=build_snapshot_message(result.record), warnings=result.warnings
        )

    async def DeleteSnapshot(
        self, request: snapshots_pb2.DeleteSnapshotRequest, context: Any
    ) -> snapshots_pb2.DeleteSnapshotResponse:
        """Delete a snapshot and all of its copies."""
        remaining = await self._deps.backups.delete(parse_resource_name(SNAPSHOTS, request.name), get_caller().name)
        return snapshots_pb2.DeleteSnapshotResponse(remaining_copies=map(_build_copy_message, remaining))


def build_snapshot_message(record: SnapshotRecord) -> snapshots_pb2.Snapshot:
    """Convert a snapshot's record to its API message."""
    snapshot, verification = record.snapshot, record.verification
    node = next((copy.node for copy in record.copies if copy.location is CopyLocation.NODE), "")
    return snapshots_pb2.Snapshot(
        name=format_resource_name(SNAPSHOTS, snapshot.name),
        cluster=format_resource_name(CLUSTERS, record.cluster),
        node=format_resource_name(NODES, node),
        path=f"{paths.ETCD_SNAPSHOTS}/{snapshot.name}.db" if node else "",
        sha256=snapshot.sha256,
        hash=snapshot.hash,
        revision=snapshot.revision,
        keys=snapshot.keys,
        size_bytes=snapshot.size_bytes,
        create_time=to_timestamp(record.created_at),
        etcd_version=snapshot.etcd_version,
        kind=record.kind,
        copies=map(_build_copy_message, record.copies),
        verification=snapshots_pb2.SnapshotVerification(
            time=to_timestamp(verification.at), objects=verification.objects, failure=verification.failure
        )
        if verification
        else None,
        kubernetes_version=record.kubernetes_version,
        spec_revision=record.spec_revision,
        secret_key_ids=record.secret_key_ids,
    )


def _build_copy_message(copy: SnapshotCopy) -> snapshots_pb2.SnapshotCopy:
    return snapshots_pb2.SnapshotCopy(location=copy.location, node=format_resource_name(NODES, copy.node))


async def _read_chunks(first: snapshots_pb2.ImportSnapshotRequest, messages: ImportRequests) -> AsyncIterator[bytes]:
    yield first.data
    while (message := await _read_message(messages)) is not None:
        yield message.data


async def _read_message(messages: ImportRequests) -> snapshots_pb2.ImportSnapshotRequest | None:
    """Return the next message of an upload, or None at its end. Raises `Unreachable` if the client stays idle."""
    try:
        async with asyncio.timeout(UPLOAD_IDLE_TIMEOUT_SECONDS):
            return await anext(messages, None)
    except TimeoutError:
        raise Unreachable(
            f"The upload timed out: no data received for {UPLOAD_IDLE_TIMEOUT_SECONDS:.0f} s. Nothing was imported.",
            "Import the file again.",
        ) from None
