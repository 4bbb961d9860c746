"""Measures the speed of `fairlead docker logs` and the controller's memory, for a 1 GiB log and for many followers."""

from __future__ import annotations

import asyncio
import subprocess
import threading
import time
from collections.abc import AsyncGenerator, Callable, Iterator
from contextlib import aclosing, contextmanager, suppress
from math import inf

from benchmarks import idle_usage, lab_servers
from benchmarks.support.measurement import Measurement, compare_timings
from fairlead.api.v1 import docker_pb2
from fairlead_cli.connection.client import Client, run_with_client
from fairlead_cli.connection.node_selection import to_node_resource
from fairlead_cli.lab import product_cli
from fairlead_cli.lab.controller import process as controller_process
from fairlead_cli.lab.names import Lab

NAME, REPEATS, FOLLOWERS = "bench-writes", 3, 100
TIMEOUT_SECONDS, POLL_INTERVAL_SECONDS, FOLLOW_SECONDS, ATTACH_TIMEOUT_SECONDS = 180, 0.05, 5.0, 30.0
MEBIBYTES, LINES = 1024, 1 << 20  # 1 KiB per line
MAX_TIME_RATIO = 1 / 0.6  # the budget is 0.6 times Docker's speed

WRITE_LOG_SCRIPT = """\
docker run --name {name} --log-driver json-file --log-opt max-size=4g --entrypoint sh {image} -c '
  line=$(printf %01023d 0); yes "$line" | head -n {lines}' >/dev/null
"""


def measure(lab: Lab, node: str, logger_container: str, image: str) -> list[Measurement]:
    """Measure log streaming. `logger_container` names a container that writes continuously."""
    lab_servers.run_script(node, f"docker rm -f {NAME} >/dev/null 2>&1 || true")
    try:
        lab_servers.run_script(node, WRITE_LOG_SCRIPT.format(name=NAME, image=image, lines=LINES))
        return [*_measure_large_log(lab, node), *_measure_followers(lab, node, logger_container)]
    finally:
        lab_servers.run_script(node, f"docker rm -f {NAME}")


def _measure_large_log(lab: Lab, node: str) -> Iterator[Measurement]:
    """Measure reading a 1 GiB log with both clients, discarding the output."""
    fairlead_command = [
        str(product_cli.find_executable("fairlead")),
        "--context",
        lab.name,
        "docker",
        "logs",
        "--node",
        node,
        NAME,
    ]
    docker_command = ["docker", "--host", f"unix://{lab_servers.get_root_path(node)}/run/docker.sock", "logs", NAME]
    time_command(docker_command)
    fairlead_times, docker_times, growths = [], [], []
    for _ in range(REPEATS):
        docker_times.append(time_command(docker_command))
        with track_memory_growth(lab) as get_growth:
            fairlead_times.append(time_command(fairlead_command))
        growths.append(get_growth())
    yield compare_timings(
        "Read a 1 GiB log with 1 KiB lines, relative to `docker logs`", MAX_TIME_RATIO, fairlead_times, docker_times
    )
    yield Measurement(
        "Throughput while reading a 1 GiB log", "MiB/s", 0, tuple(MEBIBYTES / seconds for seconds in fairlead_times)
    )
    yield Measurement("Controller memory growth while reading a 1 GiB log", "MiB", 16, tuple(growths))


def _measure_followers(lab: Lab, node: str, logger_container: str) -> Iterator[Measurement]:
    """Measure many concurrent log followers on one connection."""

    async def follow_concurrently(client: Client) -> list[float]:
        return await asyncio.gather(*(_time_follower(client, node, logger_container) for _ in range(FOLLOWERS)))

    with track_memory_growth(lab) as get_growth:
        latencies = run_with_client(lab.name, follow_concurrently)
    yield Measurement(f"Time to the first byte with {FOLLOWERS} concurrent log streams", "s", 0, tuple(latencies))
    yield Measurement("Controller memory growth with 100 concurrent log streams", "MiB", 16, (get_growth(),))


async def _time_follower(client: Client, node: str, name: str) -> float:
    """Follow a log and return the seconds until the first byte, or infinity if none arrives."""
    start, latency = time.perf_counter(), inf
    with suppress(TimeoutError):
        async with asyncio.timeout(FOLLOW_SECONDS):
            async for _ in follow_log(client, node, name):
                latency = min(latency, time.perf_counter() - start)
    return latency


async def wait_for_first_byte(client: Client, node: str, name: str) -> None:
    """Follow a container's log until the first byte arrives."""
    async with aclosing(follow_log(client, node, name)) as blocks:
        await anext(blocks)


async def follow_log(client: Client, node: str, name: str) -> AsyncGenerator[bytes]:
    """Yield a container's log output, starting with its last line."""
    request = docker_pb2.ReadLogsRequest(node=to_node_resource(node), container=name, follow=True, tail=1)
    async with aclosing(client.stream(client.docker.ReadLogs, request)) as responses:
        async for response in responses:
            if response.data:
                yield response.data


@contextmanager
def track_memory_growth(lab: Lab) -> Iterator[Callable[[], float]]:
    """Yield a function that returns the controller's peak growth in resident memory inside the block, in MiB."""
    process = controller_process.find_pid(lab)
    assert process is not None
    before, samples, stop = idle_usage.read_resident_mib(process), [0.0], threading.Event()

    def sample_memory() -> None:
        while not stop.wait(POLL_INTERVAL_SECONDS):
            samples.append(idle_usage.read_resident_mib(process) - before)

    sampler = threading.Thread(target=sample_memory)
    sampler.start()
    try:
        yield lambda: max(samples)
    finally:
        stop.set()
        sampler.join()


def time_command(command: list[str]) -> float:
    """Run a command that must succeed, discard its output and return its duration in seconds."""
    start = time.perf_counter()
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL, timeout=TIMEOUT_SECONDS)
    return time.perf_counter() - start
