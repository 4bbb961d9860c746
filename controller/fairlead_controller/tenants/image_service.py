"""The methods of `ImageService` for tenants' members. Each is limited to the caller's tenant."""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from typing import Any

from fairlead.api.v1 import images_pb2
from fairlead_controller.api.access import get_caller
from fairlead_controller.api.actions.blob_uploads import read_upload, validate_digest_count
from fairlead_controller.api.core import Core
from fairlead_controller.api.mutations import commit_event
from fairlead_controller.api.views.image_messages import (
    build_image_list,
    build_image_message,
    describe_added_image,
    describe_deletion,
)
from fairlead_controller.model.fleet_image import ImageDeletion
from fairlead_controller.store.port import Repositories
from fairlead_controller.tenants.decisions.image_quota import count_image_bytes, format_image_prefix
from fairlead_controller.tenants.image_registry import TenantImages, get_quota_bytes
from fairlead_controller.wiring.ports import FleetImages
from fairlead_wire.images.names import parse_image_name
from fairlead_wire.images.platforms import normalize_platform
from fairlead_wire.security.identity import TenantScope


class MemberImageService:
    """Lists, uploads and deletes a tenant's images.

    `verify_image` waits until the nodes of a cluster get an image. It takes the image's reference and the cluster.
    """

    def __init__(
        self,
        core: Core,
        images: FleetImages,
        tenant_images: TenantImages,
        verify_image: Callable[[str, str], Awaitable[images_pb2.VerifyFleetImageResponse]],
    ) -> None:
        self._core = core
        self._images = images
        self._tenant_images = tenant_images
        self._verify_image = verify_image

    async def ListFleetImages(
        self, request: images_pb2.ListFleetImagesRequest, context: Any
    ) -> images_pb2.ListFleetImagesResponse:
        """Return the tenant's images, its quota and the platforms of its cluster."""
        tenant = _get_tenant()
        images = self._images
        response = build_image_list(images, request.show_builds, format_image_prefix(tenant))
        spec = await self._tenant_images.read_spec(tenant)
        response.size_bytes = count_image_bytes(images.expected.tags, tenant)
        response.quota_bytes = get_quota_bytes(spec, tenant)
        runtimes = {spec.runtime, *(pool.runtime for pool in spec.pools.values())}
        if "docker" in runtimes and images.registry:
            response.pull_prefix = f"{images.registry}/"
        response.node_platforms.extend(await self._core.store.read(partial(_list_node_platforms, tenant.cluster)))
        return response

    async def FindMissingBlobs(
        self, request: images_pb2.FindMissingBlobsRequest, context: Any
    ) -> images_pb2.FindMissingBlobsResponse:
        """Return the requested blob digests that the tenant has not uploaded."""
        validate_digest_count(request.digests)
        missing = await self._tenant_images.find_missing_blobs(_get_tenant(), request.digests)
        return images_pb2.FindMissingBlobsResponse(digests=missing)

    async def UploadBlob(
        self, requests: AsyncIterator[images_pb2.UploadBlobRequest], context: Any
    ) -> images_pb2.UploadBlobResponse:
        """Store an uploaded blob, within the tenant's quota."""
        digest, size, data = await read_upload(requests)
        await self._tenant_images.add_blob(_get_tenant(), digest, size, data)
        return images_pb2.UploadBlobResponse()

    async def PutFleetImage(
        self, request: images_pb2.PutFleetImageRequest, context: Any
    ) -> images_pb2.PutFleetImageResponse:
        """Add an image, and delete the tenant's oldest unused images if the quota requires that."""
        tenant = _get_tenant()
        reference = str(parse_image_name(request.reference))
        image, deleted = await self._tenant_images.put(tenant, reference, request.manifest)
        await commit_event(self._core, "image-added", describe_added_image(image))
        if deleted:
            message = f"Removed unused images to stay within the quota of tenant {tenant}: {', '.join(deleted)}."
            await commit_event(self._core, "image-removed", message)
        return images_pb2.PutFleetImageResponse(image=build_image_message(image), deleted_references=deleted)

    async def VerifyFleetImage(
        self, request: images_pb2.VerifyFleetImageRequest, context: Any
    ) -> images_pb2.VerifyFleetImageResponse:
        """Record a push, and wait until other nodes have a copy and new pods in the tenant's cluster get the image."""
        tenant = _get_tenant()
        reference = str(parse_image_name(request.reference))
        await self._tenant_images.renew(tenant, reference)
        return _hide_nodes(await self._verify_image(reference, tenant.cluster))

    async def DeleteFleetImage(
        self, request: images_pb2.DeleteFleetImageRequest, context: Any
    ) -> images_pb2.DeleteFleetImageResponse:
        """Delete one of the tenant's images, and return the freed part of the quota."""
        reference = str(parse_image_name(request.reference))
        deletion = ImageDeletion(reference, normalize_platform(request.platform), request.force)
        result = await self._tenant_images.delete(_get_tenant(), deletion)
        await commit_event(self._core, "image-removed", describe_deletion(deletion))
        return images_pb2.DeleteFleetImageResponse(freed_bytes=result.freed_bytes)


def _get_tenant() -> TenantScope:
    tenant = get_caller().tenant
    assert tenant is not None  # `route_members` sends only the calls of members here
    return tenant


def _list_node_platforms(cluster: str, repositories: Repositories) -> list[str]:
    """Return the platforms of a cluster's nodes, most frequent first."""
    nodes = (repositories.nodes.get(claim.node_id) for claim in repositories.claims.all() if claim.cluster == cluster)
    counts = Counter(node.platform for node in nodes if node and not node.revoked)
    return sorted(counts, key=lambda platform: (-counts[platform], platform))


def _hide_nodes(response: images_pb2.VerifyFleetImageResponse) -> images_pb2.VerifyFleetImageResponse:
    """Return a verification for a tenant's member, without the names, number and errors of nodes."""
    return images_pb2.VerifyFleetImageResponse(
        node_platforms=response.node_platforms,
        unconfirmed=bool(response.unconfirmed_nodes),
        copy_failed=bool(response.failed_copies) and not response.copy_nodes,
    )
