"""The controller's database is restored from a backup that is older than the node's assignment."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from fairlead_cli.bringup.processes import StepError, run_checked
from fairlead_cli.bringup.wait import wait_until
from fairlead_cli.lab import network, product_cli
from fairlead_cli.lab.controller import process
from fairlead_cli.lab.spec import prepare_spec
from fairlead_testing.lab.workloads import extend_spec

from .conftest import RunningLab

SCHEDULER_ARGS = '  components: {kube-scheduler: {args: {v: "1"}}}\n'


def run_controller_command(lab: RunningLab, *args: str) -> None:
    command = [str(product_cli.find_executable("fairlead-controller")), *args, "--data", str(lab.lab.controller_data)]
    run_checked(command, timeout=120, advice="See its output")


def start_controller(lab: RunningLab) -> None:
    process.start_controller(lab.lab, network.require_addresses(lab.lab))


def get_fleet(lab: RunningLab) -> Any:
    return product_cli.run_fairlead_json(lab.lab, "fleet", "show")


def list_planned_moves(lab: RunningLab, spec: Path) -> list[dict[str, Any]]:
    """Return the moves that applying the spec would cause."""
    planned = product_cli.try_fairlead(lab.lab, "plan", "-f", str(spec), "-o", "json")
    planned_moves: list[dict[str, Any]] = json.loads(planned.output)["moves"]
    return planned_moves


def list_running_containers(lab: RunningLab) -> set[tuple[str, str, str]]:
    """Return the name, ID and start time of each running container on all nodes, except for the agents."""
    return {
        (container["Name"], container["Id"], container["State"]["StartedAt"])
        for node in lab.lab.nodes
        for container in lab.containers(node)
        if container["State"]["Running"] and container["Name"] != "/fairlead-agent"
    }


@pytest.fixture
def newer(lab: RunningLab, tmp_path: Path) -> Iterator[Path]:
    """The lab's spec with a changed scheduler argument and zone file. The original is applied again after the test."""
    original = prepare_spec(lab.lab)
    directory = tmp_path / "spec"
    (directory / "zones").mkdir(parents=True)
    (directory / "cluster.yaml").write_text(extend_spec(original.read_text(), SCHEDULER_ARGS))
    for zone in (original.parent / "zones").iterdir():
        (directory / "zones" / zone.name).write_text(zone.read_text() + "new  IN A   192.0.2.81\n")
    yield directory / "cluster.yaml"
    if process.find_pid(lab.lab) is None:
        start_controller(lab)
    product_cli.run_fairlead(lab.lab, "fleet", "confirm", "--yes")
    product_cli.run_fairlead(lab.lab, "apply", "-f", str(original), timeout=300)


@pytest.mark.usefixtures("pod")
def test_a_restored_controller_observes_then_takes_over_and_nothing_is_restarted(
    lab: RunningLab, newer: Path, tmp_path: Path
) -> None:
    backup, before = tmp_path / "backup.db", get_fleet(lab)
    run_controller_command(lab, "backup", "--out", str(backup))
    product_cli.run_fairlead(lab.lab, "apply", "-f", str(newer), timeout=300)
    containers = list_running_containers(lab)

    assert process.stop_controller(lab.lab)
    run_controller_command(lab, "restore", "--from", str(backup))
    start_controller(lab)
    wait_until(
        lambda: len([node for node in get_fleet(lab)["ahead_nodes"] if node["told"]]) == len(lab.lab.nodes),
        description="all agents have reported their state",
        timeout=60,
        advice=lambda: json.dumps(get_fleet(lab)),
    )
    restored = get_fleet(lab)
    assert restored["generation"] == before["generation"] + 1
    assert restored["restore_time"]
    ahead = {node["node"].rpartition("/")[2]: node for node in restored["ahead_nodes"]}
    assert all(node["held_revision"] > node["stored_revision"] for node in ahead.values())
    assert {"kube-scheduler", "files"} <= set(ahead[lab.node]["differences"])

    [replacement] = [move for move in list_planned_moves(lab, prepare_spec(lab.lab)) if move["action"] == "replace"]
    assert replacement["component"] == "kube-scheduler"
    assert "fairlead fleet confirm" in replacement["waits_for"]
    assert [move for move in list_planned_moves(lab, newer) if move["action"] != "configure"] == []
    product_cli.run_fairlead(lab.lab, "apply", "-f", str(newer), "--no-wait")
    assert list_running_containers(lab) == containers

    confirmed = product_cli.run_fairlead(lab.lab, "fleet", "confirm", "--yes")
    assert all(node in confirmed for node in lab.lab.nodes), "the adopted nodes must be listed"
    # Waits until the operation completes.
    product_cli.run_fairlead(lab.lab, "apply", "-f", str(newer), timeout=120)
    assert list_running_containers(lab) == containers
    after = get_fleet(lab)
    assert (after["restore_time"], after["ahead_nodes"]) == (None, [])
    assert after["generation"] == restored["generation"]
    kinds = [event["kind"] for event in list_events(lab)]
    assert {"database-restored", "node-ahead", "fleet-confirmed"} <= set(kinds)


def test_restore_refuses_while_the_controller_runs(lab: RunningLab, tmp_path: Path) -> None:
    run_controller_command(lab, "backup", "--out", str(tmp_path / "backup.db"))
    with pytest.raises(StepError, match="Another controller"):
        run_controller_command(lab, "restore", "--from", str(tmp_path / "backup.db"))
    assert get_fleet(lab)["restore_time"] is None


def list_events(lab: RunningLab) -> list[dict[str, Any]]:
    fleet_events: list[dict[str, Any]] = product_cli.run_fairlead_json(lab.lab, "events")
    return fleet_events
