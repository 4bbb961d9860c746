"""How a node's record changes when its agent reports new host facts."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fairlead_controller.dispatch.host_updates import make_address_event, merge_facts
from fairlead_controller.model.node import Node, NodeRole
from fairlead_wire.protocol.facts import Facts

OLD, NEW, TUNNEL = "192.0.2.1", "192.0.2.9", "10.8.0.6"
CONTROL_PLANE, WORKER = NodeRole.CONTROL_PLANE, NodeRole.WORKER


def build_node(name: str = "web-1", address: str = OLD, *resolvers: str) -> Node:
    return Node(f"id-{name}", name, Facts(name, address=address, resolvers=resolvers))


ADDRESSES = [
    ("a free node uses the reported address", None, Facts("web-1", address=NEW), NEW),
    ("no address is reported", None, Facts("web-1"), OLD),
    ("a new lease, worker", WORKER, Facts("web-1", address=NEW, addresses=(NEW,)), NEW),
    ("a VPN came up, worker", WORKER, Facts("web-1", address=TUNNEL, addresses=(OLD, TUNNEL)), OLD),
    ("--address, worker", WORKER, Facts("web-1", address=NEW, addresses=(OLD, NEW), address_given=True), NEW),
    ("an older agent, worker", WORKER, Facts("web-1", address=NEW), OLD),
    ("a new lease, control plane", CONTROL_PLANE, Facts("web-1", address=NEW, addresses=(NEW,)), OLD),
]


@pytest.mark.parametrize(
    ("role", "facts", "address"), [row[1:] for row in ADDRESSES], ids=[row[0] for row in ADDRESSES]
)
def test_address_update_depends_on_node_role(role: NodeRole | None, facts: Facts, address: str) -> None:
    assert merge_facts(build_node(), facts, role, dict).address == address


def test_address_change_is_logged_once() -> None:
    before = build_node()
    moved = replace(before, facts=Facts("web-1", address=NEW, addresses=(NEW,)))
    event = make_address_event(before, moved, "prod")
    assert event is not None
    assert (event.kind, event.cluster, event.node) == ("node-address-changed", "prod", "web-1")
    assert OLD in event.message
    assert NEW in event.message
    address_lost = replace(before, facts=Facts("web-1", address=OLD, addresses=(NEW,)))
    event = make_address_event(before, address_lost, "prod")
    assert event is not None
    assert event.kind == "node-address-lost"
    assert make_address_event(address_lost, address_lost, "prod") is None
    assert make_address_event(before, before, "prod") is None


RESOLVERS = [
    ("ordinary ones", [], ("198.51.100.53", "127.0.0.1"), ("198.51.100.53", "127.0.0.1")),
    ("itself and another", [], (OLD, "198.51.100.53"), ("198.51.100.53",)),
    ("itself alone: who was asked before is asked on", [], (OLD,), ("203.0.113.53",)),
    ("none yet, as at a boot", [], (), ("203.0.113.53",)),
    ("a node that asks others", [build_node("dns", "192.0.2.2", "198.51.100.53")], ("192.0.2.2",), ("192.0.2.2",)),
    ("a node that asks this one", [build_node("dns", "192.0.2.2", OLD)], ("192.0.2.2",), ("203.0.113.53",)),
    (
        "a circle of three",
        [build_node("dns", "192.0.2.2", "192.0.2.3"), build_node("far", "192.0.2.3", OLD, "198.51.100.53")],
        ("192.0.2.2", "198.51.100.53"),
        ("198.51.100.53",),
    ),
]


@pytest.mark.parametrize(
    ("others", "reported_resolvers", "known"), [row[1:] for row in RESOLVERS], ids=[row[0] for row in RESOLVERS]
)
def test_coredns_never_forwards_to_itself(
    others: list[Node], reported_resolvers: tuple[str, ...], known: tuple[str, ...]
) -> None:
    node = build_node("web-1", OLD, "203.0.113.53")
    resolvers_by_address = {other.address: other.facts.resolvers for other in (node, *others)}
    reported = Facts("web-1", address=OLD, resolvers=reported_resolvers, stub_resolvers=("127.0.0.53",))
    facts = merge_facts(node, reported, WORKER, lambda: resolvers_by_address)
    assert facts.resolvers == known
    assert bool(facts.stub_resolvers) == (known == reported_resolvers), (
        "the stub is used only if all its servers are usable"
    )


def test_two_nodes_do_not_forward_dns_in_a_loop() -> None:
    """This happens when DHCP gives every server the cluster's own DNS addresses."""
    addresses = ("192.0.2.1", "192.0.2.2")
    nodes = {
        name: build_node(name, address, "203.0.113.53") for name, address in zip(("one", "two"), addresses, strict=True)
    }
    for _ in range(3):
        for name, node in nodes.items():
            facts = Facts(name, address=node.address, resolvers=addresses)
            resolvers = {other.address: other.facts.resolvers for other in nodes.values()}
            nodes[name] = replace(node, facts=merge_facts(node, facts, WORKER, lambda resolvers=resolvers: resolvers))  # type: ignore[misc]
    assert [node.facts.resolvers for node in nodes.values()] == [("192.0.2.2",), ("203.0.113.53",)]
