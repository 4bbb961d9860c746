"""A drill's restore and an interrupted deletion, with real restic and S3."""

from dataclasses import replace
from pathlib import Path
from unittest.mock import AsyncMock, MagicMock, patch

import pytest

from fairlead_controller.model.backups.volumes import VolumeInventory
from fairlead_controller.volumes.deletion import RepositoryDeleter
from fairlead_controller.volumes.repositories.catalog import VolumeCatalog
from fairlead_testing.volume_data_path import NODE, run_data_path
from fairlead_wire.errors import Refused

pytestmark = [pytest.mark.engine, pytest.mark.root, pytest.mark.timeout(300)]


async def test_partly_deleted_repository_accepts_a_backup_that_a_drill_restores():
    async with run_data_path() as bench:
        volume = bench.create_volume()
        (Path(volume.path) / "rows").write_text("data")
        repository = bench.open_repository("deleted")
        await bench.back_up(repository, volume, 15)
        manager = MagicMock(get_inventory=AsyncMock(return_value=VolumeInventory()))
        manager.require_catalog = AsyncMock(return_value=bench.catalog)
        deleter = RepositoryDeleter(bench.deps.store, manager, bench.catalog.bucket, "prod")

        async def keep_data(name):
            if "/data/" in name:
                raise Refused("Denied.")
            await bench.catalog.bucket.s3.delete(name)

        with patch.object(bench.catalog.bucket.unencrypted, "delete", keep_data), pytest.raises(Refused):
            await deleter.delete(await bench.catalog.read(repository.path))
        backup = await bench.back_up(repository, volume, 15)
        record = await repository.verify(NODE, volume)

        read_only = bench.storages.build_bucket(replace(bench.s3.settings, is_read_only=True))
        restored = await bench.restore(replace(repository, catalog=VolumeCatalog(read_only)), volume, backup)
        read_only.s3.close()
        assert (restored / "rows").read_text() == "data"

        await deleter.delete(record)
        assert [key for key in bench.s3.list_keys() if not key.endswith("/")] == []
