"""Gives a new leader the images that earlier leaders uploaded to S3, if the controllers share no directory."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from pathlib import PurePosixPath

import structlog
from pydantic import TypeAdapter, ValidationError

from fairlead_controller.backups.controller_backup_names import BackupName
from fairlead_controller.backups.objects.store import ObjectStore
from fairlead_controller.images.durable_files import translate_disk_errors, write_link
from fairlead_controller.images.fleet_images import StoredImages
from fairlead_controller.images.layout import LINK, MANIFESTS, StorageLayout
from fairlead_controller.images.tag_merge import TagVersion, merge_tags
from fairlead_controller.process import image_backups
from fairlead_controller.process.image_backups import ImageIndex
from fairlead_wire.errors import Invalid, Missing
from fairlead_wire.util.atomic_files import read_or_empty, remove_file, write_private

_log = structlog.get_logger(__name__)

STATE_FILE = "s3-sync.json"  # in the registry's directory
_CURRENT_SUFFIX = f"/current/{LINK}"


@dataclass(frozen=True)
class _SyncState:
    """The backup whose images this directory last uploaded or downloaded, and the digest of each of its tags."""

    backup: str = ""
    tags: dict[str, str] = field(default_factory=dict)


_STATE = TypeAdapter(_SyncState)


class ImageSync:
    """Updates the registry from S3 once after a takeover, before this leader uploads its own images.

    In a shared directory, the state file already names the newest backup, so nothing is downloaded.
    """

    def __init__(self, images: StoredImages, check_lease: Callable[[], None]) -> None:
        self._images, self._check_lease = images, check_lease
        self._layout = StorageLayout(images.directory)
        self._is_current = False

    def skip_download(self) -> None:
        """Treat the local images as current, because the previous leader uploaded none."""
        self._is_current = True

    async def download_changes(self, objects: ObjectStore, indexes: list[BackupName]) -> None:
        """Apply the changes in the newest readable index of `indexes`. Raises `FairleadError`, and can be repeated."""
        if self._is_current:
            return
        state = await asyncio.to_thread(self._read_state)
        for backup in reversed(indexes):
            if str(backup) == state.backup:
                break
            try:
                index = await image_backups.read_index(objects, backup)
            except (Missing, Invalid) as error:
                _log.warning("skipping an unreadable image index", error=error.message)
                continue
            _log.info("downloading the previous leader's images", url=objects.locate(backup.index_object))
            await self._download_blobs(objects, index)
            await self._images.change_links(partial(self._merge_links, state, index))
            await self.record(backup, index)
            _log.info("downloaded the previous leader's images")
            break
        self._is_current = True

    async def record(self, backup: BackupName, index: ImageIndex) -> None:
        """Remember the index that the registry was uploaded as or updated from. Raises `FairleadError`."""
        state = _SyncState(str(backup), {name: tag.digest for name, tag in _list_tags(index).items()})
        self._check_lease()
        with translate_disk_errors(self._layout.root):
            await asyncio.to_thread(write_private, self._layout.root / STATE_FILE, _STATE.dump_json(state))

    async def _download_blobs(self, objects: ObjectStore, index: ImageIndex) -> None:
        """Download the missing blobs. The garbage collection may delete the first ones during a long download."""
        unreadable: set[str] = set()
        while missing := await asyncio.to_thread(self._images.find_missing_blobs, index.blobs.keys() - unreadable):
            for digest in missing:
                if not await image_backups.download_blob(objects, digest, index.blobs[digest], self._images.add_blob):
                    unreadable.add(digest)
        if unreadable:
            _log.error(
                "some image blobs in S3 are missing or damaged",
                blobs=len(unreadable),
                next_step="Run `fairlead bundle import` with the bundles that `fairlead status` names.",
            )

    def _merge_links(self, state: _SyncState, index: ImageIndex) -> None:
        """Write and delete tags. Loading the images then creates the other links that the tags need. Blocks."""
        root = self._layout.repositories_dir
        merge = merge_tags(state.tags, _list_tags(image_backups.scan_registry(self._layout)), _list_tags(index))
        copied = set(merge.copied)
        for link in sorted(index.links, key=lambda link: link.path.endswith(_CURRENT_SUFFIX)):
            if any(str(parent) in copied for parent in PurePosixPath(link.path).parents):
                self._check_lease()
                write_link(root / link.path, link.digest, link.written_at)
        for tag_dir in merge.deleted:
            self._check_lease()
            remove_file(root / f"{tag_dir}{_CURRENT_SUFFIX}")

    def _read_state(self) -> _SyncState:
        """Return the stored state. Without one, no local tag is deleted."""
        try:
            with translate_disk_errors(self._layout.root):
                return _STATE.validate_json(read_or_empty(self._layout.root / STATE_FILE))
        except ValidationError:
            return _SyncState()


def _list_tags(index: ImageIndex) -> dict[str, TagVersion]:
    """Return an index's tags by the path of their directories."""
    return {
        link.path.removesuffix(_CURRENT_SUFFIX): TagVersion(link.digest, link.written_at)
        for link in index.links
        if link.path.endswith(_CURRENT_SUFFIX) and f"/{MANIFESTS}/tags/" in link.path
    }
