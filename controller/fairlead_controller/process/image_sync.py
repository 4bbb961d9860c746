"""Downloads the images in S3 that the registry has lost, or that earlier leaders with another directory uploaded."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import PurePosixPath

import structlog
from pydantic import TypeAdapter, ValidationError

from fairlead_controller.backups.controller_backup_names import BackupName, select_lineage
from fairlead_controller.backups.objects.store import ObjectStore
from fairlead_controller.images.durable_files import translate_disk_errors, write_link
from fairlead_controller.images.fleet_images import StoredImages
from fairlead_controller.images.image_files import list_index_digests
from fairlead_controller.images.manifests import parse_manifest
from fairlead_controller.images.tag_merge import TagMerge, TagVersion, merge_tags
from fairlead_controller.process import image_backups
from fairlead_controller.process.image_backups import ImageIndex
from fairlead_wire.errors import Invalid, Missing
from fairlead_wire.images.layout import LINK, MANIFESTS, StorageLayout
from fairlead_wire.util.atomic_files import read_or_empty, remove_file, write_private

_log = structlog.get_logger(__name__)

_CURRENT_SUFFIX = f"/current/{LINK}"


@dataclass(frozen=True)
class _SyncState:
    """The backup whose images this directory last uploaded or downloaded, and the digest of each of its tags."""

    backup: str = ""
    tags: dict[str, str] = field(default_factory=dict)


_STATE = TypeAdapter(_SyncState)


class ImageSync:
    """Updates the registry from S3 before each upload, so that only a deliberate deletion reaches the backup.

    With standbys, the first update also applies the changes of earlier leaders. In a shared directory, the state file
    already names the newest backup, so there are none.
    """

    def __init__(
        self, images: StoredImages, check_lease: Callable[[], None] = lambda: None, has_standbys: bool = False
    ) -> None:
        self._images = images
        self._check_lease = check_lease
        self._is_failover = has_standbys
        self._layout = StorageLayout(images.directory)

    def keep_local_images(self) -> None:
        """Treat the local images as current, because the previous leader uploaded none."""
        self._is_failover = False

    async def download_changes(self, objects: ObjectStore, indexes: list[BackupName], lineage: str) -> ImageIndex:
        """Apply the newest readable index, and return the registry's content. Raises `FairleadError`."""
        state = await asyncio.to_thread(self._read_state)
        local = await self._scan()
        for backup in reversed(select_lineage(indexes, lineage) or indexes):
            self._is_failover &= str(backup) != state.backup
            if backup.lineage != lineage:
                state = _SyncState()  # The later write of each tag wins, and no tag is deleted.
            try:
                index = await image_backups.read_index(objects, backup)
            except (Missing, Invalid) as error:
                _log.warning("skipping an unreadable image index", error=error.message)
                continue
            merge = self._plan_merge(state, local, index)
            ours = _list_tags(local)
            manifests = {tag.digest for name, tag in _list_tags(index).items() if name in merge.copied}
            manifests |= {tag.digest for tag in ours.values()}
            if merge.copied or merge.deleted or await self._list_blobs(manifests, index) - local.blobs.keys():
                _log.info("downloading missing images", url=objects.locate(backup.index_object))
                await self._download_blobs(objects, backup, index, manifests)
                await self._images.change_links(partial(self._merge_links, state, index))
                local = await self._scan()
            if self._is_failover:
                await self.record(backup, index)
            break
        self._is_failover = False
        return local

    async def record(self, backup: BackupName, index: ImageIndex) -> None:
        """Remember the index that the registry was uploaded as or updated from. Raises `FairleadError`."""
        state = _SyncState(str(backup), {name: tag.digest for name, tag in _list_tags(index).items()})
        self._check_lease()
        with translate_disk_errors(self._layout.root):
            await asyncio.to_thread(write_private, self._layout.sync_state_file, _STATE.dump_json(state))

    async def _scan(self) -> ImageIndex:
        with translate_disk_errors(self._layout.root):
            return await asyncio.to_thread(image_backups.scan_registry, self._layout)

    async def _list_blobs(self, manifests: Iterable[str], index: ImageIndex) -> set[str]:
        """Return the blobs of `index` that these manifests need, as far as the manifests on the disk show."""

        def walk(digests: Iterable[str]) -> Iterator[str]:
            for digest in digests:
                yield digest
                with suppress(OSError, Invalid):
                    content = self._layout.get_blob_path(digest).read_bytes()
                    members = list_index_digests(content)
                    yield from walk(members) if members else (blob.digest for blob in parse_manifest(content).blobs)

        return await asyncio.to_thread(lambda: index.blobs.keys() & walk(manifests))

    async def _download_blobs(
        self, objects: ObjectStore, backup: BackupName, index: ImageIndex, manifests: set[str]
    ) -> None:
        """Download the missing blobs. The garbage collection may delete the first ones during a long download."""
        unreadable: set[str] = set()
        find_missing = self._images.find_missing_blobs
        add_blob = self._images.add_blob
        while missing := await asyncio.to_thread(find_missing, await self._list_blobs(manifests, index) - unreadable):
            for digest in missing:
                if not await image_backups.download_blob(objects, backup, digest, index.blobs[digest], add_blob):
                    unreadable.add(digest)
        if unreadable:
            _log.error(
                "some image blobs in S3 are missing or damaged",
                blobs=len(unreadable),
                next_step="Run `fairlead images bundle import` with the bundles that `fairlead status` names.",
            )

    def _plan_merge(self, state: _SyncState, local: ImageIndex, remote: ImageIndex) -> TagMerge:
        ours = _list_tags(local)
        theirs = _list_tags(remote)
        root = self._layout.repositories_dir
        merge = merge_tags(state.tags, ours, theirs) if self._is_failover else TagMerge((), ())
        is_deleted = self._images.deleted_tags.is_deleted_after
        lost = (
            name for name, tag in theirs.items() if name not in ours and not is_deleted(root / name, tag.written_at)
        )
        return TagMerge((*merge.copied, *lost), merge.deleted)

    def _merge_links(self, state: _SyncState, index: ImageIndex) -> None:
        """Write and delete tags. Loading the images then creates the other links that the tags need. Blocks."""
        root = self._layout.repositories_dir
        merge = self._plan_merge(state, image_backups.scan_registry(self._layout), index)
        copied = set(merge.copied)
        for link in sorted(index.links, key=lambda link: link.path.endswith(_CURRENT_SUFFIX)):
            if any(str(parent) in copied for parent in PurePosixPath(link.path).parents):
                self._check_lease()
                write_link(root / link.path, link.digest, link.written_at)
        for tag_dir in merge.deleted:
            self._check_lease()
            self._images.deleted_tags.add(root / tag_dir)
            remove_file(root / f"{tag_dir}{_CURRENT_SUFFIX}")

    def _read_state(self) -> _SyncState:
        """Return the stored state. Without one, no local tag is deleted."""
        try:
            with translate_disk_errors(self._layout.root):
                return _STATE.validate_json(read_or_empty(self._layout.sync_state_file))
        except ValidationError:
            return _SyncState()


def _list_tags(index: ImageIndex) -> dict[str, TagVersion]:
    """Return an index's tags by the path of their directories."""
    return {
        link.path.removesuffix(_CURRENT_SUFFIX): TagVersion(link.digest, link.written_at)
        for link in index.links
        if link.path.endswith(_CURRENT_SUFFIX) and f"/{MANIFESTS}/tags/" in link.path
    }
