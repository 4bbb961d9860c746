"""The records and the database rows of a release's volume copies are read completely.

`contract/test_volume_data_path.py` restores the same copies with restic.
"""

import pytest

from fairlead_controller.backups.objects.store import read_bytes
from fairlead_controller.model.backups.volumes import VolumePhase
from fairlead_controller.volumes.repositories.catalog import RECORD_NAME, get_repository_path
from fairlead_testing.released import each_release_with, has_every_value
from fairlead_testing.released_copies import CLUSTER, open_released_copies

pytestmark = each_release_with("lab/holder")


@pytest.fixture
async def catalog(release, tmp_path):
    return await open_released_copies(release, tmp_path)


@pytest.fixture
def operations(release):
    return release.lab.open_store().now(lambda repositories: repositories.volume_operations.all(CLUSTER))


async def test_every_value_of_the_record_is_read(catalog):
    [record] = catalog.list_all_cached()
    assert has_every_value(record, await read_bytes(catalog.bucket.objects, f"{record.path}/{RECORD_NAME}"))
    assert [bool(item.verified_at) for item in record.backups] == [True, True]


def test_every_value_of_the_operations_is_read(release, operations):
    rows = dict(release.lab.read_rows("SELECT id, operation_json FROM volume_operation"))
    assert {item.id: has_every_value(item, rows[item.id]) for item in operations} == dict.fromkeys(rows, True) != {}


async def test_next_copy_uses_the_same_repository(catalog, operations):
    [record] = catalog.list_all_cached()
    assert record.path == get_repository_path(CLUSTER, record.volume, "", record.holder)
    assert record.holder not in ("", record.volume.node)

    completed = [item for item in operations if item.repository == record.path and item.phase is VolumePhase.SUCCEEDED]
    assert {item.id for item in record.backups} <= {item.backup.id for item in completed}
    assert {item.claim for item in completed} == {record.volume.claim} == {"shop/uploads"}
