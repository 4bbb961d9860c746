"""A controller restored from a backup that does not have two of the three control plane nodes."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from fairlead_cli.bringup.processes import run_checked
from fairlead_cli.bringup.wait import wait_until
from fairlead_cli.lab import network, product_cli
from fairlead_cli.lab.controller import process
from fairlead_testing.lab.bare_servers import APPLY_TIMEOUT_SECONDS, BareServers, run_bare_servers
from fairlead_testing.lab.busy_cluster import apply_control_plane, list_voting_members, wait_until_ready

pytestmark = [
    pytest.mark.filterwarnings("ignore:subprocess .* is still running:ResourceWarning"),
]
NAME = "amnesia"
KEPT, REUSED, REPLACED, JOINED = (f"{NAME}-{number}" for number in range(1, 5))
CONTROL_PLANE = [KEPT, REUSED, JOINED]


@pytest.fixture(scope="module")
def servers() -> Iterator[BareServers]:
    with run_bare_servers(NAME, 4) as servers:
        servers.join(KEPT, REUSED, REPLACED)
        apply_control_plane(servers, "{count: 3}")
        yield servers


def run_fairlead(servers: BareServers, *args: str) -> str:
    result = servers.fairlead(*args, timeout=APPLY_TIMEOUT_SECONDS)
    assert result.ok, result.output + result.errors
    return result.output


def run_controller(servers: BareServers, *args: str) -> None:
    command = [
        str(product_cli.find_executable("fairlead-controller")),
        *args,
        "--data",
        str(servers.lab.controller_data),
    ]
    run_checked(command, timeout=120, advice="See its output")


def wait_for_reports(servers: BareServers, *nodes: str) -> None:
    def have_reported() -> bool:
        reported = {entry["node"] for entry in servers.json("fleet", "show")["ahead_nodes"] if entry["told"]}
        return reported == {f"nodes/{node}" for node in nodes}

    wait_until(
        have_reported,
        description="the agents report",
        timeout=180,
        advice=lambda: run_fairlead(servers, "fleet", "show"),
    )


def read_cluster(servers: BareServers) -> tuple[object, ...]:
    """Return everything that a restore must not change."""
    columns = "custom-columns=N:.metadata.name,U:.metadata.uid,L:.metadata.labels,C:.spec.podCIDR"
    slices = ("endpointslices", "--namespace=kube-system", "--selector=kubernetes.io/service-name=kube-dns")
    return (
        servers.kubectl("get", "nodes", "--output", columns),
        servers.kubectl("get", *slices, "--output", columns),
        list_voting_members(servers, KEPT),
        [servers.shell(node, "docker ps -aq --filter label=fairlead.component | sort") for node in CONTROL_PLANE],
    )


def test_control_plane_nodes_that_joined_after_the_backup_are_kept(servers: BareServers, tmp_path: Path) -> None:
    run_controller(servers, "backup", "--out", str(tmp_path / "backup.db"))
    servers.destroy_server(REPLACED)
    servers.join(JOINED)
    servers.replace_failed_node(REPLACED)
    servers.destroy_server(REUSED)
    run_fairlead(servers, "node", "forget", REUSED, "--yes", REUSED)
    servers.recreate_destroyed_servers()
    servers.join(REUSED)
    apply_control_plane(servers, "{count: 3}")
    wait_until_ready(servers, APPLY_TIMEOUT_SECONDS)
    before = read_cluster(servers)
    assert list((servers.lab.controller_data / "backups").glob("change-*.db"))

    assert process.stop_controller(servers.lab)
    run_controller(servers, "restore", "--from", str(tmp_path / "backup.db"))
    process.start_controller(servers.lab, network.require_addresses(servers.lab))
    wait_for_reports(servers, KEPT)
    print(run_fairlead(servers, "fleet", "confirm", "--yes"))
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
    print(servers.fairlead("status").output, run_fairlead(servers, "fleet", "confirm", "--yes"))

    wait_until_ready(servers, APPLY_TIMEOUT_SECONDS)
    assert read_cluster(servers) == before
    assert servers.json("fleet", "show")["recovering_nodes"] == []
