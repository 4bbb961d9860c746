"""What the controller sends to an agent, depending on the assignment that the agent reports."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

import pytest

from fairlead_controller.dispatch.handshake import (
    AgentHello,
    HandshakeRequest,
    NewestAssignment,
    SyncBaseline,
    choose_baseline,
    perform_handshakes,
)
from fairlead_controller.model.fleet import FleetRecord
from fairlead_controller.model.node import Claim, Node, NodeRole
from fairlead_controller.store.assignment_version import AssignmentVersion
from fairlead_controller.wiring.ports import Clock
from fairlead_testing.controller.lab_cluster import accept_revision, build_lab_spec
from fairlead_testing.controller.memory_store import MemoryStore, create_deterministic_random
from fairlead_wire.errors import Denied
from fairlead_wire.protocol.facts import Facts

CLOCK = Clock(lambda: 1000.0, create_deterministic_random())
NEWEST = NewestAssignment("lab", AssignmentVersion(5))


def build_hello(cluster: str, revision: int, generation: int = 1) -> AgentHello:
    return AgentHello(Facts("node-1"), cluster, revision, generation)


@pytest.mark.parametrize(
    ("greeted", "expected"),
    [
        (build_hello("lab", 5), SyncBaseline(NEWEST.version)),
        (build_hello("lab", 4), SyncBaseline()),
        (build_hello("other", 4), SyncBaseline()),
        (build_hello("", 0), SyncBaseline()),
    ],
    ids=["holds the newest", "behind", "behind, of an earlier cluster", "holds nothing"],
)
def test_agent_that_is_not_ahead_gets_full_assignment_or_increment(greeted: AgentHello, expected: SyncBaseline) -> None:
    assert choose_baseline(NEWEST, greeted, generation=1) == expected


@pytest.mark.parametrize(
    "greeted",
    [
        build_hello("lab", 6),
        build_hello("other", 5),
        build_hello("lab", 5, generation=2),
        build_hello("", 0, generation=2),
    ],
)
def test_an_agent_that_is_ahead_is_sent_nothing(greeted: AgentHello) -> None:
    assert choose_baseline(NEWEST, greeted, generation=1).objection


def test_empty_database_does_not_clear_agent_assignment() -> None:
    assert (
        "only revision 0"
        in choose_baseline(NewestAssignment("", AssignmentVersion(0)), build_hello("lab", 3), generation=1).objection
    )


@pytest.fixture
def store() -> MemoryStore:
    store = MemoryStore()
    node = Node("n1", "node-1", Facts("node-1", address="192.0.2.1"))
    store.now(lambda repositories: repositories.nodes.put(node))
    store.now(lambda repositories: repositories.fleets.put(FleetRecord("f", 3, "a:1", "a:2", 0.0)))
    return store


def test_unassigned_node_takes_reported_address(store: MemoryStore) -> None:
    result = store.now(
        lambda repositories: perform_handshakes(
            repositories, [HandshakeRequest("n1", "k", AgentHello(Facts("node-1", address="192.0.2.9")))], 1.0
        )[0]
    )
    assert (result.node.address, result.generation, result.epoch) == ("192.0.2.9", 3, 1)


def test_control_plane_node_keeps_its_address(store: MemoryStore) -> None:
    store.now(lambda repositories: accept_revision(repositories, build_lab_spec(), CLOCK))
    store.now(lambda repositories: repositories.claims.add(Claim("n1", "lab", NodeRole.CONTROL_PLANE, 0)))
    result = store.now(
        lambda repositories: perform_handshakes(
            repositories,
            [HandshakeRequest("n1", "k", AgentHello(Facts("node-1", kernel="6.1", address="192.0.2.9")))],
            1.0,
        )[0]
    )
    assert (result.node.address, result.node.facts.kernel) == ("192.0.2.1", "6.1")
    assert result.clusters == {"lab"}


def test_resolvers_that_would_loop_to_coredns_are_ignored(store: MemoryStore) -> None:
    store.now(lambda repositories: accept_revision(repositories, build_lab_spec(), CLOCK))
    store.now(lambda repositories: repositories.claims.add(Claim("n1", "lab", NodeRole.WORKER, 0)))
    results = []
    for resolvers in (("198.51.100.53",), ("10.96.0.10",), ("192.0.2.1",)):
        facts = Facts("node-1", address="192.0.2.1", resolvers=resolvers)
        results.extend(
            store.now(partial(perform_handshakes, handshakes=[HandshakeRequest("n1", "k", AgentHello(facts))], now=1.0))
        )
    assert [result.node.facts.resolvers for result in results] == [("198.51.100.53",)] * 3


def test_docker_facts_are_kept_while_docker_is_down(store: MemoryStore) -> None:
    facts = replace(Facts("node-1", address="192.0.2.1"), docker_version="29.1", docker_api="1.52")
    facts = replace(facts, docker_root="/srv/docker", cgroup_driver="systemd", live_restore=True)
    result = store.now(
        lambda repositories: perform_handshakes(repositories, [HandshakeRequest("n1", "k", AgentHello(facts))], 1.0)[0]
    )
    assert result.node.facts == facts
    without_docker = store.now(
        lambda repositories: perform_handshakes(
            repositories, [HandshakeRequest("n1", "k", AgentHello(Facts("node-1", kernel="6.18")))], 1.0
        )[0]
    )
    assert without_docker.node.facts == replace(facts, kernel="6.18")
    newer = replace(facts, docker_version="30.0", cgroup_driver="cgroupfs", live_restore=False)
    assert (
        store.now(
            lambda repositories: perform_handshakes(
                repositories, [HandshakeRequest("n1", "k", AgentHello(newer))], 1.0
            )[0]
        ).node.facts
        == newer
    )


def test_revoked_node_is_denied(store: MemoryStore) -> None:
    node = store.now(lambda repositories: repositories.nodes.get("n1"))
    assert node is not None
    store.now(lambda repositories: repositories.nodes.put(replace(node, revoked=True)))
    with pytest.raises(Denied):
        store.now(
            lambda repositories: perform_handshakes(
                repositories, [HandshakeRequest("n1", "k", build_hello("", 0))], 1.0
            )[0]
        )
