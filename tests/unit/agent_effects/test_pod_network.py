"""Connectivity checks between two nodes in network namespaces.

The tests use real interfaces, routes, firewall rules and sockets.
"""

from __future__ import annotations

import asyncio
import os
import socket
import struct
import threading
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from fairlead_agent.effects import HostFailure
from fairlead_agent.pod_network.endpoint import LISTEN_BACKLOG, PodNetworkEndpoint
from fairlead_agent.pod_network.link import INTERFACE
from fairlead_agent.pod_network.probes import NO_OUTSIDE_NAMES, TIMEOUT_SECONDS
from fairlead_testing.network_namespace import Namespace, create_namespace
from fairlead_wire.protocol.assignment import CONNECTIVITY_CHECK_PORT, Question, QuestionKind

NODES, PODS = ("192.0.2.1", "192.0.2.2"), ("10.42.0.254", "10.42.1.254")
HOST_RESOLVER = f"127.9.{os.getpid() // 250 % 250}.{os.getpid() % 250 + 1}"
NAME = "kubernetes.default.svc.cluster.local"


def bind_udp_socket(address: str, port: int) -> socket.socket:
    udp_socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
    udp_socket.bind((address, port))
    return udp_socket


@pytest.fixture
def nodes() -> Iterator[tuple[Namespace, Namespace]]:
    """Two nodes connected by a veth pair. Each forwards packets and has a route to the other's pods."""
    with create_namespace() as first, create_namespace() as second:
        for node in (first, second):
            node.run("sysctl", "-qw", "net.ipv4.ip_forward=1")
        first.run(*["ip", "link", "add", "cable", "type", "veth", "peer", "name", "cable", "netns"], second.name)
        for node, index, peer_index in ((first, 0, 1), (second, 1, 0)):
            node.run("ip", "address", "add", f"{NODES[index]}/24", "dev", "cable")
            node.run("ip", "link", "set", "dev", "cable", "up")
            node.run("ip", "route", "add", f"{PODS[peer_index]}/32", "via", NODES[peer_index])
        yield first, second


async def list_host_resolvers() -> tuple[str, ...]:
    return (HOST_RESOLVER,)


@pytest.fixture
async def places(nodes: tuple[Namespace, Namespace]) -> AsyncIterator[tuple[PodNetworkEndpoint, PodNetworkEndpoint]]:
    first, second = (PodNetworkEndpoint(list_host_resolvers, node.prefix) for node in nodes)
    await first.set_pod_address(PODS[0])
    await second.set_pod_address(PODS[1])
    yield first, second
    first.close()
    second.close()


@asynccontextmanager
async def serve_dns(server_socket: socket.socket, code: int, identity: str = "") -> AsyncIterator[None]:
    """Run a DNS server that responds to every query with the given response code and NSID."""
    loop, name = asyncio.get_running_loop(), identity.encode()

    async def serve() -> None:
        while True:
            query, sender = await loop.sock_recvfrom(server_socket, 512)
            question_section = query[12 : query.index(b"\0", 12) + 5]
            option = struct.pack("!HH", 3, len(name)) + name
            header = query[:2] + struct.pack("!5H", 0x8180 | code, 1, 0, 0, 1)
            record = b"\0" + struct.pack("!HHIH", 41, 1232, 0, len(option)) + option
            await loop.sock_sendto(server_socket, header + question_section + record, sender)

    with server_socket:
        task = asyncio.create_task(serve())
        yield
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


def build_connect_check(host: str, port: int = CONNECTIVITY_CHECK_PORT) -> Question:
    return Question("q", QuestionKind.CONNECT, PODS[0], host, port)


async def run_one_check(endpoint: PodNetworkEndpoint, check: Question) -> tuple[bool, str]:
    result = (await endpoint.run_checks([check]))[check.name]
    return result.healthy, result.message


async def test_cross_node_check_fails_while_firewall_drops_packets(
    nodes: tuple[Namespace, Namespace], places: tuple[PodNetworkEndpoint, PodNetworkEndpoint]
) -> None:
    check = build_connect_check(PODS[1])
    assert await run_one_check(places[0], check) == (True, "")
    nodes[0].run("iptables", "-P", "FORWARD", "DROP")
    assert await run_one_check(places[0], check) == (False, f"no response from {PODS[1]}:{CONNECTIVITY_CHECK_PORT}")
    nodes[0].run("iptables", "-P", "FORWARD", "ACCEPT")
    assert await run_one_check(places[0], check) == (True, "")


async def test_checks_run_concurrently(
    nodes: tuple[Namespace, Namespace], places: tuple[PodNetworkEndpoint, PodNetworkEndpoint]
) -> None:
    nodes[0].run("iptables", "-P", "FORWARD", "DROP")
    checks = [replace(build_connect_check(PODS[1]), name=str(number)) for number in range(20)]
    async with asyncio.timeout(TIMEOUT_SECONDS * 1.5):
        assert not any(result.healthy for result in (await places[0].run_checks(checks)).values())


async def test_checked_server_never_has_to_accept_a_connection(
    nodes: tuple[Namespace, Namespace], places: tuple[PodNetworkEndpoint, PodNetworkEndpoint]
) -> None:
    """Servers log every accepted connection that sends no data."""
    with nodes[1].call(lambda: socket.create_server(("", 10250))) as listener:
        listener.setblocking(False)
        assert await run_one_check(places[0], build_connect_check(NODES[1], 10250)) == (True, "")
        with pytest.raises(BlockingIOError):
            listener.accept()


async def test_pending_connections_are_drained_each_round(
    nodes: tuple[Namespace, Namespace], places: tuple[PodNetworkEndpoint, PodNetworkEndpoint]
) -> None:
    def open_connections() -> None:
        for _ in range(LISTEN_BACKLOG // 2):
            socket.create_connection((PODS[1], CONNECTIVITY_CHECK_PORT), timeout=5).close()

    for _ in range(4):
        nodes[1].call(open_connections)
        await places[1].run_checks([])


async def test_connection_failure_reports_its_cause(
    nodes: tuple[Namespace, Namespace], places: tuple[PodNetworkEndpoint, PodNetworkEndpoint]
) -> None:
    nodes[0].run("ip", "route", "add", "unreachable", "198.51.100.0/24")
    assert await run_one_check(places[0], build_connect_check(NODES[1], 9)) == (
        False,
        f"{NODES[1]}:9 refused the connection",
    )
    assert await run_one_check(places[0], build_connect_check("198.51.100.1", 9)) == (
        False,
        "cannot connect to 198.51.100.1:9: No route to host",
    )


async def test_check_without_source_runs_from_host_network() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        check = replace(build_connect_check("127.0.0.1", port), source="")
        assert await run_one_check(PodNetworkEndpoint(list_host_resolvers), check) == (True, "")
    assert await run_one_check(PodNetworkEndpoint(list_host_resolvers), check) == (
        False,
        f"127.0.0.1:{port} refused the connection",
    )


@pytest.mark.parametrize(
    ("code", "identity", "wanted", "problem"),
    [
        (0, "", "", ""),
        (3, "", "", ""),
        (2, "", "", f"SERVFAIL for {NAME}"),
        (5, "", "", f"REFUSED for {NAME}"),
        (0, "node-1/ab12", "node-1/ab12", ""),
        (0, "node-1/0000", "node-1/ab12", "outdated"),
        (0, "", "node-1/ab12", "outdated"),
    ],
)
async def test_dns_check_verifies_response_code_and_identity(
    code: int,
    identity: str,
    wanted: str,
    problem: str,
    nodes: tuple[Namespace, Namespace],
    places: tuple[PodNetworkEndpoint, PodNetworkEndpoint],
) -> None:
    check = Question("dns", QuestionKind.RESOLVE, PODS[0], NODES[0], 53, NAME, wanted)
    async with serve_dns(nodes[0].call(lambda: bind_udp_socket("", 53)), code, identity):
        healthy, message = await run_one_check(places[0], check)
    if problem:
        assert not healthy
        assert NODES[0] in message
        assert problem in message
    else:
        assert (healthy, message) == (True, "")


@pytest.mark.parametrize(
    ("cluster", "own", "expected"),
    [
        (0, 2, (True, "")),
        (3, 2, (True, "")),
        (2, 3, (False, f"DNS server {NODES[0]} returned SERVFAIL for example.org")),
        (2, 2, (True, NO_OUTSIDE_NAMES)),
    ],
)
async def test_external_name_check_fails_only_if_host_resolves_it(
    cluster: int,
    own: int,
    expected: tuple[bool, str],
    nodes: tuple[Namespace, Namespace],
    places: tuple[PodNetworkEndpoint, PodNetworkEndpoint],
) -> None:
    check = Question("outside", QuestionKind.RESOLVE_OUTSIDE, PODS[0], NODES[0], 53, "example.org")
    async with (
        serve_dns(nodes[0].call(lambda: bind_udp_socket("", 53)), cluster),
        serve_dns(bind_udp_socket(HOST_RESOLVER, 53), own),
    ):
        assert await run_one_check(places[0], check) == expected


async def test_closed_endpoint_leaves_nothing_behind(nodes: tuple[Namespace, Namespace]) -> None:
    """This applies both when the address is released and when the agent exits without releasing it."""
    before, threads = nodes[0].run("ip", "-o", "address"), threading.active_count()
    routes = nodes[0].run("ip", "route")
    endpoint = PodNetworkEndpoint(list_host_resolvers, nodes[0].prefix)
    await endpoint.set_pod_address(PODS[0])
    assert INTERFACE in nodes[0].run("ip", "route")
    await endpoint.set_pod_address("")
    assert nodes[0].run("ip", "-o", "address") == before
    await endpoint.set_pod_address(PODS[0])
    endpoint.close()
    deadline = time.monotonic() + 20
    while INTERFACE in nodes[0].run("ip", "-o", "link") or threading.active_count() > threads:
        assert time.monotonic() < deadline
    assert nodes[0].run("ip", "route") == routes


async def test_new_agent_takes_over_endpoint_of_previous_agent(nodes: tuple[Namespace, Namespace]) -> None:
    old_endpoint, new_endpoint = (PodNetworkEndpoint(list_host_resolvers, nodes[0].prefix) for _ in range(2))
    await old_endpoint.set_pod_address(PODS[0])
    await new_endpoint.set_pod_address(PODS[0])
    old_endpoint.close()
    assert await run_one_check(new_endpoint, build_connect_check(PODS[0])) == (True, "")
    new_endpoint.close()


async def test_address_used_by_pod_is_not_taken(nodes: tuple[Namespace, Namespace]) -> None:
    nodes[0].run(*["ip", "link", "add", "vethpod", "type", "veth", "peer", "name", "other"])
    nodes[0].run(*["ip", "link", "set", "vethpod", "up"])
    nodes[0].run("ip", "route", "add", f"{PODS[0]}/32", "dev", "vethpod")
    routes, threads = nodes[0].run("ip", "route"), threading.active_count()
    endpoint = PodNetworkEndpoint(list_host_resolvers, nodes[0].prefix)
    with pytest.raises(HostFailure, match=f"{PODS[0]} .*existing pod"):
        await endpoint.set_pod_address(PODS[0])
    assert nodes[0].run("ip", "route") == routes
    assert threading.active_count() == threads
    nodes[0].run("ip", "link", "delete", "vethpod")
    await endpoint.set_pod_address(PODS[0])
    endpoint.close()


async def test_externally_deleted_interface_is_reported(
    nodes: tuple[Namespace, Namespace], places: tuple[PodNetworkEndpoint, PodNetworkEndpoint]
) -> None:
    nodes[0].run("ip", "link", "delete", INTERFACE)
    with pytest.raises(HostFailure, match=f"cannot use .*{INTERFACE}"):
        await places[0].run_checks([build_connect_check(PODS[1])])
    await places[0].set_pod_address(PODS[0])
    assert await run_one_check(places[0], build_connect_check(PODS[1])) == (True, "")


@pytest.mark.parametrize("address", ["10.42.0.254/24", "10.42.0.254\nlink delete cable", "fd00::1/64"])
async def test_invalid_address_is_rejected_before_any_command(address: str, nodes: tuple[Namespace, Namespace]) -> None:
    with pytest.raises(HostFailure, match="IP address"):
        await PodNetworkEndpoint(list_host_resolvers, nodes[0].prefix).set_pod_address(address)


async def test_dual_stack_endpoints_connect_over_both_families(
    nodes: tuple[Namespace, Namespace], places: tuple[PodNetworkEndpoint, PodNetworkEndpoint]
) -> None:
    pods = ("fd42::fffe", "fd42:0:0:1::fffe")
    for index, node in enumerate(nodes):
        node.run("sysctl", "-qw", "net.ipv6.conf.all.forwarding=1", "net.ipv6.conf.default.accept_dad=0")
        node.run("ip", "address", "add", f"fe80::a{index}/64", "dev", "cable", "nodad")
        node.run("ip", "route", "add", pods[1 - index], "via", f"fe80::a{1 - index}", "dev", "cable")
        await places[index].set_pod_address(f"{PODS[index]},{pods[index]}")
    checks = [
        Question(source, QuestionKind.CONNECT, source, target, CONNECTIVITY_CHECK_PORT)
        for source, target in (PODS, pods)
    ]
    results = await places[0].run_checks(checks)
    assert [result.healthy for result in results.values()] == [True, True], results
