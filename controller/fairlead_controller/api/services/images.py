"""The gRPC service for the fleet's registry. It is the only way to add images."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import aclosing
from typing import Any

from fairlead.api.v1 import images_pb2
from fairlead_controller.api import mutations
from fairlead_controller.api.access import get_caller
from fairlead_controller.api.actions.missing_images import NodeImageService
from fairlead_controller.api.actions.prune_images import delete_tags, describe_pruned, select_prunable
from fairlead_controller.api.actions.running_images import describe_running_images, require_running_layer
from fairlead_controller.api.actions.tenant_images import TenantImages, get_quota_bytes
from fairlead_controller.api.actions.used_images import (
    UnknownImageUse,
    list_deleted_names,
    list_deletion_warnings,
    require_confirmed_fleet,
)
from fairlead_controller.api.actions.verify_image import hide_nodes, verify_image
from fairlead_controller.api.deadlines import compute_wait_timeout
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.resource_names import NODES, format_resource_name
from fairlead_controller.api.views.messages import to_timestamp
from fairlead_controller.images.image_names import list_names
from fairlead_controller.model.fleet_image import FleetImage, ImageDeletion
from fairlead_controller.model.tenant_images import count_image_bytes, format_image_prefix
from fairlead_controller.plan.rollout.superseded_images import select_superseded
from fairlead_wire.errors import Invalid, Unreachable
from fairlead_wire.images.names import parse_image_name
from fairlead_wire.images.platforms import normalize_platform

MAX_CHUNK_BYTES = 256 * 1024
# The limit for one request. A release has about a hundred blobs.
MAX_DIGESTS = 10_000
# A client that is idle for this long has disconnected or hangs, and its upload occupies disk space.
UPLOAD_IDLE_TIMEOUT_SECONDS = 60.0
# A deletion waits this long for the search that its warnings need.
WARNING_TIMEOUT_SECONDS = 5.0
UPLOAD_ORDER_HINT = "Send the digest and size in the first message, then only data."


class ImageService(NodeImageService):
    """Lists, uploads and deletes the images in the fleet's registry. The base class handles images on nodes."""

    def __init__(self, deps: ApiDependencies) -> None:
        super().__init__(deps)
        self._tenants = TenantImages(deps)

    async def ListFleetImages(
        self, request: images_pb2.ListFleetImagesRequest, context: Any
    ) -> images_pb2.ListFleetImagesResponse:
        """Return the fleet's images and the seed node of each zone, or only the images of a member's tenant."""
        tenant = get_caller().tenant
        prefix = format_image_prefix(tenant) if tenant else ""
        images = self._deps.images
        inventory = images.inventory
        listed = {**inventory.tags, **(inventory.builds if request.show_builds else {})}
        image_messages = [
            _build_image_message(image, name in inventory.builds and name not in inventory.current_builds)
            for name in sorted(listed)
            if name.startswith(prefix)
            for _, image in sorted(listed[name].items())
        ]
        response = images_pb2.ListFleetImagesResponse(
            images=image_messages,
            registry=images.registry,
            stores_platforms=True,
            lost_images=[
                _build_image_message(image)
                for name in sorted(images.lost)
                if name.startswith(prefix)
                for _, image in sorted(images.lost[name].items())
                if request.show_builds or name in images.expected.tags
            ],
            refilling=any(name.startswith(prefix) for name in images.recovering),
        )
        if tenant is None:
            response.size_bytes = images.size
            response.seeds.extend(await self._list_zone_seeds())
            return response
        spec = await self._tenants.read_spec(tenant)
        response.size_bytes = count_image_bytes(images.expected.tags, tenant)
        response.quota_bytes = get_quota_bytes(spec, tenant)
        runtimes = {spec.runtime, *(pool.runtime for pool in spec.pools.values())}
        if "docker" in runtimes and images.registry:
            response.pull_prefix = f"{images.registry}/"
        return response

    async def _list_zone_seeds(self) -> list[images_pb2.ZoneSeed]:
        """Return an API message for each zone's seed, the node that serves the fleet's images to that zone."""
        nodes = await self._deps.store.read(lambda repositories: repositories.nodes.all())
        names = {node.id: format_resource_name(NODES, node.name) for node in nodes}
        seeds = sorted(self._deps.sessions.get_zone_seeds().items())
        return [images_pb2.ZoneSeed(zone=zone, node=names.get(seed.node_id, ""), at=seed.at) for zone, seed in seeds]

    async def ListRunningImages(
        self, request: images_pb2.ListRunningImagesRequest, context: Any
    ) -> images_pb2.ListRunningImagesResponse:
        """Return the image builds that clusters, agents and the controller run."""
        return images_pb2.ListRunningImagesResponse(images=await describe_running_images(self._deps, request))

    async def GetRunningLayer(
        self, request: images_pb2.GetRunningLayerRequest, context: Any
    ) -> AsyncIterator[images_pb2.GetRunningLayerResponse]:
        """Stream a layer of a running image."""
        await require_running_layer(self._deps, request.cluster, request.digest)
        async with aclosing(self._deps.images.read_blob(request.digest, MAX_CHUNK_BYTES)) as chunks:
            async for chunk in chunks:
                yield images_pb2.GetRunningLayerResponse(data=chunk)

    async def FindMissingBlobs(
        self, request: images_pb2.FindMissingBlobsRequest, context: Any
    ) -> images_pb2.FindMissingBlobsResponse:
        """Return the requested blob digests that the registry does not have."""
        if len(request.digests) > MAX_DIGESTS:
            raise Invalid(
                f"The request has too many digests ({len(request.digests)}).",
                f"Send at most {MAX_DIGESTS} per request.",
            )
        if tenant := get_caller().tenant:
            to_upload = await self._tenants.find_missing_blobs(tenant, request.digests)
            return images_pb2.FindMissingBlobsResponse(digests=to_upload)
        self._tenants.protect_blobs(request.digests)
        missing = await asyncio.to_thread(self._deps.images.find_missing_blobs, list(request.digests))
        return images_pb2.FindMissingBlobsResponse(digests=missing)

    async def UploadBlob(
        self, requests: AsyncIterator[images_pb2.UploadBlobRequest], context: Any
    ) -> images_pb2.UploadBlobResponse:
        """Store an uploaded blob in the registry.

        No event is recorded, because the blob is invisible until `PutFleetImage` references it, which does record one.
        """
        messages = aiter(requests)
        first = await _read_upload_message(messages)
        if first is None or first.WhichOneof("part") != "head":
            raise Invalid("The first message of an upload must specify the blob's digest and size.", UPLOAD_ORDER_HINT)
        head = first.head
        if tenant := get_caller().tenant:
            await self._tenants.add_blob(tenant, head.digest, head.size_bytes, _read_chunks(messages))
        else:
            self._tenants.protect_blobs([head.digest])
            await self._deps.images.add_blob(head.digest, head.size_bytes, _read_chunks(messages))
        return images_pb2.UploadBlobResponse()

    async def PutFleetImage(
        self, request: images_pb2.PutFleetImageRequest, context: Any
    ) -> images_pb2.PutFleetImageResponse:
        """Add an image to the registry, from its manifest and previously uploaded blobs."""
        deleted: Sequence[str] = ()
        if tenant := get_caller().tenant:
            reference = str(parse_image_name(request.reference))
            image, deleted = await self._tenants.put(tenant, reference, request.manifest)
        else:
            image = await self._deps.images.put(request.reference, request.manifest)
        await self._record_event(
            "image-added", f"Added image {image.reference} ({image.platform}, {image.digest}) to the fleet's registry."
        )
        if deleted:
            message = f"Removed unused images to stay within the quota of tenant {tenant}: {', '.join(deleted)}."
            await self._record_event("image-removed", message)
        return images_pb2.PutFleetImageResponse(image=_build_image_message(image), deleted_references=deleted)

    async def VerifyFleetImage(
        self, request: images_pb2.VerifyFleetImageRequest, context: Any
    ) -> images_pb2.VerifyFleetImageResponse:
        """Wait until other nodes have a copy of an image, and until new pods get it.

        `fairlead images push` sends only this request for an unchanged image, so the request counts as a push.
        """
        reference = str(parse_image_name(request.reference))
        if tenant := get_caller().tenant:
            await self._tenants.renew(tenant, reference)
            return hide_nodes(await verify_image(self._deps, reference, tenant.cluster))
        await self._deps.images.renew(reference)
        return await verify_image(self._deps, reference)

    async def DeleteFleetImage(
        self, request: images_pb2.DeleteFleetImageRequest, context: Any
    ) -> images_pb2.DeleteFleetImageResponse:
        """Delete an image from the registry and return the number of bytes freed."""
        reference = str(parse_image_name(request.reference))
        platform = normalize_platform(request.platform)
        deletion = ImageDeletion(reference, platform, request.force)
        names: set[str] = set()
        if tenant := get_caller().tenant:
            result = await self._tenants.delete(tenant, deletion)
        else:
            names = list_deleted_names(self._deps, deletion)
            result = await self._deps.images.delete(deletion)
            builds = self._deps.images.expected.builds
            names -= list_names({name: builds.get(name, {}) for name in result.kept_builds})
        subject = f"{reference} ({platform})" if platform else reference
        await self._record_event("image-removed", f"Removed image {subject} from the fleet's registry.")
        warnings = await list_deletion_warnings(
            self._deps, names, compute_wait_timeout(context, WARNING_TIMEOUT_SECONDS)
        )
        return images_pb2.DeleteFleetImageResponse(
            freed_bytes=result.freed_bytes, kept_builds=result.kept_builds, warnings=warnings
        )

    async def PruneFleetImages(
        self, request: images_pb2.PruneFleetImagesRequest, context: Any
    ) -> images_pb2.PruneFleetImagesResponse:
        """Delete or list the images of superseded releases. Images whose use is unknown stay, with a warning."""
        await self._deps.store.read(require_confirmed_fleet)
        try:
            tags = await select_prunable(self._deps, select_superseded)
        except UnknownImageUse as unknown:
            return images_pb2.PruneFleetImagesResponse(warnings=[f"{unknown.message} {unknown.next_step}"])
        if request.references:
            tags = {name: images for name, images in tags.items() if name in request.references}
        freed_bytes = 0
        if not request.dry_run:
            tags, freed_bytes = await delete_tags(self._deps, tags)
            if tags:
                await self._record_event("image-removed", describe_pruned(tags))
        messages = (_build_image_message(image) for images in tags.values() for _, image in sorted(images.items()))
        return images_pb2.PruneFleetImagesResponse(images=messages, freed_bytes=freed_bytes)

    async def _record_event(self, kind: str, message: str) -> None:
        at = self._deps.clock.now()
        await mutations.commit_change(
            self._deps, lambda repositories: mutations.record_event(repositories, at, kind, message)
        )


async def _read_chunks(messages: AsyncIterator[images_pb2.UploadBlobRequest]) -> AsyncIterator[bytes]:
    """Yield the data chunks of a blob upload. Raises `Invalid` for a message without data or with too much."""
    while (message := await _read_upload_message(messages)) is not None:
        if message.WhichOneof("part") != "data":
            raise Invalid(
                "The upload has a message with no data. Every message after the first must contain data.",
                UPLOAD_ORDER_HINT,
            )
        if len(message.data) > MAX_CHUNK_BYTES:
            raise Invalid(
                f"The upload chunk is too large ({len(message.data)} bytes).",
                f"Send at most {MAX_CHUNK_BYTES} bytes per message.",
            )
        yield message.data


async def _read_upload_message(
    messages: AsyncIterator[images_pb2.UploadBlobRequest],
) -> images_pb2.UploadBlobRequest | None:
    """Return the next message of an upload, or None at its end. Raises `Unreachable` if the client stays idle."""
    try:
        async with asyncio.timeout(UPLOAD_IDLE_TIMEOUT_SECONDS):
            return await anext(messages, None)
    except TimeoutError:
        raise Unreachable(
            f"The upload timed out: no data received for {UPLOAD_IDLE_TIMEOUT_SECONDS:.0f} s.", "Upload the blob again."
        ) from None


def _build_image_message(image: FleetImage, is_superseded: bool = False) -> images_pb2.FleetImage:
    return images_pb2.FleetImage(
        reference=image.reference,
        digest=image.digest,
        image_id=image.image_id,
        size_bytes=image.size,
        create_time=to_timestamp(image.put_at),
        platform=image.platform,
        superseded=is_superseded,
    )
