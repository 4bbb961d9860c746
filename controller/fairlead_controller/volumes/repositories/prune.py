"""Deletes the data that no snapshot uses, without trusting the files that nodes have uploaded.

A node knows the repository's password, so it can upload an index that lists an old blob in a false place. restic keeps
one copy of a duplicate blob without reading it. restic therefore prunes a draft, in which a deletion only hides a file.
The hidden files are deleted after `restic check` has found every snapshot complete without them. If any blob had two
entries, that check reads all data. Otherwise, restic had no copy to choose, and the structure is proof enough.
"""

from __future__ import annotations

import asyncio
import re
from array import array
from collections import defaultdict
from collections.abc import Collection
from functools import partial
from pathlib import Path

import structlog

from fairlead_controller.backups.storages import Bucket
from fairlead_controller.fleet_state.disk_reserve import DiskReserve
from fairlead_controller.model.backups.volumes import VolumeRepository
from fairlead_controller.volumes.repositories.local_restic import TROUBLESHOOTING, run_restic
from fairlead_controller.volumes.repositories.prune_cache import CacheFull, PruneCache, open_cache
from fairlead_controller.volumes.repositories.read_back import refresh_fingerprints
from fairlead_controller.volumes.repositories.rest_server import Draft, Grant
from fairlead_wire.errors import FairleadError, Refused
from fairlead_wire.reasons import Reason

MAX_COMPARED_BLOBS = 8_000_000
"""Each takes 8 bytes of memory. A repository with more blobs is treated as if it had duplicates."""
_HASH_GROUPS = 1024
_BLOB_LINE = re.compile(rb"(data|tree) [0-9a-f]{64}\n")
_log = structlog.get_logger(__name__)


async def prune_repository(bucket: Bucket, record: VolumeRepository, reserve: DiskReserve) -> VolumeRepository | None:
    """Delete a repository's unused data, and return the record to write, or None without data. Raises `FairleadError`.

    The caller has exclusive use of the repository. `reserve` is the space that restic's cache must leave free.
    """
    if not await bucket.files.list_directories(f"{record.path}/data"):
        return None
    before = await _list_metadata(bucket, record.path)
    for backup in record.backups:
        if f"{record.path}/snapshots/{backup.id}" not in before:
            raise Refused(
                f"The snapshot of backup {backup.id[:8]} is not in the bucket.",
                "Check the bucket's lifecycle rules, and back up the volume again.",
                reason=Reason.SNAPSHOT_DAMAGED,
            )
    try:
        async with open_cache(reserve) as cache:
            return await _prune_with_cache(bucket, record, before, cache)
    except CacheFull as error:
        _log.warning("pruning without a cache", repository=record.path, cause=error.message)
        return await _prune_with_cache(bucket, record, before, None)


async def _prune_with_cache(
    bucket: Bucket, record: VolumeRepository, before: set[str], cache: PruneCache | None
) -> VolumeRepository:
    """Prune a draft and apply it. A failed draft leaves the repository as it was."""
    path = record.path
    draft = Draft()
    grant = Grant(bucket, path, "prune", draft=draft)
    if cache:
        grant.count_bytes = cache.count_bytes
    try:
        record = await _prune_draft(grant, record, cache)
    except FairleadError:
        await _require_unchanged(bucket, path, before, draft)
        await _delete_files(bucket, path, draft.created)
        raise
    await _require_unchanged(bucket, path, before, draft)
    await _delete_files(bucket, path, draft.hidden)
    return record


async def _prune_draft(grant: Grant, record: VolumeRepository, cache: PruneCache | None) -> VolumeRepository:
    assert grant.draft is not None
    directory = cache.directory if cache else None
    run = partial(run_restic, grant, cache=directory)
    check = ["check", "--no-lock"]
    if await _may_have_duplicates(grant, directory):
        # A duplicate that stayed as unused data would make every later prune read all data too.
        await run("prune", "--max-unused=0")
        check.append("--read-data")
    else:
        await run("prune")
    if cache:
        # restic also caches its uploads, but the check must read what the bucket has stored.
        await asyncio.to_thread(cache.evict, grant.draft.created)
        check.append("--with-cache")
    # The listing precedes the check, so that the next verification notices every file that is lost afterward.
    record = await refresh_fingerprints(grant.bucket.files, record, grant.draft.hidden)
    await run(*check)
    return record.mark_checked()


async def _may_have_duplicates(grant: Grant, cache: Path | None) -> bool:
    """Return False if the index files list each blob once. Output in an unknown format proves nothing."""
    groups: defaultdict[int, array[int]] = defaultdict(lambda: array("q"))
    count = 0

    def add_blob(line: bytes) -> None:
        nonlocal count
        if count < MAX_COMPARED_BLOBS and _BLOB_LINE.fullmatch(line):
            count += 1
            groups[hash(line) % _HASH_GROUPS].append(hash(line))

    await run_restic(grant, "list", "blobs", "--no-lock", cache=cache, on_line=add_blob)
    distinct = await asyncio.to_thread(sum, (len(set(group)) for group in groups.values()))
    return distinct != count or count in (0, MAX_COMPARED_BLOBS)


async def _list_metadata(bucket: Bucket, path: str) -> set[str]:
    directories = (f"{path}/index", f"{path}/snapshots")
    return {f"{directory}/{name}" for directory in directories for name in await bucket.files.list_names(directory)}


async def _require_unchanged(bucket: Bucket, path: str, before: set[str], draft: Draft) -> None:
    """Raise `Refused` if a late upload or a user's restic has changed the files that the check relied on."""
    if await _list_metadata(bucket, path) - draft.created != before:
        raise Refused(
            "Another program changed the repository during the prune.",
            TROUBLESHOOTING,
            reason=Reason.OPERATION_IN_PROGRESS,
        )


async def _delete_files(bucket: Bucket, path: str, names: Collection[str]) -> None:
    """Delete index files before packs, so that an interruption leaves no index of missing data."""
    for kind in ("index", "data"):
        for name in names:
            if name.startswith(f"{path}/{kind}/"):
                await bucket.unencrypted.delete(name)
