"""Copies the fleet registry's images to and from an object store.

Each blob is stored once under its digest. An index lists the registry's links and blobs at the time of one backup, and
is written after its blobs.
"""

from __future__ import annotations

import re
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from contextlib import aclosing, closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import structlog
from pydantic import TypeAdapter

from fairlead_controller.backups.controller_backup_names import (
    IMAGE_INDEXES_DIR,
    INDEX_SUFFIX,
    BackupName,
    parse_backup_names,
    select_lineage,
)
from fairlead_controller.backups.objects.store import ObjectStore, read_bytes, read_file, verify_chunks, write_bytes
from fairlead_controller.images.blob_store import BlobStore
from fairlead_controller.images.durable_files import read_link, translate_disk_errors, write_link
from fairlead_controller.images.tags import list_links
from fairlead_wire.errors import Invalid, Missing
from fairlead_wire.images.layout import StorageLayout, is_digest, parse_digest_hex

_log = structlog.get_logger(__name__)

IMAGES_DIR = "registry"  # in the shared directory, which is the data directory by default


@dataclass(frozen=True)
class ImageLink:
    """A link file of the registry. `path` is relative to the repositories, and `written_at` is a Unix time."""

    path: str
    digest: str
    written_at: float


@dataclass(frozen=True)
class ImageIndex:
    """The registry's links, and the size of each linked blob by digest."""

    links: tuple[ImageLink, ...]
    blobs: dict[str, int]


@dataclass(frozen=True)
class RestoredImages:
    """The number of restored blobs, and of blobs that were missing or damaged in the backup."""

    blobs: int
    unreadable_blobs: int


_BLOB_FILE = re.compile(r"[0-9a-f]{64}\.enc")
_INDEX = TypeAdapter(ImageIndex)


async def list_image_indexes(objects: ObjectStore) -> list[BackupName]:
    """Return the backups whose images were uploaded completely, oldest first."""
    return parse_backup_names(await objects.list_names(IMAGE_INDEXES_DIR), INDEX_SUFFIX)


async def upload_images(objects: ObjectStore, images_dir: Path, backup: BackupName, index: ImageIndex) -> None:
    """Upload the blobs that the store does not have yet and then the index, from which unreadable blobs are removed."""
    layout = StorageLayout(images_dir)
    stored = {f"{backup.blobs_dir}/{file}" for file in await objects.list_names(backup.blobs_dir)}
    with translate_disk_errors(layout.root):
        for digest, size in list(index.blobs.items()):
            if _build_blob_name(backup, digest) not in stored and not await _upload_blob(
                objects, backup, layout, digest, size
            ):
                del index.blobs[digest]
    await write_bytes(objects, backup.index_object, _INDEX.dump_json(index))


async def delete_expired_images(objects: ObjectStore, retained: Collection[BackupName]) -> None:
    """Delete the other indexes of the retained backups' lineage, and the blobs that no remaining index lists."""
    backup = max(retained)
    indexes = select_lineage(await list_image_indexes(objects), backup.lineage)
    if not (expired := [name for name in indexes if name not in retained]):
        return
    needed: set[str] = set()
    for name in (name for name in indexes if name in retained):
        try:
            needed.update(map(partial(_build_blob_name, name), (await read_index(objects, name)).blobs))
        except Invalid as error:
            _log.warning("keeping all image blobs until a damaged index expires", error=error.message)
            return
    # The indexes are deleted last, so that an interrupted cleanup is repeated.
    for file in await objects.list_names(backup.blobs_dir):
        if _BLOB_FILE.fullmatch(file) and (blob := f"{backup.blobs_dir}/{file}") not in needed:
            await objects.delete(blob)
    for name in expired:
        await objects.delete(name.index_object)


async def restore_images(
    objects: ObjectStore, shared_dir: Path, backup: BackupName, report_progress: Callable[[int, int], None]
) -> RestoredImages:
    """Add a backup's images to the registry in a directory. Existing blobs and tags are kept.

    `report_progress(done_bytes, total_bytes)` is called before each download.
    """
    layout = StorageLayout(shared_dir / IMAGES_DIR)
    index = await read_index(objects, backup)
    with closing(BlobStore(layout, time.time)) as blobs:
        missing = await blobs.run_in_thread(blobs.find_missing, index.blobs)
        done_bytes = 0
        total_bytes = sum(index.blobs[digest] for digest in missing)
        unreadable = 0
        for digest in missing:
            report_progress(done_bytes, total_bytes)
            if not await download_blob(objects, backup, digest, index.blobs[digest], blobs.add):
                unreadable += 1
            done_bytes += index.blobs[digest]
        await blobs.run_in_thread(_write_links, layout, index)
    return RestoredImages(len(index.blobs) - unreadable, unreadable)


async def download_blob(
    objects: ObjectStore,
    backup: BackupName,
    digest: str,
    size: int,
    add_blob: Callable[[str, int, AsyncIterator[bytes]], Awaitable[None]],
) -> bool:
    """Pass a stored blob to `add_blob`, and return False if the blob is missing or damaged."""
    try:
        async with aclosing(objects.read(_build_blob_name(backup, digest))) as chunks:
            await add_blob(digest, size, chunks)
    except (Missing, Invalid):
        return False
    return True


def scan_registry(layout: StorageLayout) -> ImageIndex:
    """List the registry's links and their blobs. Files that are deleted during the scan are skipped."""
    links = []
    blobs = {}
    for path in sorted(list_links(layout)):
        try:
            if path.is_file() and is_digest(digest := read_link(path)):
                written_at = path.stat().st_mtime
                blobs[digest] = layout.get_blob_path(digest).stat().st_size
                links.append(ImageLink(path.relative_to(layout.repositories_dir).as_posix(), digest, written_at))
        except FileNotFoundError:
            continue
    return ImageIndex(tuple(links), blobs)


async def _upload_blob(objects: ObjectStore, backup: BackupName, layout: StorageLayout, digest: str, size: int) -> bool:
    """Upload a blob, and return False if it was just deleted or is corrupted."""
    path = layout.get_blob_path(digest)
    try:
        async with (
            aclosing(read_file(path)) as chunks,
            aclosing(
                verify_chunks(chunks, size, parse_digest_hex(digest), partial(_build_corrupt_error, path))
            ) as data,
        ):
            await objects.write(_build_blob_name(backup, digest), data, size)
    except FileNotFoundError:
        return False
    except Invalid as error:
        _log.error("omitting an image blob from the backup", error=error.message, next_step=error.next_step)
        return False
    return True


def _write_links(layout: StorageLayout, index: ImageIndex) -> None:
    """Create the missing links. The controller ignores a tag whose blobs are incomplete."""
    for link in index.links:
        if not read_link(path := layout.repositories_dir / link.path):
            write_link(path, link.digest, link.written_at)


async def read_index(objects: ObjectStore, backup: BackupName) -> ImageIndex:
    """Return a backup's image index. Raises `Missing` or `Invalid`."""
    return _INDEX.validate_json(await read_bytes(objects, backup.index_object))


def _build_blob_name(backup: BackupName, digest: str) -> str:
    return f"{backup.blobs_dir}/{parse_digest_hex(digest)}.enc"


def _build_corrupt_error(path: Path, cause: str) -> Invalid:
    return Invalid(f"Image blob {path} is corrupted: {cause}.", "Delete the file and push the image again.")
