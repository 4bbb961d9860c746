"""Chooses the backup to restore, from a claim's (repository, backup) pairs, newest first.

The schedule also backs up the result of an accident. If a claim was recently recreated or has shrunk sharply, only the
user knows which contents are right, so the choice is refused with a list of candidates.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import UTC, datetime

from fairlead_controller.model.backups.volumes import VolumeBackup, VolumeRepository
from fairlead_controller.plan.operations.volume_retention import (
    list_backups_before_shrinks,
    list_recent_backups,
)
from fairlead_controller.plan.validation.preflight.context import MIB, format_size
from fairlead_wire.errors import Missing, Refused
from fairlead_wire.reasons import Reason

StoredBackup = tuple[VolumeRepository, VolumeBackup]
MAX_DOUBT_SECONDS = 35 * 86_400
"""How long an earlier repository supplies a candidate. This exceeds the longest backup interval."""


def format_restore_command(cluster: str, claim: str, into: str = "", node: str = "") -> str:
    """Return the command for a restore request, to which a message appends `--backup`."""
    options = {"--cluster": cluster, "--to": "" if into == claim else into, "--node": node}
    arguments = " ".join(f"{name} {value}" for name, value in options.items() if value)
    return f"fairlead volume restore {claim} {arguments}"


def choose_backup(backups: Sequence[StoredBackup], claim: str, command: str, prefix: str = "") -> StoredBackup:
    """Return the backup with an ID prefix, or else the newest good one. Raises `Missing`, or `Refused` if in doubt."""
    matching = [pair for pair in backups if pair[1].id.startswith(prefix)]
    if not matching or (prefix and len(matching) > 1):
        problem = f"has {len(matching) or 'no'} backups" + (f" whose ID starts with {prefix!r}" if prefix else "")
        raise Missing(
            f"Volume {claim} {problem}.",
            f"Run `fairlead volume ls {claim}` to list its backups.",
            reason=Reason.VOLUME_BACKUP_NOT_FOUND,
        )
    return _require_one_candidate(_list_from_best(matching), claim, command)


def choose_latest_backup(backups: Sequence[StoredBackup], claim: str, command: str) -> StoredBackup:
    """Return the backup for a lost directory. It can be unverified: a download checks it too.

    With a `command` for the error, this raises `Refused` if in doubt.
    """
    intact = [(record, item) for record, item in backups if item.size and not item.is_damaged]
    usable = [(record, item) for record, item in intact if item.verified_at or not record.is_suspect]
    ordered = _sort_as_recorded(usable) or _list_from_best(backups)
    return _require_one_candidate(ordered, claim, command) if command else ordered[0]


def describe_shrink(backups: Sequence[StoredBackup], chosen: VolumeBackup, command: str) -> Iterator[str]:
    """Yield a warning if the chosen backup may be from after an accident."""
    earlier = [item for _, item in backups if item.created_at < chosen.created_at and not item.is_damaged]
    for larger in list_backups_before_shrinks([chosen, *earlier])[-1:]:
        yield (
            f"Volume {backups[0][0].volume.claim} had shrunk to less than half its size. If that was an accident, run "
            f"`{command} --backup {larger.id[:12]}` ({_describe_backup(larger)})."
        )


def describe_unused_volume(backups: Sequence[StoredBackup], volume: str, command: str, is_bound: bool) -> Iterator[str]:
    """Yield the notes for one of a claim's volumes that has backups, but is not in the cluster."""
    own = [pair for pair in backups if pair[0].volume.name == volume]
    effect = "replace the current contents" if is_bound else "recreate the volume"
    for record, backup in _list_candidates(_list_from_best(own)):
        note = (
            f"PVC {record.volume.claim} has a backup of a volume that is not in the cluster "
            f"({_describe_backup(backup)})."
        )
        earlier = [item for _, item in backups if item.created_at < backup.created_at]
        larger = list_backups_before_shrinks([backup, *earlier])
        if larger:
            yield (
                f"{note} Backup {backup.id[:12]} may be from after an accident, because an earlier backup has "
                f"{format_size(larger[-1].size)}."
            )
        else:
            yield f"{note} To {effect}, run `{command} --backup {backup.id[:12]}`."


def _sort_as_recorded(backups: Sequence[StoredBackup]) -> list[StoredBackup]:
    """Put each repository's backups in the order of their creation, which their times lose after a wrong clock."""
    records = {record.path: record for record, _ in backups}
    queues = {}
    for path, record in records.items():
        selected = {pair[1].id: pair for pair in backups if pair[0].path == path}
        queues[path] = [selected[item.id] for item in record.backups if item.id in selected]
    return [queues[record.path].pop(0) for record, _ in backups]


def _list_from_best(backups: Sequence[StoredBackup]) -> list[StoredBackup]:
    """Return the default backup and the older ones. The order of preference is: with data, undamaged, verified."""
    ordered = _sort_as_recorded(backups)
    ranks = [(not backup.size, backup.is_damaged, not backup.verified_at) for _, backup in ordered]
    return ordered[ranks.index(min(ranks)) :]


def _list_candidates(backups: Sequence[StoredBackup]) -> list[StoredBackup]:
    """Return the first backup, and the last one before each recent recreation or shrink."""
    with_data = [pair for pair in backups if pair[1].size and not _is_long_replaced(pair, backups[0])]
    recent = list_recent_backups([backup for _, backup in with_data])
    before_shrinks = list_backups_before_shrinks(recent)
    candidates = [backups[0]]
    for record, backup in with_data[: len(recent)]:
        is_other_volume = all(record.volume.name != other.volume.name for other, _ in candidates)
        if is_other_volume or backup in before_shrinks:
            candidates.append((record, backup))
    return candidates


def _is_long_replaced(older: StoredBackup, newest: StoredBackup) -> bool:
    """Return whether a backup's repository was replaced long ago. A short retention keeps too few days to count."""
    old_record, old_backup = older
    record, backup = newest
    replaced_at = max(old_backup.created_at, record.volume.created_at)
    return old_record.path != record.path and backup.created_at - replaced_at > MAX_DOUBT_SECONDS


def _require_one_candidate(backups: Sequence[StoredBackup], claim: str, command: str) -> StoredBackup:
    candidates = _list_candidates(backups)
    if len(candidates) == 1:
        return candidates[0]
    is_recreated = len({record.volume.name for record, _ in candidates}) > 1
    event = "was recreated" if is_recreated else "has shrunk to less than half its size"
    choices = (f"`{command} --backup {backup.id[:12]}` ({_describe_backup(backup)})" for _, backup in candidates)
    raise Refused(
        f"Volume {claim} {event}, so its newest backup may be from after an accident.",
        "\n    ".join(("Run one of these commands:", *choices)),
        reason=Reason.VOLUME_BACKUP_UNCERTAIN,
    )


def _describe_backup(backup: VolumeBackup) -> str:
    time = datetime.fromtimestamp(backup.created_at, UTC)
    size = format_size(backup.size) if backup.size >= MIB else f"{backup.size} bytes"
    description = f"{time:%Y-%m-%d %H:%M} UTC, {size}"
    if backup.is_damaged:
        return f"{description}, damaged"
    return description if backup.verified_at else f"{description}, unverified"
