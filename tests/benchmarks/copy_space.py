"""Measures the peak disk space of a busy PostgreSQL's copies, with the real data path and a shifted clock.

Every hour changes all of restic's chunks, so no two copies share data. One copy of each day, and three hourly ones on
the last day, therefore reach the peak of the whole schedule.
"""

from __future__ import annotations

import asyncio
import subprocess
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import replace
from itertools import accumulate
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import patch

from benchmarks.support.measurement import Measurement
from fairlead_agent.host.copy_store import CopyStore
from fairlead_cli.lab.host import docker
from fairlead_controller.model.backups.volumes import (
    CopyHolder,
    Volume,
    VolumeAction,
    VolumeInventory,
    VolumeOperation,
    VolumePhase,
)
from fairlead_controller.model.backups.window import DAY_SECONDS
from fairlead_controller.model.edition import Edition
from fairlead_controller.plan.operations.copy_placement import get_copy_settings
from fairlead_controller.plan.operations.copy_retention import KEPT_DAYS
from fairlead_controller.plan.operations.copy_schedule import list_due_copies
from fairlead_controller.volumes.execution.group_phases import GroupRunner
from fairlead_controller.volumes.execution.phases import PhaseRunner
from fairlead_controller.volumes.expiry.cleanup import clean_repository
from fairlead_controller.volumes.repositories.repository import ResticRepository
from fairlead_testing.lab import postgres_image
from fairlead_testing.planner.world import build_cluster
from fairlead_testing.volume_data_path import NODE, DataPath, run_data_path
from fairlead_wire.protocol.copies import COPIES_DIR

BUDGET_RATIO = 10
PAUSE_HOURS = (*[24] * KEPT_DAYS, 1, 1, 1)
"""The time before each copy."""
ROWS = 2_000_000
"""With the index and the write-ahead log, these rows fill about 1 GiB."""
CLUSTER = replace(build_cluster(), edition=Edition.VERSION_0_7)
SETTINGS = get_copy_settings(CLUSTER)
_INITDB = "initdb --data-checksums --no-sync -c unix_socket_directories=/tmp -c jit=off -c max_wal_size=128MB"
# pgbench's rows are mostly blanks, which restic would compress to a small fraction.
_CREATE_TABLE = """
create extension pgcrypto;
create table items as select id, gen_random_bytes(400) as payload from generate_series(1, {rows}) as id;
alter table items add primary key (id);
"""
_UPDATE_ROWS = "update items set payload = gen_random_bytes(400) where random() < 0.02; vacuum items;"


def measure(rows: int = ROWS) -> list[Measurement]:
    """Return the highest ratio of the copies to the volume. This needs no lab."""
    docker.run("load", "--input", str(postgres_image.ensure_image_archive()), timeout=900)
    ratio, size = max(asyncio.run(_simulate_hours(rows)))
    name = "Peak disk space of a busy PostgreSQL's copies, relative to its volume"
    return [Measurement(name, "", BUDGET_RATIO, (ratio,), f"Volume {size / 1024**2:.0f} MiB")]


async def _simulate_hours(rows: int) -> list[tuple[float, int]]:
    """Return each hour's peak ratio, and the volume's size in that hour."""
    results = []
    async with run_data_path() as bench:
        bench.deps.ahead += DAY_SECONDS - bench.deps.clock.now() % DAY_SECONDS  # The last hours share one day.
        volume = bench.create_volume()
        repository = await bench.open_copies(volume)
        await asyncio.to_thread(_run_postgres, volume, _CREATE_TABLE.format(rows=rows))
        for hour, pause in zip(accumulate(PAUSE_HOURS), PAUSE_HOURS, strict=True):
            await asyncio.to_thread(_run_postgres, volume, _UPDATE_ROWS)
            size = _read_disk_usage(Path(volume.path))
            bench.deps.ahead += pause * SETTINGS.interval_seconds
            with _record_usage(bench.root / COPIES_DIR) as usage, bench.run_pod(volume):
                await _create_due_copy(bench, repository, volume)
                await clean_repository(repository.catalog, repository.path)
            kept = len((await repository.catalog.read(repository.path)).backups)
            peak = max(usage) / size
            print(f"   hour {hour}: peak {peak:.2f}, then {usage[-1] / size:.2f} in {kept} copies", flush=True)
            results.append((peak, size))
    assert kept == KEPT_DAYS + SETTINGS.retention, (
        "the retention has not settled, so a later hour can have a higher peak"
    )
    return results


async def _create_due_copy(bench: DataPath, repository: ResticRepository, volume: Volume) -> None:
    """Run the controller's phases, which create and verify a copy, and expire the older copies."""

    @asynccontextmanager
    async def open_repository() -> AsyncIterator[ResticRepository]:
        yield repository
        await repository.close()

    access = cast(Any, bench)
    access.state = SimpleNamespace(cluster=CLUSTER)
    operation = VolumeOperation(
        "copy", CLUSTER.name, VolumeAction.BACKUP, VolumePhase.BACK_UP, volume, NODE, repository=repository.path
    )
    holder = CopyHolder(operation.holder, int(await repository.catalog.measure_room()))
    inventory = VolumeInventory((volume,), repository.catalog.list_all_cached(), holders=(holder,))
    assert list(list_due_copies(CLUSTER, inventory, bench.deps.clock.now())) == [volume.claim], (
        "the disk may be too full"
    )
    while operation.is_running:
        [operation] = await GroupRunner(access, [PhaseRunner(access, operation, open_repository)], {}).run()
    assert not operation.error, operation.error


def _run_postgres(volume: Volume, statements: str) -> None:
    """Start PostgreSQL on a volume, run statements, and stop it."""
    Path(volume.path).chmod(0o777)
    script = f"[ -d $PGDATA ] || {_INITDB}; pg_ctl start -o -F -l /tmp/log; psql -v ON_ERROR_STOP=1; pg_ctl stop"
    options = ("--rm", "--interactive", "--network=none", f"--volume={volume.path}:/data")
    docker.run("run", *options, postgres_image.IMAGE, "sh", "-ec", script, stdin=statements, timeout=900)


@contextmanager
def _record_usage(directory: Path) -> Iterator[list[int]]:
    """Collect the holder's disk usage before each deletion and at the end, which includes every peak."""
    usage = []
    run_action = CopyStore._run_action

    def record_and_run(store: CopyStore, path: Path, command: Any) -> Any:
        if command.HasField("delete") and directory.exists():
            usage.append(_read_disk_usage(directory))
        return run_action(store, path, command)

    with patch.object(CopyStore, "_run_action", record_and_run):
        yield usage
    usage.append(_read_disk_usage(directory))


def _read_disk_usage(directory: Path) -> int:
    return int(subprocess.check_output(["du", "--summarize", "--block-size=1", directory], timeout=60).split()[0])
