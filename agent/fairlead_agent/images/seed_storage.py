"""Reads the files in the seed's volume, and deletes unused ones. Only the seed's registry adds files."""

from __future__ import annotations

import json
import shutil
from collections import Counter
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass

from fairlead_agent.host.paths import HostPaths
from fairlead_agent.images.seed import SeedEngine
from fairlead_agent.images.seed_container import VOLUME
from fairlead_agent.images.seed_listings import SeedListings
from fairlead_agent.runtime.port import RuntimeFailure
from fairlead_agent.runtime.user_port import EngineRequest
from fairlead_wire.images.layout import ALGORITHM, DATA, LINK, MANIFESTS, StorageLayout, is_digest
from fairlead_wire.protocol.disk_margin import bound_disk_bytes
from fairlead_wire.protocol.usage import MAX_SPARE_IMAGE_DISK_USAGE


@dataclass(frozen=True)
class SeedStorage:
    """The seed's volume. Methods block, and raise `Invalid` for a malformed digest."""

    layout: StorageLayout

    def get_listings(self, lineage: str, now: float) -> SeedListings:
        """Return the record of the images that the controller has listed."""
        return SeedListings(self.layout.root / "listings", lineage, now)

    def read_blob_sizes(self, manifest_digest: str) -> Mapping[str, int]:
        """Return the sizes of an image's configuration and layers by digest, or nothing without a valid manifest."""
        try:
            manifest = json.loads(self.layout.get_blob_path(manifest_digest).read_bytes())
            return {blob["digest"]: blob["size"] for blob in (manifest["config"], *manifest["layers"])}
        except (FileNotFoundError, ValueError, KeyError, TypeError):
            return {}

    def has_manifest(self, repository: str, digest: str) -> bool:
        """Return whether the seed can serve a manifest without its upstream."""
        return self.layout.get_revision_link(repository, digest).is_file() and bool(self.read_blob_sizes(digest))

    def has_blob(self, repository: str, digest: str, size: int) -> bool:
        """Return whether the seed can serve a configuration or layer without its upstream."""
        path = self.layout.get_blob_path(digest)
        is_linked = self.layout.get_layer_link(repository, digest).is_file()
        return is_linked and path.is_file() and path.stat().st_size == size

    def measure_used_fraction(self, added_bytes: int) -> float:
        """Return the used fraction of the volume's disk after a download of this size, as the reserve counts it."""
        usage = shutil.disk_usage(self.layout.root)
        return 1 - (usage.free - added_bytes) / bound_disk_bytes(usage.total)

    def make_room(self, size: int, older_digests: Iterable[str]) -> bool:
        """Return whether a download of this size may start, after deleting as few of the older images as necessary.

        Pods' images can keep a disk over the limit permanently, so freeing the size of the download is also enough.
        Nothing is deleted if the download still could not start.
        """
        if self.measure_used_fraction(size) < MAX_SPARE_IMAGE_DISK_USAGE:
            return True
        revisions = self.layout.repositories_dir.rglob(f"{MANIFESTS}/revisions/{ALGORITHM}/*")
        manifests = {digest: self.read_blob_sizes(digest) for digest in (f"{ALGORITHM}:{p.name}" for p in revisions)}
        use_counts = Counter(blob for blobs in manifests.values() for blob in blobs)
        unused = []
        for manifest in older_digests:
            for blob, blob_size in manifests.pop(manifest, {}).items():
                use_counts[blob] -= 1
                if not use_counts[blob] and self.layout.get_blob_path(blob).is_file():
                    unused.append(self.layout.get_blob_path(blob))
                    size -= blob_size
            if size <= 0 or self.measure_used_fraction(size) < MAX_SPARE_IMAGE_DISK_USAGE:
                for path in unused:
                    shutil.rmtree(path.parent, ignore_errors=True)
                return True
        return False

    def delete_unused(self, manifest_digests: Iterable[str], before: float) -> None:
        """Delete the blobs and links that none of these images needs, and that were written before a Unix time."""
        needed = {digest for manifest in manifest_digests for digest in (manifest, *self.read_blob_sizes(manifest))}
        for file in (*self.layout.repositories_dir.rglob(LINK), *self.layout.blobs_dir.glob(f"*/*/{DATA}")):
            digest = f"{ALGORITHM}:{file.parent.name}"
            with suppress(FileNotFoundError):
                if is_digest(digest) and digest not in needed and file.stat().st_mtime < before:
                    shutil.rmtree(file.parent)


async def find_seed_storage(engine: SeedEngine, paths: HostPaths) -> SeedStorage | None:
    """Return the seed's volume, or None if the node has none. Raises RuntimeFailure or HostFailure."""
    try:
        volume = await engine.send(EngineRequest("GET", f"/volumes/{VOLUME}"))
    except RuntimeFailure as failure:
        if failure.status == 404:
            return None
        raise
    return SeedStorage(StorageLayout(paths.resolve(volume["Mountpoint"])))
