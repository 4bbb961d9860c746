"""Real restic on a small disk, and with too little memory."""

import os
import shutil
from dataclasses import replace

import pytest

from fairlead_agent.volumes import restic
from fairlead_testing.small_disk import mount_small_disk
from fairlead_testing.volume_data_path import NODE, run_data_path
from fairlead_wire.errors import Refused
from fairlead_wire.protocol.disk_margin import MIN_MARGIN_BYTES

pytestmark = [pytest.mark.engine, pytest.mark.root, pytest.mark.timeout(300)]

MIB = 1024**2


async def test_restic_stays_within_the_disk_and_memory_of_a_node(monkeypatch):
    async with run_data_path() as bench:
        with mount_small_disk(bench.root / "disk", (MIN_MARGIN_BYTES + 12 * MIB) // 1024) as disk:
            (bench.root / "cache").symlink_to(disk)
            volume = bench.create_volume()
            volume = replace(volume, path=shutil.move(volume.path, disk))
            original = disk / volume.path / "file"
            original.write_bytes(content := os.urandom(8 * MIB))
            repository = bench.open_repository("limits")
            await repository.prepare(NODE, volume)
            backup = await repository.back_up_copy(NODE, volume, "", None)

            with pytest.raises(Refused, match="more free space"):
                await bench.restore(repository, volume, backup)
            underestimated = replace(backup, disk_bytes=MIB)
            with pytest.raises(Refused, match="stopped restic"):
                await bench.restore(repository, volume, underestimated)
            assert shutil.disk_usage(disk).free > MIN_MARGIN_BYTES
            assert original.read_bytes() == content

            original.unlink()
            with monkeypatch.context() as patch:
                # The restored file counts as memory, because the disk is a tmpfs.
                patch.setattr(restic, "compute_memory_limit", lambda _: 10 * MIB)
                with pytest.raises(Refused, match="OOM"):
                    await bench.restore(repository, volume, backup)
            assert (await bench.restore(repository, volume, backup) / "file").read_bytes() == content
