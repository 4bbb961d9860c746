"""The gRPC service for the fleet's registry. `tenants.image_service` handles the calls of tenants' members."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import aclosing
from typing import Any

from fairlead.api.v1 import images_pb2, images_pb2_grpc
from fairlead_controller.api.actions.blob_uploads import MAX_CHUNK_BYTES, read_upload, validate_digest_count
from fairlead_controller.api.actions.missing_images import NodeImages
from fairlead_controller.api.actions.prune_images import delete_tags, describe_pruned, select_prunable
from fairlead_controller.api.actions.running_images import describe_running_images, require_running_layer
from fairlead_controller.api.actions.used_images import (
    UnknownImageUse,
    find_used_images,
    list_deleted_names,
    list_deletion_warnings,
    require_confirmed_fleet,
)
from fairlead_controller.api.actions.verify_image import verify_image
from fairlead_controller.api.deadlines import compute_wait_timeout
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.mutations import commit_event
from fairlead_controller.api.resource_names import NODES, format_resource_name
from fairlead_controller.api.views.image_messages import (
    build_image_list,
    build_image_message,
    describe_added_image,
    describe_deletion,
)
from fairlead_controller.images.image_names import list_names
from fairlead_controller.model.fleet_image import ImageDeletion
from fairlead_controller.plan.rollout.superseded_images import select_superseded
from fairlead_wire.errors import Refused
from fairlead_wire.images.names import parse_image_name
from fairlead_wire.images.platforms import normalize_platform
from fairlead_wire.reasons import Reason

# A deletion waits this long for the search that its warnings need.
WARNING_TIMEOUT_SECONDS = 5.0


class ImageService(images_pb2_grpc.ImageServiceServicer):
    """Lists, uploads and deletes the images in the fleet's registry, and prefetches images on nodes.

    `protect_blobs` keeps the members of tenants from deleting the blobs of an image that is being pushed.
    """

    def __init__(self, deps: ApiDependencies, protect_blobs: Callable[[Iterable[str]], None]) -> None:
        self._deps = deps
        self._protect_blobs = protect_blobs
        self._node_images = NodeImages(deps)

    async def ListFleetImages(
        self, request: images_pb2.ListFleetImagesRequest, context: Any
    ) -> images_pb2.ListFleetImagesResponse:
        """Return the fleet's images and the seed node of each zone."""
        response = build_image_list(self._deps.images, request.show_builds)
        response.size_bytes = self._deps.images.size
        response.seeds.extend(await self._list_zone_seeds())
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
        validate_digest_count(request.digests)
        self._protect_blobs(request.digests)
        missing = await asyncio.to_thread(self._deps.images.find_missing_blobs, list(request.digests))
        return images_pb2.FindMissingBlobsResponse(digests=missing)

    async def UploadBlob(
        self, requests: AsyncIterator[images_pb2.UploadBlobRequest], context: Any
    ) -> images_pb2.UploadBlobResponse:
        """Store an uploaded blob in the registry.

        No event is recorded, because the blob is invisible until `PutFleetImage` references it, which does record one.
        """
        digest, size, data = await read_upload(requests)
        self._protect_blobs([digest])
        await self._deps.images.add_blob(digest, size, data)
        return images_pb2.UploadBlobResponse()

    async def PutFleetImage(
        self, request: images_pb2.PutFleetImageRequest, context: Any
    ) -> images_pb2.PutFleetImageResponse:
        """Add an image to the registry, from its manifest and previously uploaded blobs."""
        image = await self._deps.images.put(request.reference, request.manifest)
        await commit_event(self._deps, "image-added", describe_added_image(image))
        return images_pb2.PutFleetImageResponse(image=build_image_message(image))

    async def VerifyFleetImage(
        self, request: images_pb2.VerifyFleetImageRequest, context: Any
    ) -> images_pb2.VerifyFleetImageResponse:
        """Wait until other nodes have a copy of an image, and until new pods get it.

        `fairlead images push` sends only this request for an unchanged image, so the request counts as a push.
        """
        reference = str(parse_image_name(request.reference))
        await self._deps.images.renew(reference)
        return await verify_image(self._deps, reference)

    async def DeleteFleetImage(
        self, request: images_pb2.DeleteFleetImageRequest, context: Any
    ) -> images_pb2.DeleteFleetImageResponse:
        """Delete an image from the registry and return the number of bytes freed."""
        reference = str(parse_image_name(request.reference))
        deletion = ImageDeletion(reference, normalize_platform(request.platform), request.force)
        names = list_deleted_names(self._deps.images.expected, deletion)
        if request.only_if_unused and await find_used_images(self._deps, names):
            message = f"Cannot delete {reference}: a workload uses the image, or needs it for a rollback."
            raise Refused(message, "Delete that workload first.", reason=Reason.IMAGE_PINNED)
        result = await self._deps.images.delete(deletion)
        builds = self._deps.images.expected.builds
        names -= list_names({name: builds.get(name, {}) for name in result.kept_builds})
        await commit_event(self._deps, "image-removed", describe_deletion(deletion))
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
                await commit_event(self._deps, "image-removed", describe_pruned(tags))
        messages = (build_image_message(image) for images in tags.values() for _, image in sorted(images.items()))
        return images_pb2.PruneFleetImagesResponse(images=messages, freed_bytes=freed_bytes)

    async def FindMissingImages(
        self, request: images_pb2.FindMissingImagesRequest, context: Any
    ) -> images_pb2.FindMissingImagesResponse:
        """Return the images that each node is missing for a spec, and the nodes that cannot be queried."""
        return await self._node_images.find_missing(request.source)

    async def PrefetchImages(  # type: ignore[override]
        self, request: images_pb2.PrefetchImagesRequest, context: Any
    ) -> None:
        """Pull the missing images for a spec on all nodes, and stream the progress.

        The method writes to the stream instead of yielding, so that it is canceled when the client disconnects.
        """
        await self._node_images.prefetch(request.source, context.write)
