"""Decides which claims form one unit, and which of their backups belong together.

A database's data and its write-ahead log are only useful if they are from the same instant. So the claims that a pod
writes to are *partners*: they are frozen, kept, restored and moved together.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence

from fairlead_controller.model.backups.volumes import (
    Volume,
    VolumeAction,
    VolumeBackup,
    VolumeInventory,
    VolumeOperation,
    VolumeRepository,
)

REPEAT_SECONDS = 120.0


def group_volumes(
    volumes: Sequence[Volume],
    pods: Sequence[Collection[str]],
    templates: Collection[Collection[str]] = (),
    recalled: Collection[Collection[str]] = (),
) -> dict[str, tuple[Volume, ...]]:
    """Return the group of each claim.

    `pods` has the claims of each pod, and `recalled` those of each stopped pod that a backup shows. `templates` has the
    claims of each stopped workload's pod template. It can join groups, but never splits one.
    """
    by_claim = {volume.claim: volume for volume in volumes}
    shared = {volume.claim for volume in volumes if not volume.node}
    # A copy on another node omits its pod's shared volumes, so its record must not look like a pod without them.
    local_parts = [set(claims) - shared for claims in (*recalled, *templates) if not shared.isdisjoint(claims)]
    known = (*pods, *(claims for claims in recalled if not any(map(set(claims).issubset, local_parts))))
    groups = {claim: frozenset({claim}) for claim in by_claim}
    for link in (*_list_links(by_claim, known), *_list_links(by_claim, (*known, *templates))):
        merged = frozenset[str]().union(*(groups[claim] for claim in link))
        groups |= dict.fromkeys(merged, merged)
    return {claim: tuple(by_claim[member] for member in sorted(group)) for claim, group in groups.items()}


def _list_links(by_claim: Mapping[str, Volume], pods: Iterable[Collection[str]]) -> list[list[str]]:
    """Return the claims that belong together because of their pods.

    A shared volume joins only claims with exactly the same pods. Otherwise, one directory that many applications mount
    would tie all their volumes together.
    """
    links: list[list[str]] = []
    users = defaultdict[str, set[int]](set)
    for number, claims in enumerate(pods):
        selected = [claim for claim in claims if claim in by_claim]
        links.append([claim for claim in selected if by_claim[claim].node])
        for claim in selected:
            users[claim].add(number)
    with_same_users = defaultdict(list)
    for claim, numbers in users.items():
        with_same_users[frozenset(numbers)].append(claim)
    return [*links, *with_same_users.values()]


def recall_stopped_pods(inventory: VolumeInventory, pods: Iterable[Collection[str]]) -> set[frozenset[str]]:
    """Return the groups that the newest backups show for unused claims. Their workload may be deleted."""
    in_use = set[str]().union(*pods)
    groups = set()
    for volume in (volume for volume in inventory.volumes if volume.claim not in in_use):
        if backups := inventory.list_backups(volume.claim, volume.name):
            _, newest = backups[0]
            groups.add(frozenset({volume.claim, *newest.partners}) - in_use)
    return groups


def find_partner_backups(
    inventory: VolumeInventory, backup: VolumeBackup
) -> dict[str, tuple[VolumeRepository, VolumeBackup]]:
    """Return the partners' backups from the same instant, by claim, as far as they exist."""
    return {
        claim: (record, other)
        for claim in backup.partners
        for record, other in inventory.list_backups(claim)
        if other.group == backup.group
    }


def is_complete(inventory: VolumeInventory, backup: VolumeBackup) -> bool:
    """Return whether each partner has a backup from the same instant. Deleted claims without backups do not count."""
    missing = set(backup.partners) - find_partner_backups(inventory, backup).keys()
    return not any(inventory.find_volume(claim) or inventory.list_backups(claim) for claim in missing)


def prefer_complete(
    inventory: VolumeInventory, backups: Sequence[tuple[VolumeRepository, VolumeBackup]]
) -> Sequence[tuple[VolumeRepository, VolumeBackup]]:
    """Return the backups whose partners can be restored with them, or all backups if none qualifies."""

    def is_usable(backup: VolumeBackup) -> bool:
        partners = find_partner_backups(inventory, backup).values()
        is_damaged = any(
            other.is_damaged or (record.is_suspect and not other.verified_at) for record, other in partners
        )
        return not is_damaged and is_complete(inventory, backup)

    return [(record, backup) for record, backup in backups if is_usable(backup)] or backups


def list_group(operations: Iterable[VolumeOperation], member: VolumeOperation) -> list[VolumeOperation]:
    """Return an operation, followed by the others of its group."""
    if not member.group:
        return [member]
    return [member, *(item for item in operations if item.group == member.group and item.claim != member.claim)]


def find_partner_operation(
    operations: Sequence[VolumeOperation], claim: str, action: VolumeAction, now: float
) -> VolumeOperation | None:
    """Return a claim's latest change if a request for its partner has just caused that action.

    A script may name each of a pod's claims in turn. Its second request must neither fail nor reverse the first.
    """
    changes = [item for item in operations if item.claim == claim and item.action is not VolumeAction.BACKUP]
    if not changes:
        return None
    latest = changes[-1]
    is_recent = latest.is_running or now - latest.updated_at < REPEAT_SECONDS
    is_repeated = latest.is_partner and latest.action is action and not latest.error
    return latest if is_recent and is_repeated else None


def list_expired_together(
    backups: Mapping[str, Sequence[VolumeBackup]],
    list_expired: Callable[[Sequence[VolumeBackup]], Iterable[VolumeBackup]],
) -> dict[str, list[VolumeBackup]]:
    """Apply a retention policy to the backups of a group's claims, and return the expired backups by claim.

    A backup stays while a partner keeps its backup of that instant. One without a partner replaces no complete one.
    """
    existing = {(claim, backup.group) for claim, items in backups.items() for backup in items}

    def has_all_partners(backup: VolumeBackup) -> bool:
        return all((claim, backup.group) in existing for claim in backup.partners if claim in backups)

    expired_ids: set[str] = set()
    for items in backups.values():
        # Only other complete backups can replace a complete one. Any backup can replace an incomplete one.
        complete = [backup for backup in items if has_all_partners(backup)]
        expired_ids.update(backup.id for backup in list_expired(complete))
        expired_ids.update(backup.id for backup in list_expired(items) if not has_all_partners(backup))

    needed_groups = {
        backup.group for items in backups.values() for backup in items if backup.group and backup.id not in expired_ids
    }
    return {
        claim: [backup for backup in items if backup.id in expired_ids and backup.group not in needed_groups]
        for claim, items in backups.items()
    }
