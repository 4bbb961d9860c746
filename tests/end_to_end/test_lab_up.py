"""`fairlead lab up` again, the lab without its controller, and `fairlead lab down`."""

from __future__ import annotations

import json
import os
import signal
import subprocess
from pathlib import Path

import pytest

from fairlead_cli.lab import network
from fairlead_cli.lab.controller import process as controller_process
from fairlead_cli.lab.host import docker
from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.cluster import CONTROL_PLANE_COMPONENTS, NODE_COMPONENTS, LabCluster
from fairlead_testing.lab.labs import lab_command
from fairlead_testing.lab.systemd_servers import cut_power
from fairlead_testing.lab.workloads import eventually
from fairlead_wire.util.config_paths import get_state_home


def list_running_containers(lab: LabCluster) -> set[tuple[str, str]]:
    """Return the ID and start time of each running container on this machine and on the nodes.

    Exited containers are omitted because they can be removed at any time.
    """
    local = json.loads(docker.run("inspect", *docker.list_names("container", lab.lab.label)))
    on_nodes = [container for node in lab.nodes for container in lab.containers(node)]
    running = [container for container in [*local, *on_nodes] if container["State"]["Running"]]
    return {(container["Id"], container["State"]["StartedAt"]) for container in running}


def test_second_lab_up_changes_nothing(lab: LabCluster) -> None:
    before = list_running_containers(lab)
    result = lab_command("up")
    assert result.returncode == 0, result.stderr
    assert [line for line in result.stdout.splitlines() if line.startswith("  ✓")] == []
    assert list_running_containers(lab) == before


def test_lab_up_suggests_three_working_commands(lab: LabCluster) -> None:
    output = lab_command("up").stdout
    paragraph = output.partition("Try next:\n")[2].partition("\n\n")[0]
    commands = [line.strip() for line in paragraph.splitlines() if line.startswith("  ")]
    assert len(commands) == 3
    for command in commands:
        without_watch = command.removesuffix(" --watch")
        result = subprocess.run(["bash", "-c", without_watch], capture_output=True, text=True, timeout=60, check=False)
        assert result.returncode == 0, f"{without_watch}: {result.stderr}"
    lab.kubectl("delete", "pod", "nginx-test", "--timeout=60s")


def test_lab_status_reports_everything_healthy(lab: LabCluster) -> None:
    result = lab_command("status", "-o", "json")
    lines = json.loads(result.stdout)
    assert result.returncode == 0
    assert [line for line in lines if not line["well"]] == []
    assert {"server lab-1", "server lab-2", "server lab-3"} <= {line["what"] for line in lines}


def test_without_the_controller_a_lost_component_comes_back(lab: LabCluster) -> None:
    before = lab.component("kube-scheduler")["Id"]
    assert controller_process.stop_controller(lab.lab)
    try:
        lab.shell(lab.node, f"docker rm -f {before}")
        eventually(
            lambda: [
                container_id for container_id in list_running_ids(lab, "kube-scheduler") if container_id != before
            ],
            "the agent recreates kube-scheduler",
        )
        assert lab.kubectl("get", "--raw", "/readyz") == "ok"
    finally:
        assert lab_command("up").returncode == 0
    assert lab_command("status").returncode == 0


def list_running_ids(lab: LabCluster, component: str) -> list[str]:
    """Return the IDs of a component's running containers."""
    return lab.shell(lab.node, f"docker ps -q --no-trunc --filter label=fairlead.component={component}").split()


def test_lab_up_recovers_the_lab_after_a_power_cut(lab: LabCluster) -> None:
    pid = controller_process.find_pid(lab.lab)
    assert pid is not None
    os.kill(pid, signal.SIGKILL)
    cut_power(*lab.nodes, lab.lab.registry)
    result = lab_command("up")
    assert result.returncode == 0, result.stdout + result.stderr
    walk_result = lab_command("walk")
    assert walk_result.returncode == 0, walk_result.stdout + walk_result.stderr


def list_host_resources() -> dict[str, set[str]]:
    """Return every resource on this machine that a lab could leave behind, by kind."""
    rules = subprocess.run(["iptables-save"], capture_output=True, text=True, check=True, timeout=20).stdout
    return {
        "containers": set(docker.run("ps", "--all", "--quiet").split()),
        "networks": set(docker.run("network", "ls", "--quiet").split()),
        "volumes": set(docker.run("volume", "ls", "--quiet").split()),
        "interfaces": {path.name for path in Path("/sys/class/net").iterdir()},
        "mounts": {line.split()[1] for line in Path("/proc/mounts").read_text().splitlines()},
        "rules": {line for line in rules.splitlines() if line.startswith("-A")},
        "chains": {line.split()[0] for line in rules.splitlines() if line.startswith(":")},
        "control groups": {str(path) for path in Path("/sys/fs/cgroup").glob("*/docker/*") if path.is_dir()},
        "processes": {path.parent.name for path in Path("/proc").glob("[0-9]*/cmdline") if is_controller_process(path)},
        "state": {str(path) for path in (get_state_home() / "labs").glob("[a-z]*")},
        "contexts": {str(path) for path in Lab("spare").context.parent.glob("*")},
    }


def is_controller_process(command_line: Path) -> bool:
    """Return whether a /proc/PID/cmdline file belongs to a controller."""
    try:
        return b"fairlead-controller" in command_line.read_bytes()
    except OSError:
        return False


def test_lab_down_removes_everything_and_spares_other_labs(lab: LabCluster) -> None:
    lab_command("down", "--name", "spare")
    before, running = list_host_resources(), list_running_containers(lab)
    up, spare = lab_command("up", "--name", "spare", "--servers", "1", "--addons", "basic"), LabCluster(Lab("spare", 1))
    try:
        assert up.returncode == 0, up.stdout + up.stderr
        assert network.require_addresses(spare.lab).subnet != network.require_addresses(lab.lab).subnet
        assert spare.kubectl("get", "nodes", "--output=name").split() == ["node/spare-1"]
        assert spare.components("spare-1") == sorted((*CONTROL_PLANE_COMPONENTS, *NODE_COMPONENTS))
        assert "spare-2" not in lab_command("up", "--name", "spare").stdout  # The lab keeps its size.
    finally:
        down = lab_command("down", "--name", "spare")
    assert down.returncode == 0, down.stderr
    assert {
        kind: resources - before[kind] for kind, resources in list_host_resources().items() if resources - before[kind]
    } == {}
    assert list_running_containers(lab) == running


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        (("--servers", "2"), "has 3 servers"),
        (("--servers", "99"), "1 to 20"),
        (("--control-planes", "2"), "1, 3 or 5"),
    ],
)
def test_unsupported_lab_size_is_rejected_without_a_traceback(
    lab: LabCluster, words: tuple[str, ...], expected: str
) -> None:
    result = lab_command("up", *words)
    assert result.returncode == 1
    assert expected in result.stderr
    assert "Traceback" not in result.stderr


def test_lab_down_of_an_unknown_lab_reports_nothing_to_remove() -> None:
    result = lab_command("down", "--name", "none")
    assert result.returncode == 0
    assert "nothing to remove" in result.stdout.lower()
