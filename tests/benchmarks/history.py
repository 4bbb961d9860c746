"""Measures the database and the memory of a real controller during a year of daily applies, without a restart."""

from __future__ import annotations

import asyncio
import base64
import os
import random
import tempfile
from contextlib import closing
from pathlib import Path
from statistics import median

from benchmarks.many_agents import TIMEOUT_SECONDS, FleetBenchmark, prepare_fleet
from benchmarks.support.measurement import Measurement
from fairlead.api.v1 import clusters_pb2
from fairlead.api.v1.clusters_pb2_grpc import ClusterServiceStub
from fairlead_controller.store.sqlite.engine import DATABASE_FILE
from fairlead_testing.controller.agent_swarm import connect_swarm
from fairlead_testing.controller.process import ControllerProcess

APPLIES = int(os.environ.get("FAIRLEAD_APPLIES", "365"))
OBJECTS = 200
OBJECT_BYTES = 20_000
CONFIG_MAP = "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {}, namespace: default}}\ndata: {{value: '{}'}}\n"
SPEC = """\
apiVersion: fairlead/v1
kind: Cluster
metadata: {name: c0}
spec:
  kubernetes: v1.37.2
  controlPlane: {count: 3}
  manifests: [objects.yaml]
"""


def measure() -> list[Measurement]:
    """Start a controller and measure its growth."""
    with tempfile.TemporaryDirectory() as directory, closing(ControllerProcess(Path(directory))) as controller:
        return asyncio.run(_measure_controller(controller))


async def _measure_controller(controller: ControllerProcess) -> list[Measurement]:
    fleet = await prepare_fleet(controller, "1x3")
    controller.start()
    await asyncio.to_thread(controller.wait_for_log, "serving")
    # Random values cannot be compressed.
    values = (base64.b64encode(random.randbytes(OBJECT_BYTES * 3 // 4)).decode() for _ in range(OBJECTS))
    objects = [CONFIG_MAP.format(f"large-{number}", value) for number, value in enumerate(values)]
    objects.insert(OBJECTS // 2, "")
    memory_mib = []
    async with connect_swarm(fleet.members):
        for number in range(1, APPLIES + 1):
            objects[OBJECTS // 2] = CONFIG_MAP.format("small", number)
            await _apply(fleet, "---\n".join(objects), number)
            memory_mib.append(fleet.read_resident_kib() / 1024)
            database_mb, log_mb = (
                (controller.data / f"{DATABASE_FILE}{suffix}").stat().st_size / 1e6 for suffix in ("", "-wal")
            )
            if number % 10 == 0:
                print(f"   {number} applies: {database_mb:.1f} + {log_mb:.1f} MB, {memory_mib[-1]:.0f} MiB", flush=True)
    quarter = APPLIES // 4
    earlier = median(memory_mib[quarter : 2 * quarter])
    later = median(memory_mib[-quarter:])
    return [
        Measurement("SQLite database with its write-ahead log", "MB", 30, (database_mb + log_mb,)),
        Measurement(
            "Controller memory in the last quarter, relative to the second",
            "",
            1.1,
            (later / earlier,),
            f"{earlier:.0f} → {later:.0f} MiB",
        ),
    ]


async def _apply(fleet: FleetBenchmark, manifest: str, number: int) -> None:
    """Apply the manifest as revision `number`, and wait until the operation succeeds."""
    source = clusters_pb2.ClusterSource(spec_yaml=SPEC, files={"objects.yaml": manifest})
    async with fleet.controller.channel() as channel, asyncio.timeout(TIMEOUT_SECONDS):
        await ClusterServiceStub(channel).ApplyCluster(clusters_pb2.ApplyClusterRequest(source=source))
        while await fleet.count_events("operation-succeeded") < number:  # noqa: ASYNC110
            await asyncio.sleep(0.3)
