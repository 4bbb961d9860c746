"""A full disk on a node or on the controller is reported and leaves no partial change.

Freeing space is the only fix needed.
"""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from fairlead_testing.lab.cluster import LabCluster, Runs
from fairlead_testing.lab.controller_process import start_controller, stop_controller

STATE_DIR = "/var/lib/fairlead"
DISK_MIB = 16
FILL_SCRIPT = "dd if=/dev/zero of={0}/filler bs=4096 2>/dev/null || true; test -s {0}/filler"
CHANGED_COMPONENTS = {"kube-scheduler": {"args": {"v": "1"}}}


@pytest.fixture
def small_state(lab: LabCluster, before: Runs) -> Iterator[Runs]:
    """Move the agent's state directory to a small tmpfs."""
    backup = "/var/lib/docker/aside"
    move_in = f"mkdir {backup} && cp -a {STATE_DIR}/. {backup} && mount -t tmpfs -o size={DISK_MIB}m small {STATE_DIR}"
    last_event = lab.newest_event()
    lab.shell(
        lab.node,
        f"docker stop fairlead-agent && {move_in} && cp -a {backup}/. {STATE_DIR} && docker start fairlead-agent",
    )
    try:
        lab.wait_for_event("node-connected", last_event)
        yield lab.wait_for_health()
    finally:
        lab.shell(
            lab.node,
            f"docker stop fairlead-agent; rm -f {STATE_DIR}/filler; rm -rf {backup}; cp -a {STATE_DIR} {backup}",
        )
        lab.shell(
            lab.node, f"umount {STATE_DIR} && rm -rf {STATE_DIR}/* && cp -a {backup}/. {STATE_DIR} && rm -rf {backup}"
        )
        lab.shell(lab.node, "docker start fairlead-agent")


def test_full_node_disk_blocks_a_change_until_space_is_freed(lab: LabCluster, small_state: Runs) -> None:
    last_event = lab.newest_event()
    lab.shell(lab.node, FILL_SCRIPT.format(STATE_DIR))
    lab.try_apply("--no-wait", components=CHANGED_COMPONENTS)
    failure = lab.wait_for_event("journal-failed", last_event)
    assert "No space left on device" in failure["message"]
    assert lab.runs() == small_state
    lab.shell(lab.node, "docker rm -f fairlead-coredns")
    lab.wait_for_runs(lambda runs: runs["coredns"].id != small_state["coredns"].id, "coredns is recreated")
    assert not [event for event in lab.events(last_event) if event["kind"] == "node-connected"], "the agent reconnected"
    lab.shell(lab.node, f"rm {STATE_DIR}/filler")
    lab.wait_for_event("operation-succeeded", last_event)
    after = lab.wait_for_health()
    assert {name for name in after if after[name] != small_state[name]} == {"kube-scheduler", "coredns"}
    lab.apply()


@pytest.fixture
def small_data(lab: LabCluster, before: Runs) -> Iterator[Path]:
    """Move the controller's data directory to a small tmpfs."""
    data, backup = lab.lab.controller_data, lab.lab.directory / "aside"
    stop_controller(lab.lab)
    run_locally("cp", "-a", data, backup)
    size = sum(file.stat().st_size for file in data.rglob("*")) + (DISK_MIB << 20)  # earlier tests leave snapshots
    run_locally("mount", "-t", "tmpfs", "-o", f"size={size},mode=700", "small", data)
    try:
        run_locally("cp", "-a", f"{backup}/.", data)
        start_controller(lab.lab)
        yield data
    finally:
        (data / "filler").unlink(missing_ok=True)
        stop_controller(lab.lab)
        run_locally("rm", "-rf", backup)
        run_locally("cp", "-a", data, backup)
        run_locally("umount", data)
        run_locally("cp", "-a", f"{backup}/.", data)
        run_locally("rm", "-rf", backup)
        start_controller(lab.lab)


def test_full_controller_disk_refuses_apply_until_space_is_freed(
    lab: LabCluster, before: Runs, small_data: Path
) -> None:
    lab.wait_for_health()
    run_locally("sh", "-c", FILL_SCRIPT.format(small_data))
    refused = lab.try_apply(components=CHANGED_COMPONENTS)
    assert not refused.ok
    assert str(small_data) in refused.errors
    token = lab.fairlead("token", "create")
    assert not token.ok
    assert str(small_data) in token.errors
    assert lab.run("status"), "read-only commands must keep working"
    assert lab.runs() == before
    (small_data / "filler").unlink()
    lab.apply(components=CHANGED_COMPONENTS)
    after = lab.wait_for_health()
    assert {name for name in after if after[name] != before[name]} == {"kube-scheduler"}
    lab.apply()


def run_locally(*args: str | Path) -> None:
    """Run a command on this machine, and raise if it fails."""
    subprocess.run([str(arg) for arg in args], check=True, timeout=60)
