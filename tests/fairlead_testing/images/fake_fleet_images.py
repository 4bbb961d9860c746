"""A fake `FleetImages` without a disk or registry."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from hashlib import sha256

from fairlead_controller.model.fleet_image import FleetImage
from fairlead_wire.errors import Missing
from fairlead_wire.images.build_tags import strip_build_tag
from fairlead_wire.images.references import normalize_reference


class FakeFleetImages:
    """An in-memory list of fleet images. `registry` is "" until a test calls `open`."""

    def __init__(self) -> None:
        self.registry = ""
        self.allows_anonymous_pulls = True
        self._images: dict[str, FleetImage] = {}
        self._callbacks: list[Callable[[], None]] = []

    @property
    def size(self) -> int:
        return sum({blob: size for image in self._images.values() for blob, size in image.blobs.items()}.values())

    def all(self) -> Mapping[str, FleetImage]:
        return dict(self._images)

    def get_platform_images(self, reference: str) -> Mapping[str, FleetImage]:
        image = self._images.get(strip_build_tag(normalize_reference(reference)))
        return {image.platform: image} if image else {}

    def on_change(self, callback: Callable[[], None]) -> None:
        self._callbacks.append(callback)

    def find_missing_blobs(self, digests: Iterable[str]) -> tuple[str, ...]:
        stored = {blob for image in self._images.values() for blob in image.blobs}
        return tuple(digest for digest in digests if digest not in stored)

    async def add_blob(self, digest: str, size: int, data: AsyncIterator[bytes]) -> None:
        raise NotImplementedError

    async def put(self, reference: str, manifest: bytes) -> FleetImage:
        raise NotImplementedError

    async def delete(self, reference: str) -> int:
        if reference not in self._images:
            raise Missing(f"Image {reference} not found in the fleet's registry.")
        freed = self._images.pop(reference).size
        self._notify_listeners()
        return freed

    # Test controls

    def open(self, registry: str) -> None:
        """Set the registry's address. "" means that there is no registry."""
        self.registry = registry
        self._notify_listeners()

    def add_images(self, *images: FleetImage) -> None:
        """Add images and notify the listeners."""
        self._images |= {image.reference: image for image in images}
        self._notify_listeners()

    def _notify_listeners(self) -> None:
        for call in self._callbacks:
            call()


def build_fleet_image(reference: str, **layers: int) -> FleetImage:
    """Build an image record from layer names and sizes. Images share layers that have the same name."""
    full = normalize_reference(reference)
    sizes = {
        compute_blob_digest(f"config of {full}"): 100,
        **{compute_blob_digest(name): size for name, size in layers.items()},
    }
    return FleetImage(
        full,
        compute_blob_digest(f"manifest of {full}"),
        compute_blob_digest(f"config of {full}"),
        sizes,
        0.0,
    )


def compute_blob_digest(content: str) -> str:
    """Return the SHA-256 digest of the text, in OCI notation."""
    return f"sha256:{sha256(content.encode()).hexdigest()}"
