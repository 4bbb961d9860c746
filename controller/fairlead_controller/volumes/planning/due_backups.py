"""Plans the scheduled backups and copies that are due.

`before_listing` has the operations from before the planner's listing. One that has ended during the listing still keeps
its claim busy, because the listing may predate its result.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from fairlead_controller.model.backups.volumes import VolumeOperation
from fairlead_controller.model.spec_sections.backups import VolumeBackupSettings
from fairlead_controller.plan.operations.copy_schedule import list_due_copies
from fairlead_controller.plan.operations.volume_schedule import (
    ScheduledBackup,
    has_recent_backup,
    list_busy_claims,
    list_due_backups,
)
from fairlead_controller.volumes.planning.requests import Group, VolumePlanner
from fairlead_wire.protocol.projects import CopyPurpose


async def plan_due_copies(planner: VolumePlanner, before_listing: Sequence[VolumeOperation], now: float) -> list[Group]:
    """Return the operations that copy volumes to other nodes. The status explains why a claim is skipped."""
    busy = list_busy_claims((*before_listing, *planner.inventory.operations))
    due = list_due_copies(planner.access.state.cluster, planner.full_inventory, now)
    groups, _ = await planner.plan_copies(list(due), CopyPurpose.SCHEDULED)
    return [
        [replace(item, purpose=due.get(item.claim, due[group[0].claim])) for item in group]
        for group in groups
        if busy.isdisjoint(item.claim for item in group)
    ]


async def plan_due_backups(
    planner: VolumePlanner, schedule: VolumeBackupSettings, before_listing: Sequence[VolumeOperation], now: float
) -> list[Group]:
    """Return the operations that back up volumes to S3."""
    if not planner.has_s3:
        return []
    busy = list_busy_claims((*before_listing, *planner.inventory.operations))
    backups = list_due_backups(planner.inventory.select_s3_backups(), schedule, now)
    due = {backup.claim: backup for backup in backups if backup.claim not in busy}
    groups = [group for group in await planner.plan_backups(list(due)) if busy.isdisjoint(item.claim for item in group)]
    return [list(_mark_scheduled(planner, group, due, schedule, now)) for group in groups]


def _mark_scheduled(
    planner: VolumePlanner, group: Group, due: Mapping[str, ScheduledBackup], schedule: VolumeBackupSettings, now: float
) -> Iterator[VolumeOperation]:
    """Yield a group's operations, with the window and the tenant of the due backups that cause them."""
    inventory = planner.inventory.select_s3_backups()
    causes = [due[item.claim] for item in group if item.claim in due]
    needs_window = all(cause.needs_window for cause in causes)
    tenant = causes[0].tenant if all(cause.tenant for cause in causes) else ""
    is_in_tenant = group[0].target.namespace in planner.access.state.cluster.spec.spec.tenant_namespaces
    for item in group:
        is_due = item.claim in due and not due[item.claim].tenant
        is_early = not is_due and has_recent_backup(inventory, item.target, schedule, now)
        is_follow_up = bool(tenant) or (is_in_tenant and is_early)
        yield replace(item, needs_window=needs_window, tenant=tenant, is_follow_up=is_follow_up)
