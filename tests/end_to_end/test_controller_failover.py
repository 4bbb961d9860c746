"""The leader of two controllers fails during an upgrade and a restore, and PostgreSQL restarts.

The tests share one lab with two servers, and must run in this order.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from threading import Event

import pytest

from fairlead_cli.lab import network
from fairlead_cli.lab.controller import group, postgres, process
from fairlead_cli.lab.controller.member import Member
from fairlead_cli.lab.host import process_table
from fairlead_cli.lab.names import Lab
from fairlead_controller.model.phased_operation import AWAITING_CONFIRMATION
from fairlead_controller.plan import catalog
from fairlead_testing.lab import leader_faults
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.fleet_images import list_pull_sources
from fairlead_testing.lab.labs import lab_command, run_lab
from fairlead_testing.lab.leader_faults import FAULTS, LeaderFault, replace_leader
from fairlead_testing.lab.minor_upgrade import NEW, OLD, get_phase, list_mismatches, push_new_images
from fairlead_testing.lab.workloads import eventually

NAME = "standby"
NEW_PROXY = catalog.get_kubernetes_release(NEW).get_image(catalog.KUBE_PROXY)


@pytest.fixture(scope="module")
def lab() -> Iterator[LabCluster]:
    with run_lab(Lab(NAME, 2, kubernetes=OLD, controllers=2), "--addons=none") as cluster:
        push_new_images(cluster)
        yield cluster


def find_leader(lab: LabCluster) -> Member:
    return group.wait_for_leader(group.list_members(lab.lab, network.require_addresses(lab.lab)))


def read_lab_status() -> dict[str, bool]:
    return {
        line["what"]: line["well"] for line in json.loads(lab_command("status", "--name", NAME, "--output=json").stdout)
    }


@contextmanager
def run_in_background(lab: LabCluster, *arguments: str) -> Iterator[Future[str]]:
    """Run a command during the block. Afterward, wait until it succeeds, and verify the audit log."""
    earlier_audit = lab.lab.directory / "audit.jsonl"
    earlier_audit.write_text(lab.run("audit", "ls", "--all", "--output=json"))
    with ThreadPoolExecutor(1) as pool:
        command = pool.submit(lab.run, *arguments)
        yield command
        print(command.result())
    lab.run("audit", "verify", "--file", str(earlier_audit))
    lab.wait_until_ready()


def interrupt_phase(lab: LabCluster, fault: LeaderFault, command: Future[str]) -> None:
    """Make the leader fail, and keep it failed until its replacement has advanced the operation."""
    with replace_leader(lab.lab, fault):
        phase = get_phase(lab)
        print(f"{fault.__name__}: the new leader resumes phase {phase}", flush=True)
        assert not command.done(), command.result()
        assert phase not in ("", AWAITING_CONFIRMATION), "the operation ended before the fault"
        eventually(lambda: get_phase(lab) != phase, f"the new leader completes phase {phase}", 300)


def test_images_and_snapshot_copies_are_available_after_a_failover(lab: LabCluster, tmp_path: Path) -> None:
    name = lab.create_snapshot()
    [snapshot] = [item for item in lab.json("snapshot", "ls", NAME)["snapshots"] if item["name"] == f"snapshots/{name}"]
    former, containers = find_leader(lab), lab.all_runs()
    lab.shell(snapshot["node"].removeprefix("nodes/"), f"rm {snapshot['path']}")

    result = lab_command("failover", "--name", NAME, "--output=json")
    assert result.returncode == 0, result.stderr
    print(result.stdout)
    leader = find_leader(lab)
    assert json.loads(result.stdout)["leader"] == leader.name != former.name
    assert all(read_lab_status().values())

    lab.run("snapshot", "export", name, "--out", str(tmp_path / "snapshot.db"))
    lab.create_snapshot()
    image = f"{leader.address}:{process.REGISTRY_PORT}/{NEW_PROXY}"
    lab.shell(lab.nodes[-1], f"docker pull {image} && docker rmi {image}")
    assert lab.all_runs() == containers


def test_upgrade_completes_while_the_leader_is_killed_frozen_and_partitioned(lab: LabCluster) -> None:
    first = find_leader(lab)
    assert first.position != 0, "the images must have been pushed to another controller"
    with run_in_background(lab, "apply", "-f", str(lab.write_spec(kubernetes=NEW))) as command:
        eventually(lambda: get_phase(lab) in ("rehearsal", "apiservers"), "the upgrade has started", 450)
        for fault in (leader_faults.freeze, leader_faults.partition, leader_faults.kill):
            interrupt_phase(lab, fault, command)
    assert list_mismatches(lab, NEW) == []
    assert list_pull_sources(lab.shell(lab.nodes[-1], "docker logs fairlead-agent 2>&1"), NEW_PROXY)


@pytest.mark.parametrize("fault", FAULTS)
def test_restore_completes_after_the_leader_fails(lab: LabCluster, fault: LeaderFault) -> None:
    lab.kubectl("create", "configmap", f"before-{fault.__name__}")
    snapshot = lab.create_snapshot()
    lab.kubectl("create", "configmap", f"after-{fault.__name__}")
    with run_in_background(lab, "snapshot", "restore", snapshot, "--yes", NAME) as command:
        eventually(lambda: get_phase(lab) not in ("", "stage"), "the restore stops the control plane")
        interrupt_phase(lab, fault, command)
    names = lab.kubectl("get", "configmaps", "-o=jsonpath={.items[*].metadata.name}").split()
    assert [name for name in names if name.endswith(fault.__name__)] == [f"before-{fault.__name__}"]
    lab.run("snapshot", "confirm", NAME)


def test_postgres_restart_loses_no_acknowledged_write(lab: LabCluster) -> None:
    containers, stop = lab.all_runs(), Event()
    acknowledged: list[str] = []

    def create_tokens() -> None:
        while not stop.is_set():
            if (result := lab.fairlead("token", "create", "--output=json")).ok:
                acknowledged.append(json.loads(result.output)["id"])

    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(create_tokens)
        try:
            eventually(lambda: len(acknowledged) >= 3, "tokens are created")
            assert postgres.stop_server(lab.lab)
            assert not read_lab_status()["postgres"]
            postgres.ensure_server(lab.lab, network.require_addresses(lab.lab))
            count = len(acknowledged)
            eventually(lambda: len(acknowledged) >= count + 3, "tokens are created again")
        finally:
            stop.set()
        writer.result()
    assert set(acknowledged) <= {token["name"].removeprefix("tokens/") for token in lab.json("token", "ls")}
    lab.run("audit", "verify")
    eventually(lambda: all(read_lab_status().values()), "the lab is healthy")
    assert lab.all_runs() == containers


def test_lab_up_adds_a_controller_and_lab_down_leaves_nothing(lab: LabCluster) -> None:
    leader = find_leader(lab)
    pid = leader.find_pid()
    result = lab_command("up", "--name", NAME, "--controllers", "3", "--kubernetes", NEW)
    assert result.returncode == 0, result.stdout + result.stderr
    assert (read_lab_status()["controller-3"], leader.find_pid()) == (True, pid)

    assert lab_command("down", "--name", NAME).returncode == 0
    assert process_table.find_process(lab.lab.key_file) is None
    assert (postgres.find_pid(lab.lab), postgres.get_directory(lab.lab).exists()) == (None, False)
    assert not leader.has_address()
