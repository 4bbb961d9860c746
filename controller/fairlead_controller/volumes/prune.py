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

from fairlead_controller.backups.storages import FleetBucket
from fairlead_controller.model.backups.volumes import VolumeRepository
from fairlead_controller.volumes.local_restic import TROUBLESHOOTING, run_restic
from fairlead_controller.volumes.rest_server import Draft, Grant
from fairlead_wire.errors import FairleadError, Refused
from fairlead_wire.reasons import Reason

MAX_COMPARED_BLOBS = 8_000_000
"""Each takes 8 bytes of memory. A repository with more blobs is treated as if it had duplicates."""
_HASH_GROUPS = 1024
_BLOB_LINE = re.compile(rb"(data|tree) [0-9a-f]{64}\n")


async def prune_repository(bucket: FleetBucket, record: VolumeRepository) -> None:
    """Delete a repository's unused data. The caller has exclusive use of it. Raises `FairleadError`."""
    if not await bucket.s3.list_directories(f"{record.path}/data"):
        return
    before = await _list_metadata(bucket, record.path)
    for backup in record.backups:
        if f"{record.path}/snapshots/{backup.id}" not in before:
            raise Refused(
                f"The snapshot of backup {backup.id[:8]} is not in the bucket.",
                "Check the bucket's lifecycle rules, and back up the volume again.",
                reason=Reason.SNAPSHOT_DAMAGED,
            )
    draft = Draft()
    try:
        await _prune_draft(Grant(bucket, record.path, "prune", draft=draft))
    except FairleadError:
        await _require_unchanged(bucket, record.path, before, draft)
        await _delete_files(bucket, record.path, draft.created)
        raise
    await _require_unchanged(bucket, record.path, before, draft)
    await _delete_files(bucket, record.path, draft.hidden)


async def _prune_draft(grant: Grant) -> None:
    options = ("--read-data",) if await _may_have_duplicates(grant) else ()
    await run_restic(grant, "prune")
    await run_restic(grant, "check", "--no-lock", *options)


async def _may_have_duplicates(grant: Grant) -> bool:
    """Return False if the index files list each blob once. Output in an unknown format proves nothing."""
    groups: defaultdict[int, array[int]] = defaultdict(lambda: array("q"))
    count = 0

    def add_blob(line: bytes) -> None:
        nonlocal count
        if count < MAX_COMPARED_BLOBS and _BLOB_LINE.fullmatch(line):
            count += 1
            groups[hash(line) % _HASH_GROUPS].append(hash(line))

    await run_restic(grant, "list", "blobs", "--no-lock", on_line=add_blob)
    distinct = await asyncio.to_thread(sum, (len(set(group)) for group in groups.values()))
    return distinct != count or count in (0, MAX_COMPARED_BLOBS)


async def _list_metadata(bucket: FleetBucket, path: str) -> set[str]:
    directories = (f"{path}/index", f"{path}/snapshots")
    return {f"{directory}/{name}" for directory in directories for name in await bucket.s3.list_names(directory)}


async def _require_unchanged(bucket: FleetBucket, path: str, before: set[str], draft: Draft) -> None:
    """Raise `Refused` if a late upload or a user's restic has changed the files that the check relied on."""
    if await _list_metadata(bucket, path) - draft.created != before:
        raise Refused(
            "Another program changed the repository during the prune.",
            TROUBLESHOOTING,
            reason=Reason.OPERATION_IN_PROGRESS,
        )


async def _delete_files(bucket: FleetBucket, path: str, names: Collection[str]) -> None:
    """Delete index files before packs, so that an interruption leaves no index of missing data."""
    for kind in ("index", "data"):
        for name in names:
            if name.startswith(f"{path}/{kind}/"):
                await bucket.unencrypted.delete(name)
