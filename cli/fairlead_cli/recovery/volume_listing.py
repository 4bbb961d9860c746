"""Lists the volumes of a cluster with their copies and backups."""

from __future__ import annotations

from fairlead.api.v1 import volumes_pb2
from fairlead_cli.connection.client import Client

LIST_TIMEOUT_SECONDS = 120.0


async def list_volumes(client: Client, cluster: str, is_cached: bool = False) -> volumes_pb2.ListVolumesResponse:
    """Return all pages of a cluster's volumes as one listing."""
    request = volumes_pb2.ListVolumesRequest(cluster=f"clusters/{cluster}", page_size=1000, cached=is_cached)
    listing = volumes_pb2.ListVolumesResponse()
    while True:
        page = await client.call(client.volumes.ListVolumes, request, LIST_TIMEOUT_SECONDS)
        listing.MergeFrom(page)
        request.page_token = page.next_page_token
        if not page.next_page_token:
            return listing
