"""A user cannot delete the backups on which a claim still relies."""

from contextlib import nullcontext
from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest

from fairlead_controller.model.backups.volumes import (
    BackupMethod,
    Volume,
    VolumeBackup,
    VolumeInventory,
    VolumeRepository,
)
from fairlead_controller.volumes.deletion import RepositoryDeleter
from fairlead_controller.volumes.expiry.deletion_policy import DeletionPolicy, check_not_in_use
from fairlead_controller.volumes.repositories.catalog import VolumeCatalog, get_repository_path
from fairlead_controller.volumes.repositories.damage import list_repository_paths
from fairlead_testing.simulation.volumes.restic import MemoryBucket
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason

CURRENT = Volume("shop/data", "pvc-2", "lab-1", "/srv/pvc-2")
BACKUP = VolumeBackup("a", 100.0, BackupMethod.IDLE, size=1000, verified_at=200.0)


def build_repository(volume, **fields):
    return replace(VolumeRepository(get_repository_path("lab", volume, ""), volume, (BACKUP,)), **fields)


def build_policy(*repositories):
    return DeletionPolicy("lab", True, VolumeInventory((CURRENT,), repositories=repositories), "", 0.0, 1e9)


def test_suspect_repository_replaces_no_backups():
    earlier = build_repository(replace(CURRENT, name="pvc-1"))
    build_policy(earlier, build_repository(CURRENT)).check_deletion(earlier, before_restore=False)
    with pytest.raises(Refused) as raised:
        build_policy(earlier, build_repository(CURRENT, is_suspect=True)).check_deletion(earlier, before_restore=False)
    assert raised.value.reason == Reason.VOLUME_BACKUP_NEEDED


def test_of_only_damaged_repositories_one_without_data_is_deleted_first():
    paths = list_repository_paths(get_repository_path("lab", CURRENT, ""))
    with_data = [build_repository(CURRENT, path=path, is_damaged=True) for path in paths[:-1]]
    newer_but_empty = replace(BACKUP, created_at=300.0, size=0)
    empty = build_repository(CURRENT, path=paths[-1], is_damaged=True, backups=(newer_but_empty,))
    policy = build_policy(*with_data, empty)
    policy.check_deletion(empty, before_restore=False)
    for repository in with_data:
        with pytest.raises(Refused):
            policy.check_deletion(repository, before_restore=False)


def test_backups_stay_while_their_claim_is_restored_from_another_repository():
    operation = Mock(repository="other", claim=CURRENT.claim, changes_volume=True)
    with pytest.raises(Refused) as raised:
        check_not_in_use(build_repository(CURRENT), [operation])
    assert raised.value.reason == Reason.OPERATION_IN_PROGRESS


@pytest.mark.parametrize("reason", [Reason.PLAN_CHANGED, Reason.OPERATION_IN_PROGRESS])
async def test_backup_or_restore_after_the_plan_prevents_the_deletion(reason):
    storage = MemoryBucket()
    catalog = VolumeCatalog(Mock(files=storage, unencrypted=storage, objects=storage))
    planned = build_repository(CURRENT)
    current = planned
    operations = []
    if reason == Reason.PLAN_CHANGED:
        current = replace(planned, backups=(replace(BACKUP, id="b"), BACKUP))
    else:
        operations.append(Mock(repository=planned.path, is_finished=False))
    await catalog.write(current)
    manager = Mock(lock_repository=nullcontext, get_inventory=AsyncMock(return_value=Mock(operations=operations)))
    manager.require_catalog = AsyncMock(return_value=catalog)
    with pytest.raises(Refused) as raised:
        await RepositoryDeleter(AsyncMock(), manager, catalog.bucket, "lab").delete(planned)
    assert raised.value.reason == reason
    assert await catalog.read(planned.path) == current
