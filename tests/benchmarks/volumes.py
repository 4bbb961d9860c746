"""Compares volume backups and restores with plain restic. The agent's and the controller's code share this process."""

from __future__ import annotations

import asyncio
import os
import shutil
import time
from collections.abc import Awaitable
from pathlib import Path
from unittest.mock import patch

from benchmarks.support.measurement import Measurement
from fairlead_controller.model.backups.volumes import Volume, VolumeBackup
from fairlead_testing.volume_data_path import NODE, DataPath, run_data_path

MIB = 1024**2


def measure(size: int = 1024 * MIB, files: int = 10_000) -> list[Measurement]:
    """Measure a volume of random data, and the same size in ten times the files."""

    async def measure_both() -> list[Measurement]:
        async with run_data_path() as bench:
            return [*await _measure_volume(bench, size, files, 3), *await _measure_volume(bench, size, 10 * files, 0)]

    return asyncio.run(measure_both())


async def _measure_volume(bench: DataPath, size: int, count: int, freeze_budget: float) -> list[Measurement]:
    volume, repository, label = bench.create_volume(), bench.open_repository(str(count)), f"{count:,} files"
    paths = [f"{volume.path}/{index // 100}/{index}" for index in range(count)]
    _write_files(paths, size // count)
    peaks: list[float] = []

    async def time_step(step: Awaitable[object]) -> float:
        os.sync()
        started, task = time.perf_counter(), asyncio.ensure_future(step)
        while (await asyncio.wait([task], timeout=0.1))[1]:
            peaks.append(_read_memory())
        task.result()
        os.sync()  # plain restic does not flush a restore
        return time.perf_counter() - started

    async def time_plain(*arguments: str) -> float:
        return await time_step(bench.run_plain_restic(f"plain-{count}", "password", *arguments))

    plain_backup = await time_plain("init") + await time_plain("backup", volume.path)
    plain_restore = await time_plain("restore", "latest", "--target=plain")
    shutil.rmtree(bench.root / "plain")
    with bench.run_pod(volume):
        backup_seconds = await time_step(bench.back_up(repository, volume, 600))
        await repository.close()
        verify_seconds = await time_step(repository.verify(NODE, volume))
        # The files change between the passes, so that the frozen pass must upload them.
        copy_live = repository.copy_live

        async def copy_and_change(node: str, source: Volume, parent: VolumeBackup | None) -> VolumeBackup:
            snapshot = await copy_live(node, source, parent)
            _write_files(paths[::100], size // count)
            return snapshot

        with patch.object(repository, "copy_live", copy_and_change):
            backup = await bench.back_up(repository, volume, 600)
    restore_seconds = await time_step(bench.restore(repository, volume, backup))
    for directory in (Path(volume.path), bench.root / ".fairlead"):
        shutil.rmtree(directory)
    return [
        _compare(f"First backup, {label}", backup_seconds, plain_backup),
        Measurement(f"Verification, {label}", "s", 0, (verify_seconds,)),
        _compare(f"Restore, {label}", restore_seconds, plain_restore),
        Measurement(f"Freeze with 1% changed, {label}", "s", freeze_budget, (backup.frozen_seconds,)),
        Measurement(f"Peak memory, {label}", "MiB", 0, (max(peaks),), f"{peaks[0]:.0f} MiB before"),
    ]


def _compare(name: str, seconds: float, plain: float) -> Measurement:
    return Measurement(name, "s", 1.2 * plain + 5, (seconds,), f"Plain restic {plain:.1f} s")


def _read_memory() -> float:
    return int(Path("/proc/self/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") / MIB


def _write_files(paths: list[str], size: int) -> None:
    for path in map(Path, paths):
        path.parent.mkdir(exist_ok=True)
        path.write_bytes(os.urandom(size))
