"""The procedures of docs/guides/disaster-recovery.md, on three control plane nodes whose members have changed.

The tests share one cluster and run in order.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from fairlead_cli.bringup.wait import wait_until
from fairlead_cli.lab.host import docker
from fairlead_testing.lab import recovery_guide
from fairlead_testing.lab.bare_servers import APPLY_TIMEOUT_SECONDS, BareServers, run_bare_servers
from fairlead_testing.lab.busy_cluster import apply_control_plane, list_voting_members, wait_until_ready
from fairlead_testing.lab.recovery_guide import LOST_QUORUM, RESTORE

NAME = "rescue"
REPLACED, SURVIVOR, SECOND, JOINED = (f"{NAME}-{number}" for number in range(1, 5))
CONTROL_PLANE = [SURVIVOR, SECOND, JOINED]
READY_TIMEOUT_SECONDS = 300.0


@pytest.fixture(scope="module")
def servers() -> Iterator[BareServers]:
    with run_bare_servers(NAME, 4) as servers:
        servers.join(REPLACED, SURVIVOR, SECOND)
        apply_control_plane(servers, "{count: 3}")
        yield servers


@pytest.fixture(scope="module")
def old_snapshot(servers: BareServers, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A snapshot from before the first node was replaced by a new server."""
    servers.kubectl("create", "namespace", "before-replacement")
    snapshot = export_snapshot(servers, tmp_path_factory.mktemp("snapshots"))
    servers.destroy_server(REPLACED)
    servers.join(JOINED)
    servers.replace_failed_node(REPLACED)
    expect_ready(servers, CONTROL_PLANE)
    return snapshot


def run_fairlead(servers: BareServers, *args: str) -> None:
    result = servers.fairlead(*args, timeout=APPLY_TIMEOUT_SECONDS)
    assert result.ok, result.output + result.errors


def export_snapshot(servers: BareServers, directory: Path) -> Path:
    name = servers.json("snapshot", "create", NAME)["name"].rpartition("/")[2]
    run_fairlead(servers, "snapshot", "export", name, "--out", str(directory / f"{name}.db"))
    return directory / f"{name}.db"


def copy_snapshot(servers: BareServers, snapshot: Path) -> None:
    for node in CONTROL_PLANE:
        servers.shell(node, "mkdir -p /var/lib/etcd/snapshots")
        docker.run("cp", str(snapshot), f"{node}:/var/lib/etcd/snapshots/", timeout=60)


def wait_for_api(servers: BareServers) -> None:
    run_fairlead(servers, "kubeconfig", NAME, "--out", str(servers.lab.kubeconfig))
    wait_until(
        lambda: servers.kubectl.try_run("get", "--raw", "/readyz").ok,
        description="the API server is ready",
        timeout=READY_TIMEOUT_SECONDS,
        advice=lambda: servers.fairlead("status").output,
    )


def expect_ready(servers: BareServers, nodes: Sequence[str]) -> None:
    wait_for_api(servers)
    wait_until_ready(servers, READY_TIMEOUT_SECONDS)
    assert [list_voting_members(servers, node) for node in nodes] == [sorted(nodes)] * len(nodes)
    assert servers.kubectl("get", "nodes", "--output=name").split() == [f"node/{node}" for node in sorted(nodes)]


def has_namespace(servers: BareServers, name: str) -> bool:
    return f"namespace/{name}" in servers.kubectl("get", "namespaces", "--output=name").split()


def read_revision(servers: BareServers) -> int:
    return int(json.loads(servers.kubectl("get", "--raw", "/api/v1/namespaces"))["metadata"]["resourceVersion"])


@pytest.mark.usefixtures("old_snapshot")
def test_restore_of_a_missing_snapshot_leaves_the_data_in_place(servers: BareServers) -> None:
    steps, shell = recovery_guide.read_steps(RESTORE), recovery_guide.prepare_restore(CONTROL_PLANE, "missing")
    directories = servers.shell(SURVIVOR, "ls -di /var/lib/etcd/data*")
    assert not recovery_guide.try_script(SURVIVOR, shell + steps[3] + steps[4]).ok
    recovery_guide.try_script(SURVIVOR, shell + steps[6])
    assert servers.shell(SURVIVOR, "ls -di /var/lib/etcd/data*") == directories


def test_repeated_restore_of_a_snapshot_from_before_the_replacement(servers: BareServers, old_snapshot: Path) -> None:
    servers.kubectl("create", "namespace", "after-replacement")
    revision = read_revision(servers)
    copy_snapshot(servers, old_snapshot)

    recovery_guide.restore_etcd(CONTROL_PLANE, old_snapshot.stem, last_step=6)
    recovery_guide.restore_etcd(CONTROL_PLANE, old_snapshot.stem)
    wait_for_api(servers)
    for arguments in recovery_guide.read_arguments(RESTORE, 9):
        servers.kubectl(*(arg.replace("lab-1", REPLACED) for arg in arguments))
    recovery_guide.run_script([JOINED], recovery_guide.read_steps(RESTORE)[10])

    expect_ready(servers, CONTROL_PLANE)
    assert has_namespace(servers, "before-replacement")
    assert not has_namespace(servers, "after-replacement")
    assert read_revision(servers) > revision
    assert set(servers.shell(SURVIVOR, "for old in /var/lib/etcd/data.before-*; do ls $old; done").split()) == {
        "member"
    }


@pytest.mark.usefixtures("old_snapshot")
def test_quorum_loss_recovery_ends_with_three_healthy_members(servers: BareServers) -> None:
    servers.kubectl("create", "namespace", "before-failure")
    servers.destroy_server(SECOND)
    servers.destroy_server(JOINED)

    recovery_guide.rebuild_from_survivor(SURVIVOR, last_step=3)
    recovery_guide.rebuild_from_survivor(SURVIVOR)
    wait_for_api(servers)
    assert list_voting_members(servers, SURVIVOR) == [SURVIVOR]
    print(servers.fairlead("status").output)

    # The lab has four hostnames, so the second new server reuses the name that the first replacement frees.
    servers.recreate_destroyed_servers()
    commands = recovery_guide.read_arguments(LOST_QUORUM, 6)
    for arguments, failed, new in zip(commands, (SECOND, JOINED), (REPLACED, SECOND), strict=True):
        servers.join(new)
        run_fairlead(servers, *arguments[:-1], failed, "--yes", failed)

    expect_ready(servers, [REPLACED, SURVIVOR, SECOND])
    assert has_namespace(servers, "before-failure")


def test_a_second_survivor_rejoins(servers: BareServers) -> None:
    """As with two survivors of five, one running member has the old data and no quorum."""
    nodes = list_voting_members(servers, SURVIVOR)
    failed = next(node for node in nodes if node != SURVIVOR)
    servers.shell(failed, "docker stop fairlead-agent fairlead-etcd")

    recovery_guide.rebuild_from_survivor(SURVIVOR)
    wait_for_api(servers)
    wait_until(
        lambda: len(list_voting_members(servers, SURVIVOR)) == 2,
        description="the second survivor is a member again",
        timeout=READY_TIMEOUT_SECONDS,
        advice=lambda: servers.fairlead("status").output,
    )
    servers.shell(failed, "docker start fairlead-agent")

    expect_ready(servers, nodes)
