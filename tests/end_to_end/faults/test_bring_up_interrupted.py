"""Cluster creation continues after kill -9 of the controller or the agent, and nothing is created twice."""

from __future__ import annotations

import ssl
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest

from fairlead_cli.lab import network, product_cli
from fairlead_cli.lab.host import docker
from fairlead_testing.lab.cluster import COMPONENTS, LabCluster, get_container_ids
from fairlead_testing.lab.controller_process import kill_controller, start_controller, stop_controller
from fairlead_testing.lab.labs import lab_command

UP_TIMEOUT_SECONDS = 300.0
POLL_INTERVAL_SECONDS = 0.1


def is_apiserver_ready(lab: LabCluster) -> bool:
    """Return whether the node's API server reports that it is ready."""
    ssl_context = ssl._create_unverified_context()
    address = network.require_addresses(lab.lab).get_server_address(0)
    try:
        with urllib.request.urlopen(f"https://{address}:6443/readyz", timeout=2, context=ssl_context) as response:
            return bool(response.status == 200)
    except urllib.error.HTTPError as error:
        error.close()
        return False
    except OSError:
        return False


STAGES: dict[str, Callable[[LabCluster], bool]] = {
    "enrolled": lambda lab: lab.try_shell(lab.node, "test -s /var/lib/fairlead/identity.json").ok,
    "claimed": lambda lab: (
        lab.try_shell(lab.node, f'grep -q \'"cluster": "{lab.name}"\' /var/lib/fairlead/journal.json').ok
    ),
    "first container": lambda lab: (
        lab.try_shell(lab.node, "docker ps -q --filter label=fairlead.component | grep -q .").ok
    ),
    "apiserver healthy": is_apiserver_ready,
}


def kill_agent(lab: LabCluster) -> None:
    """Kill the agent with SIGKILL, after which Docker restarts it.

    The agent can already be down, so failure is ignored.
    """
    lab.try_shell(lab.node, "kill -9 $(docker inspect --format '{{.State.Pid}}' fairlead-agent)")


def crash_controller(lab: LabCluster) -> None:
    """Kill the controller with SIGKILL and restart it immediately, as its systemd unit would."""
    kill_controller(lab.lab)
    start_controller(lab.lab)


KILLS = {"controller": crash_controller, "agent": kill_agent}


@pytest.fixture
def nothing(lab: LabCluster) -> None:
    """Reset the lab to a controller without data and a server that has only images."""
    # Retry, because the kubelet can be removing a container at the same time, such as that of a deleted pod.
    lab.shell(lab.node, 'until test -z "$(docker ps -aq)"; do docker ps -aq | xargs -r docker rm -f || true; done')
    stop_controller(lab.lab)
    docker.run("rm", "--force", lab.node)
    images = {f"{lab.node}-docker", f"{lab.node}-containerd"}
    volumes = [volume for volume in lab.lab.get_volumes(lab.node) if volume not in images]
    docker.run("volume", "rm", "--force", *volumes)
    subprocess.run(["rm", "-rf", lab.lab.controller_data], check=True, timeout=60)
    lab.lab.context.unlink()


@contextmanager
def start_lab_up(lab: LabCluster) -> Iterator[subprocess.Popen[str]]:
    """Run `fairlead lab up` in the background."""
    command = [str(product_cli.find_executable("fairlead")), "lab", "up", "--name", lab.name, "--servers", "1"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def wait_for_stage(is_reached: Callable[[LabCluster], bool], lab: LabCluster, process: subprocess.Popen[str]) -> None:
    """Poll until the stage is reached or `fairlead lab up` exits."""
    deadline = time.monotonic() + UP_TIMEOUT_SECONDS
    while not is_reached(lab) and process.poll() is None:
        assert time.monotonic() < deadline, "the stage was not reached"
        time.sleep(POLL_INTERVAL_SECONDS)


def assert_bring_up_completes(lab: LabCluster, process: subprocess.Popen[str]) -> None:
    """Assert that the bring-up succeeds and that each component's container was created once.

    The command fails if a call finds the controller down. It is then run again, as a user would do.
    """
    output, _ = process.communicate(timeout=UP_TIMEOUT_SECONDS)
    if process.returncode:
        retry = lab_command("up", "--name", lab.name, "--servers", "1")
        assert retry.returncode == 0, output + retry.stdout + retry.stderr
    assert sorted(lab.created_since("0")) == sorted(COMPONENTS)
    assert get_container_ids(lab.wait_for_health()).keys() == COMPONENTS


@pytest.mark.parametrize("who", KILLS)
def test_bring_up_completes_after_a_kill_at_every_stage(lab: LabCluster, nothing: None, who: str) -> None:
    with start_lab_up(lab) as process:
        for moment in STAGES.values():
            wait_for_stage(moment, lab, process)
            KILLS[who](lab)
        assert_bring_up_completes(lab, process)
