"""Lists the packages in running images by downloading and scanning their layers."""

from __future__ import annotations

import asyncio
import tarfile
import tempfile
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

from fairlead.api.v1.images_pb2 import BlobHead, RunningImage
from fairlead_cli.bundle.document import ImageEntry
from fairlead_cli.bundle.licenses.go_table import load_license_table
from fairlead_cli.bundle.licenses.parts import LicenseScanner
from fairlead_cli.bundle.projects import get_project
from fairlead_cli.connection.client import Client
from fairlead_cli.images.archive import Blob
from fairlead_cli.images.progress import StepReporter
from fairlead_cli.images.running import download_layer
from fairlead_cli.images.upload import MEGABYTE
from fairlead_wire.errors import Refused

SHORT_ID_LENGTH = 12  # hex digits, as in `docker images`


class RunningImageScanner:
    """Downloads and scans each distinct layer once. Only one layer is on the local disk at a time."""

    def __init__(self, client: Client, cluster: str, step: StepReporter) -> None:
        self._client = client
        self._cluster = cluster
        self._step = step
        self._scanner = LicenseScanner(load_license_table())
        self._scanned: dict[str, Blob] = {}
        self._unreadable: set[str] = set()
        self._received_bytes = 0

    async def scan(self, images: Sequence[RunningImage]) -> list[ImageEntry]:
        """Return an entry for each distinct build. Raises FairleadError.

        If several builds of an image run on one platform, their names end in their short image IDs.
        """
        builds = {(image.name, image.image_id): image for image in images}.values()
        layers = {layer.digest: (layer, image.name) for image in builds for layer in image.layers}.values()
        total_bytes = sum(layer.size_bytes for layer, _ in layers)
        for layer, name in layers:
            try:
                await self._scan_layer(layer, f"scanning packages in {name}", total_bytes)
            except OSError as error:
                raise Refused(
                    f"Cannot store an image layer in a temporary file: {error.strerror}.",
                    "Free disk space, or set TMPDIR to another directory.",
                ) from error
        counts = Counter((image.name, image.platform) for image in builds)
        return [self._build_entry(image, has_siblings=counts[image.name, image.platform] > 1) for image in builds]

    def list_unreadable_images(self, images: Sequence[RunningImage]) -> list[str]:
        """Return the names of the scanned images that have a layer that is not an uncompressed tar archive."""
        return sorted({image.name for image in images for layer in image.layers if layer.digest in self._unreadable})

    async def _scan_layer(self, layer: BlobHead, activity: str, total_bytes: int) -> None:
        """Download a layer to a temporary file, verify it and scan it."""

        def report_chunk(size: int) -> None:
            self._received_bytes += size
            self._step.update(activity, self._received_bytes // MEGABYTE, total_bytes // MEGABYTE)

        with tempfile.NamedTemporaryFile(prefix="fairlead-layer-") as file:
            await download_layer(self._client, self._cluster, layer, file, report_chunk)
            file.flush()
            blob = Blob(layer.digest.removeprefix("sha256:"), Path(file.name), layer.size_bytes)
            await asyncio.to_thread(self._scanner.scan_layer, blob)
            self._scanned[layer.digest] = blob
            if not _is_uncompressed_tar(blob.path):
                self._unreadable.add(layer.digest)

    def _build_entry(self, image: RunningImage, *, has_siblings: bool) -> ImageEntry:
        """Build the entry of an image whose layers are scanned. The registry does not record an image's origin."""
        layers = [self._scanned[layer.digest] for layer in image.layers]
        short_id = image.image_id.removeprefix("sha256:")[:SHORT_ID_LENGTH]
        return ImageEntry(
            name=f"{image.name}-{short_id}" if has_siblings else image.name,
            platform=image.platform,
            references=(image.reference,),
            manifest=image.digest,
            id=image.image_id,
            size=image.size_bytes,
            project=get_project(image.name),
            parts=self._scanner.list_image_packages(layers),
            distribution=self._scanner.find_distribution(layers),
        )


def _is_uncompressed_tar(path: Path) -> bool:
    try:
        with tarfile.open(path, mode="r:"):
            return True
    except tarfile.TarError:
        return False
