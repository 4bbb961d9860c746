"""A controller restored from a backup that does not have two of the three control plane nodes."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.controller_process import run_controller_command, start_controller, stop_controller
from fairlead_testing.lab.etcd_members import list_voters
from fairlead_testing.lab.labs import create_missing_servers, run_bare_servers
from fairlead_testing.lab.workloads import eventually

NAME = "amnesia"
KEPT, REUSED, REPLACED, JOINED = (f"{NAME}-{number}" for number in range(1, 5))
CONTROL_PLANE = [KEPT, REUSED, JOINED]


@pytest.fixture(scope="module")
def servers() -> Iterator[LabCluster]:
    with run_bare_servers(Lab(NAME, 4)) as servers:
        servers.join(KEPT, REUSED, REPLACED)
        servers.apply(controlPlane={"count": 3})
        yield servers


def wait_for_reports(servers: LabCluster, *nodes: str) -> None:
    def have_reported() -> bool:
        reported = {entry["node"] for entry in servers.json("fleet", "show")["ahead_nodes"] if entry["told"]}
        return reported == {f"nodes/{node}" for node in nodes}

    eventually(have_reported, "the agents report")


def read_cluster(servers: LabCluster) -> tuple[object, ...]:
    """Return everything that a restore must not change."""
    columns = "custom-columns=N:.metadata.name,U:.metadata.uid,L:.metadata.labels,C:.spec.podCIDR"
    slices = ("endpointslices", "--namespace=kube-system", "--selector=kubernetes.io/service-name=kube-dns")
    return (
        servers.kubectl("get", "nodes", "--output", columns),
        servers.kubectl("get", *slices, "--output", columns),
        list_voters(KEPT),
        [servers.shell(node, "docker ps -aq --filter label=fairlead.component | sort") for node in CONTROL_PLANE],
    )


def test_control_plane_nodes_that_joined_after_the_backup_are_kept(servers: LabCluster, tmp_path: Path) -> None:
    run_controller_command(servers.lab, "backup", "--out", str(tmp_path / "backup.db"))
    servers.destroy_server(REPLACED)
    servers.join(JOINED)
    servers.replace_failed_node(REPLACED)
    servers.destroy_server(REUSED)
    servers.run("node", "forget", REUSED, "--yes", REUSED)
    create_missing_servers(servers.lab)
    servers.join(REUSED)
    servers.apply(controlPlane={"count": 3})
    servers.wait_until_ready()
    before = read_cluster(servers)
    assert list((servers.lab.controller_data / "backups").glob("change-*.db"))

    stop_controller(servers.lab)
    run_controller_command(servers.lab, "restore", "--from", str(tmp_path / "backup.db"))
    start_controller(servers.lab)
    wait_for_reports(servers, KEPT)
    print(servers.run("fleet", "confirm", "--yes"))
    fleet = servers.json("fleet", "show")
    assert {(entry["node"], entry["role"]) for entry in fleet["recovering_nodes"]} == {
        (f"nodes/{node}", "control-plane") for node in (REUSED, JOINED)
    }
    assert fleet["blocked_clusters"] == []

    for node in (REUSED, JOINED):
        token = servers.json("token", "create")["token"]
        servers.shell(node, f"cat > /var/lib/fairlead/join <<END\n{token}\nEND\ndocker restart fairlead-agent\n")
    wait_for_reports(servers, REUSED, JOINED)
    assert read_cluster(servers) == before
    print(servers.fairlead("status").output, servers.run("fleet", "confirm", "--yes"))

    servers.wait_until_ready()
    assert read_cluster(servers) == before
    assert servers.json("fleet", "show")["recovering_nodes"] == []
