"""Temporary image stores, and small images to put into them."""

from __future__ import annotations

import hashlib
import io
import json
import secrets
import tarfile
import tempfile
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from fairlead_controller.images.fleet_images import StoredImages
from fairlead_controller.images.manifests import DOCKER_MANIFEST_TYPE, OCI_MANIFEST_TYPE
from fairlead_controller.wiring.ports import Clock

CONFIG = "application/vnd.oci.image.config.v1+json"
LAYER = "application/vnd.oci.image.layer.v1.tar"


def create_image_store(clock: Clock, directory: Path | None = None) -> StoredImages:
    """Create an empty image store. Its directory is created with the first blob."""
    name = f"fairlead-images-{secrets.token_hex(6)}"
    return StoredImages(directory or Path(tempfile.gettempdir()) / name, clock.now, reserve=0)


def create_unused_image_store() -> StoredImages:
    """Create an image store for a controller that never receives images."""
    return StoredImages(Path("/dev/null/images"), lambda: 0.0)


@dataclass
class StoreHarness:
    """An image store in a directory, with a fake clock. `pinned` are the build tags that clusters need."""

    directory: Path
    now: float = 1_000_000_000.0
    reserve: int = 0
    pinned: set[str] = field(default_factory=set)
    images: StoredImages = field(init=False)

    def __post_init__(self) -> None:
        self.images = StoredImages(self.directory, lambda: self.now, self.reserve, self._read_pinned)

    async def _read_pinned(self) -> set[str]:
        return self.pinned

    async def collect_garbage(self) -> int:
        """Collect garbage in a fleet without workloads."""

        async def select_all(builds: Mapping[str, object]) -> set[str]:
            return set(builds)

        return await self.images.collect_garbage(select_all)

    async def reopen(self) -> StoredImages:
        """Close and reopen the store, as a restarted controller does."""
        await self.images.close()
        self.__post_init__()
        await self.images.open()
        return self.images

    def list_files(self) -> list[str]:
        """Return the paths of all blobs, links and partial uploads."""
        return sorted(str(path.relative_to(self.directory)) for path in self.directory.rglob("*") if path.is_file())


def compute_digest(content: bytes) -> str:
    """Return the SHA-256 digest of the content, in OCI notation."""
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


@dataclass(frozen=True)
class SmallImage:
    """A manifest and its blobs by digest. The first blob is the image configuration."""

    manifest: bytes
    blobs: Mapping[str, bytes]

    @property
    def digest(self) -> str:
        return compute_digest(self.manifest)

    @property
    def image_id(self) -> str:
        return next(iter(self.blobs))

    @property
    def size(self) -> int:
        return sum(map(len, self.blobs.values()))


def build_small_image(
    *contents: bytes,
    kind: str = OCI_MANIFEST_TYPE,
    architecture: str = "amd64",
    labels: Mapping[str, str] | None = None,
    trailer: bytes = b"",
    **overrides: Any,
) -> SmallImage:
    """Build an image with one single-file layer for each content. `overrides` replaces manifest fields."""
    layers = [_build_layer(number, content) + trailer for number, content in enumerate(contents)]
    rootfs = {"type": "layers", "diff_ids": [compute_digest(layer) for layer in layers]}
    settings = {"Labels": labels} if labels else {}
    config = json.dumps({"architecture": architecture, "os": "linux", "config": settings, "rootfs": rootfs}).encode()
    docker = kind == DOCKER_MANIFEST_TYPE
    document = {
        "schemaVersion": 2,
        "mediaType": kind,
        "config": _build_descriptor(config, "application/vnd.docker.container.image.v1+json" if docker else CONFIG),
        "layers": [
            _build_descriptor(blob, "application/vnd.docker.image.rootfs.diff.tar" if docker else LAYER)
            for blob in layers
        ],
        **overrides,
    }
    return SmallImage(json.dumps(document).encode(), {compute_digest(blob): blob for blob in (config, *layers)})


def _build_descriptor(content: bytes, kind: str) -> dict[str, Any]:
    return {"mediaType": kind, "digest": compute_digest(content), "size": len(content)}


def _build_layer(number: int, content: bytes) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        entry = tarfile.TarInfo(f"file-{number}")
        entry.size = len(content)
        archive.addfile(entry, io.BytesIO(content))
    return buffer.getvalue()


async def iter_chunks(content: bytes, size: int = 64 * 1024) -> AsyncIterator[bytes]:
    """Yield the content in chunks of `size` bytes."""
    for offset in range(0, len(content), size):
        yield content[offset : offset + size]


async def upload_image(images: StoredImages, reference: str, image: SmallImage) -> None:
    """Store an image like an upload: first the missing blobs, then the manifest."""
    for digest in images.find_missing_blobs(image.blobs):
        await images.add_blob(digest, len(image.blobs[digest]), iter_chunks(image.blobs[digest]))
    await images.put(reference, image.manifest)
