"""In a zone of three nodes, one becomes the seed and serves images to the others. No node depends on the seed."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import pytest

from fairlead_cli.bringup.wait import wait_until
from fairlead_cli.lab import network
from fairlead_cli.lab.names import Lab
from fairlead_cli.lab.spec import prepare_spec

from .conftest import RunningLab, lab_command, list_pull_sources, push_images

REGISTRY_IMAGE, PAUSE_IMAGE = "fairlead/registry:3.1.2", "registry.k8s.io/pause:3.10.2"
WAIT_TIMEOUT_SECONDS, PREFETCH_TIMEOUT_SECONDS, APPLY_TIMEOUT_SECONDS = 120.0, 180.0, 300.0


@pytest.fixture(scope="module")
def zone() -> Iterator[RunningLab]:
    running_lab = RunningLab(Lab("zone", 3, zones=1))
    result = lab_command("up", "--name", "zone", "--servers", "3", "--zones", "1", "--addons", "none")
    assert result.returncode == 0, result.stdout + result.stderr
    push_images(running_lab, {"registry": REGISTRY_IMAGE, "pause": PAUSE_IMAGE})
    pinned = running_lab.fairlead("apply", "-f", str(prepare_spec(running_lab.lab)), timeout=APPLY_TIMEOUT_SECONDS)
    assert pinned.ok, pinned.errors
    yield running_lab
    lab_command("down", "--name", "zone")


def get_seed(zone: RunningLab) -> dict[str, str]:
    """Return the seed's `node` name and its endpoint `at`. The endpoint is empty while the seed is not serving."""
    listing: dict[str, Any] = json.loads(zone.fairlead("images", "ls", "-o", "json").output)
    for seed in listing["seeds"]:
        return {"node": seed["node"].removeprefix("nodes/"), "at": seed["at"]}
    return {"node": "", "at": ""}


def wait_for_seed(zone: RunningLab, other_than: str = "") -> str:
    """Wait until a seed is serving, and return its node."""

    def is_serving() -> bool:
        seed = get_seed(zone)
        return bool(seed["at"]) and seed["node"] != other_than

    wait_until(
        is_serving,
        description="a seed is serving",
        timeout=WAIT_TIMEOUT_SECONDS,
        advice=lambda: zone.fairlead("events").output,
    )
    return get_seed(zone)["node"]


def pull_pause_again(zone: RunningLab) -> dict[str, str]:
    """Remove the pause image from all nodes and prefetch it. Return the registry that each node pulled from."""
    start_times = {node: zone.on_server("date -u +%Y-%m-%dT%H:%M:%S.%N", node=node).strip() for node in zone.lab.nodes}
    tags = "$(docker images --format '{{.Repository}}:{{.Tag}}' registry.k8s.io/pause)"  # plain tag and build tag
    for node in zone.lab.nodes:
        # The agent keeps a copy.
        list_containers = f"rm -rf /var/lib/fairlead/images; docker ps -aq --filter ancestor={PAUSE_IMAGE}"
        zone.on_server(f"{list_containers} | xargs -r docker rm -f; docker rmi -f {tags}; true", node=node)
    prefetched = zone.fairlead(
        "images", "prefetch", "-f", str(prepare_spec(zone.lab)), timeout=PREFETCH_TIMEOUT_SECONDS
    )
    assert (prefetched.ok, prefetched.errors) == (True, "")
    return {node: _read_pull_source(zone, node, start_times[node]) for node in zone.lab.nodes}


def _read_pull_source(zone: RunningLab, node: str, since: str) -> str:
    log = zone.on_server(f"docker logs --since {since}Z fairlead-agent 2>&1", node=node)
    [source] = list_pull_sources(log, PAUSE_IMAGE)
    return source


def test_all_nodes_of_the_zone_pull_from_the_seed(zone: RunningLab) -> None:
    node = wait_for_seed(zone)
    address = network.require_addresses(zone.lab).get_server_address(zone.lab.nodes.index(node))
    assert pull_pause_again(zone) == dict.fromkeys(zone.lab.nodes, f"{address}:7073")
    assert f"{node} in zone a ({address}:7073)" in zone.fairlead("images", "ls").errors


def test_seed_container_is_protected_and_recreated(zone: RunningLab) -> None:
    node = wait_for_seed(zone)
    refused = zone.fairlead("docker", "rm", "-f", "fairlead-seed", "--node", node)
    assert refused.code != 0
    assert "managed by Fairlead (seed" in refused.errors
    before = zone.on_server("docker inspect -f '{{.Id}}' fairlead-seed && docker rm -f fairlead-seed", node=node)
    controller = f"{network.require_addresses(zone.lab).host}:7072"
    assert controller in pull_pause_again(zone).values(), "without a seed, nodes pull from the controller"

    def is_recreated() -> bool:
        state = zone.on_server("docker inspect -f '{{.Id}} {{.State.Running}}' fairlead-seed || true", node=node)
        return "true" in state and state.split()[0] not in before

    wait_until(
        is_recreated,
        description="the seed runs again",
        timeout=WAIT_TIMEOUT_SECONDS,
        advice=lambda: zone.on_server("docker ps -a"),
    )


def test_seed_exposes_no_secrets(zone: RunningLab) -> None:
    node = wait_for_seed(zone)
    assert "PRIVATE" not in zone.on_server("docker inspect fairlead-seed; docker logs fairlead-seed 2>&1", node=node)
    modes = zone.on_server("stat -c %a /var/lib/fairlead/seed /var/lib/fairlead/seed/*", node=node).split()
    assert (modes[0], set(modes[1:])) == ("700", {"600"})


def test_another_node_becomes_seed_when_the_seed_node_fails(zone: RunningLab) -> None:
    first = wait_for_seed(zone)
    zone.on_server("docker stop fairlead-agent fairlead-seed", node=first)
    try:
        second = wait_for_seed(zone, other_than=first)
        others = [node for node in zone.lab.nodes if node != first]
        assert second in others
    finally:
        zone.on_server("docker start fairlead-agent", node=first)
    wait_until(
        lambda: get_seed(zone)["node"] == first and bool(get_seed(zone)["at"]),
        description="the original seed is serving again",
        timeout=WAIT_TIMEOUT_SECONDS,
        advice=lambda: zone.fairlead("events").output,
    )
