"""A batch takes a fixed number of SQL statements, and text that PostgreSQL rejects is stored on every database."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

import pytest
from sqlalchemy import Engine, event

from fairlead_controller.dispatch.agent_updates import ObservationChange, write_unreachable_nodes, write_updates
from fairlead_controller.dispatch.handshake import AgentHello, HandshakeRequest, perform_handshakes, update_facts
from fairlead_controller.model.event import Event
from fairlead_controller.model.move import Move, MoveAction
from fairlead_controller.model.node import Claim, Node, NodeRole
from fairlead_controller.store.bulk import MAX_SQLITE_ROWS
from fairlead_controller.store.port import Repositories, Store
from fairlead_testing.controller.lab_cluster import build_lab_spec
from fairlead_wire.errors import Exists
from fairlead_wire.protocol.assignment import Assignment, Observation, Subject
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.task import TaskState
from fairlead_wire.security.audit_chain import AuditLine, ChainVerifier
from fairlead_wire.util.storable_text import clean_key

NOW = 1798445184.123456
LONG_KEY = hashlib.shake_128().hexdigest(4000)
"""Random text, because PostgreSQL compresses an index key before it applies the limit."""
HEALTHY = Observation(Subject.TASK, "etcd", "h", TaskState.HEALTHY, sequence=2**62, observed_ms=2**46)


def build_nodes(count: int) -> list[Node]:
    return [
        Node(f"n{n}", f"node-{n}", Facts(f"node-{n}", address=f"192.0.2.{n}"), enrolled_at=NOW) for n in range(count)
    ]


def build_claims(nodes: Sequence[Node]) -> list[Claim]:
    return [Claim(node.id, "lab", NodeRole.WORKER, int(node.id[1:])) for node in nodes]


def build_handshakes(nodes: Sequence[Node]) -> list[HandshakeRequest]:
    """Build handshakes that change each node's facts. Every second agent is ahead of the database."""
    return [
        HandshakeRequest(
            node.id, "key", AgentHello(replace(node.facts, resolvers=("198.51.100.53",)), "lab", 5 * (number % 2))
        )
        for number, node in enumerate(nodes)
    ]


BATCHES: dict[str, Callable[[Repositories, Sequence[Node]], object]] = {
    "nodes": lambda r, nodes: r.nodes.put_many(replace(node, leaves=True) for node in nodes),
    "claims": lambda r, nodes: (
        r.claims.remove_many([node.id for node in nodes]),
        r.claims.add_many(build_claims(nodes)),
    ),
    "moves": lambda r, nodes: r.moves.record("lab", "op", [Move(MoveAction.CLAIM, n.id, n.name) for n in nodes], NOW),
    "handshakes": lambda r, nodes: perform_handshakes(r, build_handshakes(nodes), NOW),
    "facts": lambda r, nodes: update_facts(r, [(n.id, replace(n.facts, kernel="6.18")) for n in nodes], NOW),
    "reports": lambda r, nodes: write_updates(r, [ObservationChange(n.id, None, HEALTHY) for n in nodes], NOW),
    "unreachable": lambda r, nodes: write_unreachable_nodes(r, {node.id: NOW for node in nodes}, NOW),
    "stored reports": lambda r, nodes: r.observations.list_for_nodes([node.id for node in nodes]),
}


async def count_statements(store: Store, work: Callable[[Repositories], object]) -> int:
    """Return the number of statements that `work` executes. Each row of an `executemany` counts as one."""
    counts: list[int] = []

    def record(connection: Any, cursor: Any, statement: str, parameters: Any, context: Any, many: bool) -> None:
        counts.append(len(parameters) if many else 1)

    def run_recorded(repositories: Repositories) -> None:
        event.listen(Engine, "before_cursor_execute", record)
        try:
            work(repositories)
        finally:
            event.remove(Engine, "before_cursor_execute", record)

    await store.write(run_recorded)
    return sum(counts)


async def test_statement_count_is_independent_of_batch_size(store: Store) -> None:
    nodes = build_nodes(42)

    def prepare(repositories: Repositories) -> None:
        repositories.clusters.add_revision(build_lab_spec(), "", {}, NOW)
        repositories.nodes.put_many(nodes)
        repositories.claims.add_many(build_claims(nodes))
        for node in nodes:
            repositories.assignments.put(node.id, Assignment("lab", node.name, 1))

    await store.write(prepare)
    for name, work in BATCHES.items():
        small = await count_statements(store, lambda r, work=work: work(r, nodes[:2]))
        large = await count_statements(store, lambda r, work=work: work(r, nodes[2:]))
        assert 0 < large <= min(small, 15), name


@pytest.mark.parametrize("count", [0, 3, MAX_SQLITE_ROWS + 3])
async def test_events_of_a_batch_keep_their_order_and_ids(store: Store, count: int) -> None:
    first = await store.write(lambda r: r.events.append(Event("test", "first"), NOW))
    events = [Event("test", f'{{"{number}", NULL}} \\ %s ?', cause_id=2**40) for number in range(count)]
    ids = await store.write(lambda r: r.events.append_many(events, NOW))
    stored = await store.read(lambda r: r.events.list_after(first.id, limit=2 * MAX_SQLITE_ROWS))
    assert list(stored) == [replace(item, id=event_id, at=NOW) for item, event_id in zip(events, ids, strict=True)]


async def test_two_nodes_of_a_batch_cannot_have_one_name(store: Store) -> None:
    first, second = build_nodes(2)
    with pytest.raises(Exists):
        await store.write(lambda r: r.nodes.put_many([first, replace(second, name=first.name)]))


async def test_node_that_connects_twice_in_a_batch_gets_two_epochs(store: Store) -> None:
    assert await store.write(lambda r: r.nodes.start_sessions(["a", "b", "a"], NOW)) == [1, 1, 2]
    await store.write(lambda r: r.nodes.set_last_seen({"a": 5, "b": 6.5}))
    assert await store.write(lambda r: r.nodes.start_sessions(["a"], NOW)) == [3]
    assert await store.read(lambda r: dict(r.nodes.get_last_seen())) == {"a": NOW, "b": 6.5}


async def test_resolver_loop_between_two_nodes_of_a_batch_is_detected(store: Store) -> None:
    first, second = nodes = build_nodes(2)
    await store.write(lambda r: r.nodes.put_many(nodes))
    reports = [
        (node.id, replace(node.facts, resolvers=(other.address,))) for node, other in ((first, second), (second, first))
    ]
    await store.write(lambda r: update_facts(r, reports, NOW))
    assert [node.facts.resolvers for node in await store.read(lambda r: r.nodes.all())] == [(second.address,), ()]


async def test_newest_observation_of_a_batch_is_stored_under_the_longest_name(store: Store) -> None:
    newest = replace(HEALTHY, name=clean_key(LONG_KEY), restarts=2**31 - 1)
    await store.write(lambda r: r.observations.put_many({"a": [replace(newest, restarts=0), newest], "b": [HEALTHY]}))
    assert await store.read(lambda r: r.observations.list_for_nodes(["a", "c"])) == {"a": [newest], "c": []}


async def test_event_text_is_cleaned(store: Store) -> None:
    await store.write(lambda r: r.events.append(Event("test", "a\0b\udcff", LONG_KEY, LONG_KEY, "\0"), NOW))
    [stored] = await store.read(lambda r: r.events.list_page())
    assert (stored.message, stored.component, stored.node) == ("a\ufffdb\ufffd", "\ufffd", clean_key(LONG_KEY))


async def test_audit_line_is_cleaned_before_it_is_hashed(store: Store) -> None:
    await store.write(lambda r: r.audit.append(AuditLine(principal=LONG_KEY, subject="a\0b\udcff"), NOW))
    lines, end = await store.read(lambda r: (r.audit.list_after(0), r.audit.get_chain_end()))
    verifier = ChainVerifier()
    verifier.verify_lines(lines)
    verifier.verify_end(end)
    assert (verifier.breaks, lines[0].subject) == ([], "a\ufffdb\ufffd")
