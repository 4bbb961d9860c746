"""Pushes and deletes the images of tenants' members.

All images share one blob store, but a tenant sees only the blobs of its own images and uploads. It must upload every
other blob, even if the store has it. One lock per tenant serializes the changes of its tags. Blobs that a tenant no
longer needs are deleted at once, so its images and its uploads each use at most its quota on disk. A replaced
image stays while its use is unknown, if it fits the quota. The registry's garbage collection deletes it later.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable, Iterator, Sequence, Set
from contextlib import contextmanager, suppress
from dataclasses import dataclass

import structlog

from fairlead_controller.api.actions.cluster_lookup import read_cluster
from fairlead_controller.api.actions.used_images import (
    SEARCH_TIMEOUT_SECONDS,
    ImageSearch,
    UnknownImageUse,
    list_deleted_names,
)
from fairlead_controller.api.core import Core
from fairlead_controller.images.fleet_images import BLOB_GRACE_SECONDS
from fairlead_controller.images.image_config import parse_image_config
from fairlead_controller.images.image_names import list_all_names, list_names_by_tag
from fairlead_controller.images.manifests import Manifest, build_fleet_image, parse_manifest
from fairlead_controller.images.tag_changes import TagChanges, apply_changes, plan_put
from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.fleet_image import (
    DeletionResult,
    FleetImage,
    ImageDeletion,
    ImageInventory,
    TaggedImages,
)
from fairlead_controller.tenants.decisions.image_manifests import (
    MAX_CONFIG_BYTES,
    check_layers,
    check_metadata_sizes,
    check_trailer,
)
from fairlead_controller.tenants.decisions.image_quota import (
    MAX_IMAGES,
    choose_expired_tags,
    collect_blobs,
    count_image_bytes,
    fits_quota,
    format_image_prefix,
    select_recent_tags,
    select_tenant_images,
)
from fairlead_controller.tenants.image_uploads import QUOTA_HINT, TenantUploads
from fairlead_controller.wiring.ports import FleetImages
from fairlead_wire.display.formatting import format_size
from fairlead_wire.errors import Denied, FairleadError, Invalid, Missing, Refused, Unreachable
from fairlead_wire.images.build_tags import has_build_tag
from fairlead_wire.images.layout import parse_digest_hex
from fairlead_wire.images.tenant_names import PRIVATE_LAYER_TRAILER
from fairlead_wire.kubernetes.quantities import parse_quantity
from fairlead_wire.reasons import Reason
from fairlead_wire.security.identity import TenantScope
from fairlead_wire.util.cancellation import run_shielded

_log = structlog.get_logger(__name__)


@dataclass(frozen=True)
class _Cleanup:
    """The tags that a push deletes to stay within the quota, and the builds that it supersedes and deletes."""

    expired: Sequence[str] = ()
    builds: Collection[str] = ()


def require_own_image(scope: TenantScope, reference: str) -> None:
    """Raise `Denied` unless a full reference is under the tenant's prefix, whether or not the image exists."""
    prefix = format_image_prefix(scope)
    if not reference.startswith(prefix):
        raise Denied(
            f"Permission denied: the names of the images of tenant {scope.name} must start with {prefix}.",
            "Use a short name, such as web:1.0. `fairlead images` adds the prefix.",
        )


def get_quota_bytes(spec: ClusterConfig, scope: TenantScope) -> int:
    """Return a tenant's image quota, or 0 if the tenant has just been deleted."""
    tenant = spec.tenants.get(scope.name)
    return int(parse_quantity(tenant.images)) if tenant else 0


class TenantImages:
    """Limits the changes of the fleet's registry to one tenant's prefix, blobs and quota.

    `search_images` finds the users of image names in all clusters, within an optional timeout in seconds.
    """

    def __init__(
        self, core: Core, images: FleetImages, search_images: Callable[[Set[str], float | None], Awaitable[ImageSearch]]
    ) -> None:
        self._core = core
        self._images = images
        self._search_images = search_images
        self._uploads = TenantUploads()
        self._locks: dict[TenantScope, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._protected_until: dict[str, float] = {}

    async def read_spec(self, scope: TenantScope) -> ClusterConfig:
        """Return the newest spec of a tenant's cluster. Raises `Missing`."""
        cluster = await self._core.store.read(lambda repositories: read_cluster(repositories, scope.cluster))
        return cluster.spec.spec

    def protect_blobs(self, digests: Iterable[str]) -> None:
        """Keep members from deleting the blobs of an image that an admin is pushing."""
        now = self._core.clock.now()
        self._protected_until = {digest: at for digest, at in self._protected_until.items() if at > now}
        self._protected_until.update(dict.fromkeys(digests, now + BLOB_GRACE_SECONDS))

    async def find_missing_blobs(self, scope: TenantScope, digests: Sequence[str]) -> list[str]:
        """Return the blobs that a tenant must upload. Raises `Invalid` for a malformed digest."""
        for digest in digests:
            parse_digest_hex(digest)
        own = set(digests) & {*collect_blobs(self._get_tags(scope)), *self._uploads.get_pending(str(scope))}
        with _hide_storage_errors():
            stored = own.difference(await asyncio.to_thread(self._images.find_missing_blobs, own))
        return [digest for digest in dict.fromkeys(digests) if digest not in stored]

    async def add_blob(self, scope: TenantScope, digest: str, size: int, data: AsyncIterator[bytes]) -> None:
        """Store a blob, and let the tenant's images reference it. Raises `Invalid` or `Refused`."""
        await self._require_isolation()
        quota_bytes = get_quota_bytes(await self.read_spec(scope), scope)
        parse_digest_hex(digest)
        try:
            with self._uploads.track(str(scope), digest, size, quota_bytes) as displaced, _hide_storage_errors():
                await run_shielded(self._discard_blobs(displaced))
                await self._images.add_blob(digest, size, data)
        finally:
            # While it ran, a failed upload may have kept an earlier copy of its blob from being deleted.
            with suppress(FairleadError):
                await run_shielded(self._discard_blobs([digest]))

    async def put(self, scope: TenantScope, reference: str, content: bytes) -> tuple[FleetImage, Sequence[str]]:
        """Store an image, and return it with the tags that were deleted to stay within the quota.

        Raises `FairleadError`. Nothing is deleted unless the image is stored.
        """
        require_own_image(scope, reference)
        if has_build_tag(reference):
            raise Invalid(f"Cannot push {reference}: Fairlead creates the build tags.", "Choose another tag.")
        manifest = parse_manifest(content)
        check_metadata_sizes(manifest)
        await self._require_isolation()
        async with self._locks[scope]:
            quota_bytes = get_quota_bytes(await self.read_spec(scope), scope)
            if sum(blob.size for blob in manifest.blobs) > quota_bytes:
                raise _build_quota_error(scope, quota_bytes, "The image exceeds", "Build a smaller image")
            image = await self._read_image(scope, reference, manifest)
            cleanup = await self._plan_cleanup(scope, image, quota_bytes)
            with _hide_storage_errors():
                return await run_shielded(self._replace(scope, image, cleanup)), cleanup.expired

    async def renew(self, scope: TenantScope, reference: str) -> None:
        """Record that an unchanged image was pushed again. Raises `Denied` or `Refused`."""
        require_own_image(scope, reference)
        async with self._locks[scope]:
            with _hide_storage_errors():
                await self._images.renew(reference)

    async def delete(self, scope: TenantScope, deletion: ImageDeletion) -> DeletionResult:
        """Delete an image, and return the freed part of the quota. `force` also deletes an image that is in use."""
        reference = deletion.reference
        require_own_image(scope, reference)
        async with self._locks[scope]:
            before = self._get_tags(scope)
            if has_build_tag(reference) and reference not in before:
                raise Invalid(f"Cannot delete the build tag {reference}.", "Delete the image's tag instead.")
            if reference in before and not deletion.force:
                await self._require_unused(scope, deletion)

            async def delete_tag_and_blobs() -> None:
                # Only an admin can delete the builds that a cluster needs.
                await self._images.delete(ImageDeletion(reference, deletion.platform))
                await self._release(scope, before)

            with _hide_storage_errors():
                await run_shielded(delete_tag_and_blobs())
            # The freed disk space would show whether other images have the same layers.
            return DeletionResult(count_image_bytes(before, scope) - count_image_bytes(self._get_tags(scope), scope))

    def _get_tags(self, scope: TenantScope) -> TaggedImages:
        return select_tenant_images(self._images.expected.tags, scope)

    async def _require_isolation(self) -> None:
        """Raise `Refused` if the tenants of any cluster could run the image, because all nodes share the registry."""
        clusters = await self._core.store.read(lambda repositories: repositories.clusters.all())
        if any(cluster.spec.spec.tenants and cluster.edition < Edition.TENANT_MEMBERS for cluster in clusters):
            raise Refused(
                "Cannot push images yet: the admission policy that keeps them private is missing.",
                "Ask a fleet admin to run `fairlead apply` with the current spec of each cluster that has tenants.",
                reason=Reason.APPLY_REQUIRED,
            )

    async def _read_image(self, scope: TenantScope, reference: str, manifest: Manifest) -> FleetImage:
        """Return the image of a manifest. Raises `Missing` or `Invalid` unless the tenant has all of its content."""
        if missing := await self.find_missing_blobs(scope, [blob.digest for blob in manifest.blobs]):
            raise Missing(f"The image's blob {missing[0]} has not been uploaded.", "Push the image again.")
        config = await self._read_blob(manifest.config.digest, 0, MAX_CONFIG_BYTES)
        check_layers(manifest, config)
        trailer_bytes = len(PRIVATE_LAYER_TRAILER)
        for layer in manifest.layers:
            check_trailer(await self._read_blob(layer.digest, max(0, layer.size - trailer_bytes), trailer_bytes))
        return build_fleet_image(reference, manifest, self._core.clock.now(), parse_image_config(config))

    async def _read_blob(self, digest: str, offset: int, max_bytes: int) -> bytes:
        """Return a blob's content from `offset`. The result is longer than `max_bytes` if that content is."""
        content = b""
        with _hide_storage_errors():
            async for chunk in self._images.read_blob(digest, max_bytes, offset):
                content += chunk
                if len(content) > max_bytes:
                    break
        return content

    async def _require_unused(self, scope: TenantScope, deletion: ImageDeletion) -> None:
        """Raise `Refused` if a deletion may break a workload. The error does not name the workload.

        A member cannot see or fix other clusters, so only the tenant's own cluster must be reachable.
        """
        try:
            names = list_deleted_names(self._images.expected, deletion)
            search = await self._search_images(names, 2 * SEARCH_TIMEOUT_SECONDS)  # allows for one hung node
            if scope.cluster in search.failures:
                raise search.failures[scope.cluster]
        except UnknownImageUse as unknown:
            raise unknown.hide_details("Try again later, or add --force.") from None
        if search.users:
            raise Refused(
                f"Cannot delete {deletion.reference}: a workload uses the image, or needs it for a rollback.",
                "Delete that workload or its old ReplicaSet first. To delete the image anyway, add --force.",
                reason=Reason.IMAGE_PINNED,
            )

    async def _plan_cleanup(self, scope: TenantScope, image: FleetImage, quota_bytes: int) -> _Cleanup:
        """Return the images that a push deletes.

        Raises `Refused` if there is no room, or if a workload needs the image that the push would replace.
        """
        before = ImageInventory(select_tenant_images(self._images.expected.stored, scope))
        pushed = apply_changes(before, plan_put(before, image))
        superseded = tuple(before.current_builds.keys() - pushed.current_builds.keys())
        after = apply_changes(pushed, TagChanges(removed=superseded))
        lost = list_all_names(before) - list_all_names(after)
        fits = fits_quota(after.tags, quota_bytes)
        names = list_names_by_tag(after, () if fits else after.tags)
        try:
            used = (await self._search_images(lost.union(*names.values()), None)).get_used_names()
        except UnknownImageUse as unknown:
            if _can_keep_everything(before, pushed, quota_bytes):
                return _Cleanup()
            next_step = (
                "The image quota is full. Try again later, or delete an image with `fairlead images rm --force`."
            )
            raise unknown.hide_details("Try again later, or push under a new tag." if fits else next_step) from None
        if pinned := lost.intersection(used):
            raise Refused(
                f"Cannot replace {image.reference}: a workload uses {min(pinned)}, or needs it for a rollback.",
                "Push under a new tag.",
                reason=Reason.IMAGE_PINNED,
            )
        if fits:
            return _Cleanup(builds=superseded)
        kept = {tag for tag in names if not names[tag].isdisjoint(used)}
        kept |= {image.reference, *select_recent_tags(after.tags, self._core.clock.now())}
        expired = choose_expired_tags(after.tags, kept, quota_bytes)
        if expired is None:
            subject = "The images that are in use or were pushed in the last hour exceed"
            fix = "Run `fairlead images rm`, delete old workloads, lower `revisionHistoryLimit` in your Deployments"
            raise _build_quota_error(scope, quota_bytes, subject, fix)
        return _Cleanup(expired, superseded)

    async def _replace(self, scope: TenantScope, image: FleetImage, cleanup: _Cleanup) -> FleetImage:
        """Store an image, and then delete the expired tags and the tag's previous image."""
        before = self._get_tags(scope)
        stored = await self._images.put(image.reference, image.manifest.encode())
        self._uploads.forget(str(scope), stored.blobs)
        for reference in cleanup.expired:
            with suppress(Missing):
                await self._images.delete(ImageDeletion(reference))
        for build in cleanup.builds:
            with suppress(Missing, Refused):  # A cluster can need the build.
                await self._images.delete(ImageDeletion(build))
        await self._release(scope, before)
        return stored

    async def _release(self, scope: TenantScope, before: TaggedImages) -> None:
        """Delete the unused blobs of a tenant's former tags, which its quota does not count."""
        manifests = (image.digest for images in before.values() for image in images.values())
        await self._discard_blobs({*collect_blobs(before), *manifests} - collect_blobs(self._get_tags(scope)).keys())

    async def _discard_blobs(self, digests: Iterable[str]) -> None:
        now = self._core.clock.now()
        unclaimed = set(digests) - self._uploads.list_digests()
        if unused := {digest for digest in unclaimed if self._protected_until.get(digest, now) <= now}:
            await self._images.discard_blobs(unused)


def _can_keep_everything(before: ImageInventory, pushed: ImageInventory, quota_bytes: int) -> bool:
    """Return whether all earlier images keep their names after a push, and fit the quota with the new image."""
    superseded = {name: images for name, images in pushed.builds.items() if name not in pushed.current_builds}
    return list_all_names(before) <= list_all_names(pushed) and fits_quota({**pushed.tags, **superseded}, quota_bytes)


def _build_quota_error(scope: TenantScope, quota_bytes: int, subject: str, fix: str) -> Refused:
    quota = f"{format_size(quota_bytes) or 0}, and at most {MAX_IMAGES} images"
    return Refused(
        f"{subject} the image quota of tenant {scope.name} ({quota}). No image was deleted.",
        f"{fix}, or {QUOTA_HINT}.",
        reason=Reason.IMAGE_QUOTA_EXCEEDED,
    )


@contextmanager
def _hide_storage_errors() -> Iterator[None]:
    """Replace the errors that describe the controller's disk. Errors in the request are shown."""
    try:
        yield
    except (Invalid, Missing, Unreachable):
        raise
    except FairleadError as error:
        _log.warning("cannot change a tenant's images", error=error.message)
        raise Refused(
            "The registry's disk is full or has failed.", "Ask a fleet admin to check the controller's log."
        ) from None
