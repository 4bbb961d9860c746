"""Compares the latency of `fairlead docker` commands with Docker's client on the same Engine."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from statistics import median

from benchmarks import docker_logs, lab_servers
from benchmarks.support.measurement import Measurement
from fairlead_cli.connection.client import Client, run_with_client
from fairlead_cli.lab import product_cli
from fairlead_cli.lab.names import Lab
from fairlead_testing.docker_cli.terminal import TerminalSession, run_in_terminal

IMAGE, NAME = "fairlead/kubelet:v1.37.2", "bench-talks"
REPEATS, KEYS = 5, 40

START_LOGGER_COMMAND = f"docker run -d --name {NAME} --entrypoint sh {IMAGE} -c 'while :; do date; sleep 0.2; done'"


def measure(lab: Lab) -> list[Measurement]:
    """Measure Docker commands on a worker of an idle cluster, through the controller and agent."""
    node = lab.nodes[1]
    lab_servers.run_script(node, f"docker rm -f {NAME} >/dev/null 2>&1 || true; {START_LOGGER_COMMAND}")
    try:
        return [
            _measure_ps(lab, node),
            _measure_first_log_byte(lab, node),
            _measure_key_echo(lab, node),
            *docker_logs.measure(lab, node, NAME, IMAGE),
        ]
    finally:
        lab_servers.run_script(node, f"docker rm -f {NAME}")


def _measure_ps(lab: Lab, node: str) -> Measurement:
    """Measure by how much `fairlead docker ps` exceeds 1.3 times the duration of `docker ps`."""
    fairlead_command = [
        str(product_cli.find_executable("fairlead")),
        "--context",
        lab.name,
        "docker",
        "ps",
        "--node",
        node,
    ]
    pairs = [(time_on_engine(fairlead_command), time_on_engine(["docker", "ps"], node)) for _ in range(REPEATS + 1)][1:]
    remark = (
        f"Median {median(remote for remote, _ in pairs):.2f} s, baseline {median(direct for _, direct in pairs):.3f} s"
    )
    overhead = tuple(max(0.0, remote - 1.3 * direct) * 1000 for remote, direct in pairs)
    return Measurement("Time of `fairlead docker ps` minus 1.3 times that of `docker ps`", "ms", 500, overhead, remark)


def _measure_first_log_byte(lab: Lab, node: str) -> Measurement:
    """Measure the time to the first byte of `logs -f` on an open connection."""

    async def time_once(client: Client) -> float:
        start = time.perf_counter()
        await docker_logs.wait_for_first_byte(client, node, NAME)
        return (time.perf_counter() - start) * 1000

    async def time_repeatedly(client: Client) -> tuple[float, ...]:
        await time_once(client)
        return tuple([await time_once(client) for _ in range(REPEATS)])

    return Measurement(
        "Time to the first byte of `fairlead docker logs -f`", "ms", 100, run_with_client(lab.name, time_repeatedly)
    )


def _measure_key_echo(lab: Lab, node: str) -> Measurement:
    """Measure the extra echo latency of a keystroke in `exec -it`, compared with Docker's client."""
    command = ("exec", "-it")
    fairlead_command = (
        str(product_cli.find_executable("fairlead")),
        "--context",
        lab.name,
        "docker",
        *command,
        "--node",
        node,
        NAME,
        "cat",
    )
    with (
        run_in_terminal(*fairlead_command) as remote,
        use_node_engine(node),
        run_in_terminal("docker", *command, NAME, "cat") as direct,
    ):
        for session in (remote, direct):
            _wait_until_attached(session)
            _time_keystrokes(session)
        rounds = [(_time_keystrokes(remote), _time_keystrokes(direct)) for _ in range(REPEATS)]
    remote_times, direct_times = zip(*rounds, strict=True)
    remark = f"Median {median(remote_times):.1f} ms, baseline {median(direct_times):.1f} ms"
    return Measurement(
        "Keystroke latency that `fairlead docker exec -it` adds to `docker exec -it`",
        "ms",
        5,
        tuple(remote - direct for remote, direct in rounds),
        remark,
    )


def _wait_until_attached(session: TerminalSession) -> None:
    """Wait until keystrokes reach the container instead of being echoed by the local terminal."""
    end = time.monotonic() + docker_logs.ATTACH_TIMEOUT_SECONDS
    while not session.is_raw() and time.monotonic() < end:
        time.sleep(0.02)
    session.send_keys(b"there\r")
    session.read_until(b"there\r\nthere\r\n")


def _time_keystrokes(session: TerminalSession) -> float:
    """Return the median echo latency of a keystroke in milliseconds."""
    times = []
    for _ in range(KEYS):
        start = time.perf_counter()
        session.send_keys(b"x")
        session.read_until(b"x")
        times.append(time.perf_counter() - start)
    return median(times) * 1000


def time_on_engine(command: list[str], node: str = "") -> float:
    """Return the duration of a command in seconds. With `node`, Docker's client uses that server's Engine."""
    with use_node_engine(node):
        return docker_logs.time_command(command)


@contextmanager
def use_node_engine(node: str) -> Iterator[None]:
    """Point DOCKER_HOST at a server's Engine socket inside the block."""
    before = os.environ.get("DOCKER_HOST")
    if node:
        os.environ["DOCKER_HOST"] = f"unix://{lab_servers.get_root_path(node)}/run/docker.sock"
    try:
        yield
    finally:
        os.environ.pop("DOCKER_HOST", None)
        if before is not None:
            os.environ["DOCKER_HOST"] = before
