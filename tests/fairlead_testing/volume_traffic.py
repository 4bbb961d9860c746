"""Measures what the verification of daily volume backups downloads in a month, with real restic and a shifted clock."""

from __future__ import annotations

import os
from contextlib import closing
from dataclasses import replace
from pathlib import Path

from fairlead_controller.model.backups.volumes import Volume
from fairlead_controller.volumes.repositories.catalog import VolumeCatalog
from fairlead_testing.faulty_link import FaultyLink
from fairlead_testing.volume_data_path import NODE, DataPath

DAY_SECONDS = 86_400
MONTH_DAYS = 31


def write_file(volume: Volume, name: str, content: bytes) -> None:
    """Create or replace a file in a volume."""
    Path(volume.path, name).write_bytes(content)


async def measure_daily_percentages(bench: DataPath, mebibytes: int) -> list[float]:
    """Return each day's download as a percentage of the repository. One small file changes every day.

    The month starts after the first backup, whose verification reads all data as new.
    """
    volume = bench.create_volume()
    for number in range(mebibytes):
        write_file(volume, str(number), os.urandom(1024**2))
    repository = bench.open_repository("monthly")
    link = FaultyLink(bench.s3.endpoint)
    bucket = bench.storages.build_bucket(replace(bench.s3.settings, endpoint=f"http://{await link.open()}"))
    metered = replace(repository, catalog=VolumeCatalog(bucket))
    downloads = []
    try:
        with closing(bucket.s3):
            for day in range(MONTH_DAYS + 1):
                write_file(volume, "day", str(day).encode())
                await bench.back_up(repository, volume, 15)
                link.downloaded_bytes = 0
                await metered.verify(NODE, volume)
                downloads.append(link.downloaded_bytes)
                bench.deps.ahead += DAY_SECONDS
    finally:
        bench.deps.ahead = 0.0
        await link.close()
    size = sum([item.size async for item in bench.catalog.bucket.s3.iter_objects(f"{repository.path}/")])
    return [100 * count / size for count in downloads[1:]]
