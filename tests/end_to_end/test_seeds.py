"""In a zone of three nodes, one becomes the seed and serves images to the others. No node depends on the seed."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import pytest

from fairlead_cli.lab import network
from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.fleet_images import list_pull_sources, push_images
from fairlead_testing.lab.labs import run_lab
from fairlead_testing.lab.workloads import eventually

REGISTRY_IMAGE, PAUSE_IMAGE = "fairlead/registry:3.1.2", "registry.k8s.io/pause:3.10.2"


@pytest.fixture(scope="module")
def zone() -> Iterator[LabCluster]:
    with run_lab(Lab("zone", 3, zones=1), "--addons=none") as cluster:
        push_images(cluster, {"registry": REGISTRY_IMAGE, "pause": PAUSE_IMAGE})
        cluster.apply()
        yield cluster


def get_seed(zone: LabCluster) -> dict[str, str]:
    """Return the seed's `node` name and its endpoint `at`. The endpoint is empty while the seed is not serving."""
    listing: dict[str, Any] = json.loads(zone.fairlead("images", "ls", "-o", "json").output)
    for seed in listing["seeds"]:
        return {"node": seed["node"].removeprefix("nodes/"), "at": seed["at"]}
    return {"node": "", "at": ""}


def wait_for_seed(zone: LabCluster, other_than: str = "") -> str:
    """Wait until a seed is serving, and return its node."""

    def is_serving() -> bool:
        seed = get_seed(zone)
        return bool(seed["at"]) and seed["node"] != other_than

    eventually(is_serving, "a seed is serving")
    return get_seed(zone)["node"]


def pull_pause_again(zone: LabCluster) -> dict[str, str]:
    """Remove the pause image from all nodes and prefetch it. Return the registry that each node pulled from."""
    start_times = {node: zone.shell(node, "date -u +%Y-%m-%dT%H:%M:%S.%N").strip() for node in zone.nodes}
    tags = "$(docker images --format '{{.Repository}}:{{.Tag}}' registry.k8s.io/pause)"  # plain tag and build tag
    for node in zone.nodes:
        # The agent keeps a copy.
        list_containers = f"rm -rf /var/lib/fairlead/images; docker ps -aq --filter ancestor={PAUSE_IMAGE}"
        zone.shell(node, f"{list_containers} | xargs -r docker rm -f || true; docker rmi -f {tags} || true")
    prefetched = zone.fairlead("images", "prefetch", "-f", str(zone.spec_file))
    assert (prefetched.ok, prefetched.errors) == (True, "")
    return {node: _read_pull_source(zone, node, start_times[node]) for node in zone.nodes}


def _read_pull_source(zone: LabCluster, node: str, since: str) -> str:
    log = zone.shell(node, f"docker logs --since {since}Z fairlead-agent 2>&1")
    [source] = list_pull_sources(log, PAUSE_IMAGE)
    return source


def test_all_nodes_of_the_zone_pull_from_the_seed(zone: LabCluster) -> None:
    node = wait_for_seed(zone)
    address = network.require_addresses(zone.lab).get_server_address(zone.nodes.index(node))
    assert pull_pause_again(zone) == dict.fromkeys(zone.nodes, f"{address}:7073")
    assert f"{node} in zone a ({address}:7073)" in zone.fairlead("images", "ls").errors


def test_seed_container_is_protected_and_recreated(zone: LabCluster) -> None:
    node = wait_for_seed(zone)
    refused = zone.fairlead("docker", "rm", "-f", "fairlead-seed", "--node", node)
    assert refused.code != 0
    assert "managed by Fairlead (seed" in refused.errors
    before = zone.shell(node, "docker inspect -f '{{.Id}}' fairlead-seed && docker rm -f fairlead-seed")
    controller = f"{network.require_addresses(zone.lab).host}:7072"
    assert controller in pull_pause_again(zone).values(), "without a seed, nodes pull from the controller"

    def is_recreated() -> bool:
        state = zone.shell(node, "docker inspect -f '{{.Id}} {{.State.Running}}' fairlead-seed || true")
        return "true" in state and state.split()[0] not in before

    eventually(is_recreated, "the seed runs again")


def test_seed_exposes_no_secrets(zone: LabCluster) -> None:
    node = wait_for_seed(zone)
    assert "PRIVATE" not in zone.shell(node, "docker inspect fairlead-seed; docker logs fairlead-seed 2>&1")
    modes = zone.shell(node, "stat -c %a /var/lib/fairlead/seed /var/lib/fairlead/seed/*").split()
    assert (modes[0], set(modes[1:])) == ("700", {"600"})


def test_another_node_becomes_seed_when_the_seed_node_fails(zone: LabCluster) -> None:
    first = wait_for_seed(zone)
    zone.shell(first, "docker stop fairlead-agent fairlead-seed")
    try:
        second = wait_for_seed(zone, other_than=first)
        others = [node for node in zone.nodes if node != first]
        assert second in others
    finally:
        zone.shell(first, "docker start fairlead-agent")
    eventually(
        lambda: get_seed(zone)["node"] == first and bool(get_seed(zone)["at"]), "the original seed is serving again"
    )
