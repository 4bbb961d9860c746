"""The controller, the agent or the node's dockerd is killed during each streaming `fairlead docker` command.

The command fails immediately with a one-sentence error. Containers on the node are not affected. The same command works
again as soon as the killed process is back.
"""

from __future__ import annotations

import os
import select
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from fairlead_cli.lab import product_cli
from fairlead_testing.lab.cluster import LabCluster, Runs
from fairlead_testing.lab.controller_process import kill_controller, start_controller
from fairlead_testing.lab.workloads import eventually

NAME, IMAGE = "break-me", "fairlead/kubelet:v1.37.2"
PRINT_LOOP = "while :; do echo talks; sleep 0.1; done"
OUTPUT_TIMEOUT_SECONDS, EXIT_TIMEOUT_SECONDS = 60.0, 60.0
MAY_SURVIVE = ("stats", "dockerd")
"""`stats` polls once per second, so it can reach the restarted dockerd and continue. Docker's own client would exit."""

COMMANDS = {
    "logs": ("logs", "-f", "--tail", "1", "{node}", NAME),
    "events": ("events", "{node}"),
    "stats": ("stats", "{node}", NAME),
    "exec": ("exec", "-i", "{node}", NAME, "sh", "-c", PRINT_LOOP),
    "run": ("run", "--name", f"{NAME}-run", "{node}", "--entrypoint", "sh", IMAGE, "-c", PRINT_LOOP),
    "build": ("build", "--no-cache", "{node}", "-t", f"{NAME}:built", "{context}"),
}


@pytest.fixture(autouse=True)
def printing_container(lab: LabCluster, before: Runs) -> Iterator[None]:
    """Run a container that prints continuously, and remove it after the test."""
    remove_test_objects(lab)
    lab.shell(lab.node, f'docker run -d --name {NAME} --entrypoint sh {IMAGE} -c "{PRINT_LOOP}"')
    yield
    remove_test_objects(lab)


def remove_test_objects(lab: LabCluster) -> None:
    lab.shell(
        lab.node,
        f"docker rm -fv $(docker ps -aqf name=^{NAME}) || true; docker rmi -f {NAME}:built || true",
    )


def kill_agent(lab: LabCluster) -> None:
    lab.shell(lab.node, "kill -9 $(docker inspect --format '{{.State.Pid}}' fairlead-agent)")


def kill_dockerd(lab: LabCluster) -> None:
    lab.shell(lab.node, "pkill -KILL -x dockerd")


KILLS: dict[str, Callable[[LabCluster], None]] = {
    "controller": lambda lab: kill_controller(lab.lab),
    "agent": kill_agent,
    "dockerd": kill_dockerd,
}


@contextmanager
def generate_events(lab: LabCluster) -> Iterator[None]:
    """Generate Docker events on the node continuously, so that `events` has output."""
    stop = threading.Event()

    def exec_repeatedly() -> None:
        while not stop.wait(0.3):
            lab.try_shell(lab.node, f"docker exec {NAME} true")

    thread = threading.Thread(target=exec_repeatedly)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def survives_restart(lab: LabCluster, process: subprocess.Popen[bytes]) -> bool:
    """Return whether the command continues with the restarted dockerd. If it does, stop it with SIGINT."""
    eventually(lambda: lab.try_shell(lab.node, "docker version >/dev/null 2>&1").ok, "the new dockerd responds")
    assert process.stdout is not None
    while select.select([process.stdout], [], [], 0)[0] and os.read(process.stdout.fileno(), 65536):
        pass  # Discard the output from before the restart.
    if process.poll() is not None:
        return False
    assert read_output(process)
    process.send_signal(signal.SIGINT)
    assert process.wait(EXIT_TIMEOUT_SECONDS) == 130
    return True


def read_output(process: subprocess.Popen[bytes]) -> bytes:
    """Wait for the process to print, and return the available output."""
    assert process.stdout is not None
    assert select.select([process.stdout], [], [], OUTPUT_TIMEOUT_SECONDS)[0], "the command printed nothing"
    return os.read(process.stdout.fileno(), 65536)


@pytest.mark.parametrize("killed", KILLS)
@pytest.mark.parametrize("command", COMMANDS)
def test_interrupted_stream_fails_quickly_with_a_clear_error(
    lab: LabCluster, tmp_path: Path, command: str, killed: str
) -> None:
    (tmp_path / "Dockerfile").write_text(f"FROM {IMAGE}\nRUN sleep 3600\n", encoding="utf-8")
    args = [arg.format(node=f"--node={lab.node}", context=tmp_path) for arg in COMMANDS[command]]
    argv = [str(product_cli.find_executable("fairlead")), "--context", lab.name, "docker", *args]
    streams = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(argv, **streams) as process:  # type: ignore[call-overload]
        try:
            with generate_events(lab):
                assert read_output(process)
            KILLS[killed](lab)
            start_time = time.monotonic()
            if (command, killed) == MAY_SURVIVE and survives_restart(lab, process):
                return
            _, stderr = process.communicate(timeout=EXIT_TIMEOUT_SECONDS)
            elapsed = time.monotonic() - start_time
        finally:
            process.kill()
            if killed == "controller":
                start_controller(lab.lab)
    assert process.returncode not in (0, 130), stderr
    assert stderr.decode().lstrip().startswith("Error: "), stderr
    assert "→ " in stderr.decode()
    assert elapsed < EXIT_TIMEOUT_SECONDS / 2
    lab.wait_for_health()
    eventually(lambda: can_read_logs(lab), "logs can be read again")
    assert lab.shell(lab.node, f"docker inspect --format '{{{{.RestartCount}}}}' {NAME}").strip() == "0"


def can_read_logs(lab: LabCluster) -> bool:
    """Return whether a command succeeds through the controller, the agent and dockerd."""
    result = lab.fairlead("docker", "logs", "--tail", "1", "--node", lab.node, NAME)
    return result.ok and result.output == "talks\n"
