"""Chooses the addresses of the controller and of new nodes, and tests that they lead to the right servers.

An agent uses the address from which its server reaches the controller, so the controller's address selects the network
for all nodes. Routes decide which addresses are tested, because a server with a /32 address has no subnet.

Providers give the same private subnet to many customers, so a response does not identify a server. The first server
therefore connects to the SSH port of each other server, and both must list the same connection. That also shows that
nothing translates the addresses, which the node firewall relies on.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from enum import Enum, auto
from functools import cache
from typing import TypeVar

from fairlead.api.v1 import nodes_pb2
from fairlead_cli.bringup.steps import MAX_PARALLEL_STEPS, cancel_on_exit
from fairlead_cli.install.addresses import is_alias, is_private, list_private_addresses
from fairlead_cli.install.checks import Failure
from fairlead_cli.install.facts import Server
from fairlead_wire.errors import Invalid
from fairlead_wire.util.hosts import split_address

ADDRESS_CHECK = "address"
_UNTESTED = "untested"
T = TypeVar("T")


class _Result(Enum):
    """The result of a connection from the first server to another server's node address."""

    CONFIRMED = auto()
    NO_CONNECTION = auto()
    MISMATCH = auto()
    UNTESTED = auto()


@dataclass(frozen=True)
class Network:
    """The controller's address, and the servers with their node addresses.

    `remarks` explain why a private network is not used. `failures` are addresses that would not work.
    """

    controller: str
    servers: Sequence[Server]
    remarks: Sequence[str] = ()
    failures: Sequence[Failure] = ()


def choose_network(servers: Sequence[Server], address: str = "") -> Network:
    """Return the network of a new fleet, whose controller is on the first server. `address` is the user's choice."""
    first = servers[0]
    candidates = [] if address else list_private_addresses(first)
    default = address or _get_default_address(first)
    if len(servers) == 1:
        return Network(default, _route_to(servers, default), _suggest_private_address(first, candidates, default))

    tests = _AddressTests(servers)
    remarks = []
    for candidate in candidates:
        if not _is_shared(tests.route_to(candidate)):
            continue
        unconfirmed = tests.list_unconfirmed(candidate)
        if not unconfirmed:
            return Network(candidate, tests.route_to(candidate))
        if candidate != default and not is_alias(first, candidate):
            remarks.append(_describe_unused_network(first, candidate, unconfirmed))

    failures = [_describe_mismatch(first, server) for server in tests.list_mismatched(default)]
    # With a floating IP address, SSH arrives at an address from which the server does not send.
    own_address = first.facts.address
    may_be_floating = bool(failures) and not address and bool(own_address)
    if may_be_floating and not tests.list_unconfirmed(own_address):
        return Network(own_address, tests.route_to(own_address), remarks)
    return Network(default, tests.route_to(default), remarks, failures)


class _AddressTests:
    """Tests candidates for the controller's address. Each test runs only once, because it uses SSH."""

    def __init__(self, servers: Sequence[Server]) -> None:
        self.route_to = cache(lambda candidate: _route_to(servers, candidate))
        self._test = cache(lambda candidate: _test_connections(self.route_to(candidate)))

    def list_unconfirmed(self, candidate: str) -> list[str]:
        """Return the names of the servers that did not confirm a connection from the first server."""
        return [server.host.name for server, result in self._test(candidate) if result is not _Result.CONFIRMED]

    def list_mismatched(self, candidate: str) -> list[Server]:
        """Return the servers whose node address leads to another machine or through NAT."""
        return [server for server, result in self._test(candidate) if result is _Result.MISMATCH]


def _get_default_address(server: Server) -> str:
    """Return the address on which SSH arrived, or the server's own address if that one is an alias."""
    if is_alias(server, server.address) and server.facts.address:
        return server.facts.address
    return server.address


def _suggest_private_address(server: Server, candidates: Sequence[str], chosen: str) -> list[str]:
    """Return a remark for a single server that has an unused private address."""
    unused = [candidate for candidate in candidates if not is_alias(server, candidate)]
    if not unused or is_private(chosen):
        return []
    return [f"If later nodes will share a private network, add `--address {unused[0]}`."]


def _describe_unused_network(first: Server, candidate: str, unconfirmed: Sequence[str]) -> str:
    return (
        f"The private network of {candidate} is not used, because a test connection from {first.host.name} to the SSH "
        f"port of {', '.join(unconfirmed)} was not confirmed. To use it anyway, add `--address {candidate}`."
    )


def join_network(
    servers: Sequence[Server], controller: str, nodes: Sequence[nodes_pb2.Node], cluster: str, requested: Sequence[str]
) -> Network:
    """Return the network of an existing fleet. A new server gets the address from which it reaches the cluster.

    `requested` has the addresses that the user chose. Raises `Invalid` unless each belongs to one new server.
    """
    node_addresses = {node.id: node.address for node in nodes}
    _validate_requests(servers, requested, node_addresses)
    members = [node for node in nodes if node.cluster == f"clusters/{cluster}" and node.address]
    members.sort(key=lambda node: node.role != "control-plane")
    target = members[0].address if members else controller
    failures = []

    def assign(server: Server) -> Server:
        if address := node_addresses.get(server.facts.node_id):
            return replace(server, node_address=address)
        routed = _find_source(server, target)
        address = next((item for item in requested if item in server.facts.addresses), routed)
        if members and address != routed:
            problem = f"The server reaches the cluster from {routed}, so the other nodes would drop its traffic."
            failures.append(Failure(server, ADDRESS_CHECK, f"{problem} Add a route to {target} from {address}."))
        is_pinned = address in requested or (target != controller and address != _find_source(server, controller))
        return replace(server, node_address=address, is_address_pinned=is_pinned)

    return Network(controller, _map(assign, servers), failures=failures)


def check_controller_identity(servers: Sequence[Server], endpoint: str) -> Iterator[Failure]:
    """Check that no other machine has the running controller's private address in a new server's network."""
    host, port = split_address(endpoint)
    new = [server for server in servers if not server.facts.node_id and is_private(host)]
    results = _map(lambda server: server.host.read("try_connection", f"{host}/{port}"), new)
    for server, result in zip(new, results, strict=True):
        if result.startswith("refused"):
            problem = f"The machine at {host} in this server's network is not the controller."
            yield Failure(server, ADDRESS_CHECK, f"{problem} Attach the server to the controller's private network.")


def _validate_requests(servers: Sequence[Server], requested: Sequence[str], node_addresses: dict[str, str]) -> None:
    for address in requested:
        owners = [server for server in servers if address in server.facts.addresses and ":" not in address]
        if len(owners) != 1 or address.startswith("127."):
            raise Invalid(
                f"{address!r} is not the IPv4 address of exactly one listed server.",
                "Use an address of a network interface. With NAT, that is the private address.",
            )
        [owner] = owners
        if len(owner.facts.addresses.intersection(requested)) > 1:
            raise Invalid(f"--address is set twice for {owner.host.name}.", "Specify one address per server.")
        if (current := node_addresses.get(owner.facts.node_id, address)) != address:
            raise Invalid(
                f"{owner.host.name} is already a node with the address {current}.",
                "To change the address, remove the node, run `fairlead fleet uninstall` for it, and add it again.",
            )


def _map(function: Callable[[Server], T], servers: Iterable[Server]) -> list[T]:
    with ThreadPoolExecutor(MAX_PARALLEL_STEPS) as pool, cancel_on_exit():
        return list(pool.map(function, servers))


def _find_source(server: Server, target: str) -> str:
    """Return the address from which a server reaches a host, with the fallback of the agent."""
    address = server.host.read("find_source_address", target)
    return address if address and not address.startswith("127.") else server.facts.address or server.address


def _route_to(servers: Sequence[Server], controller: str) -> list[Server]:
    return _map(lambda server: replace(server, node_address=_find_source(server, controller)), servers)


def _is_shared(servers: Sequence[Server]) -> bool:
    """Return whether each server's node address is a private address of its own."""
    are_unique = len({server.node_address for server in servers}) == len(servers)
    return are_unique and all(server.node_address in list_private_addresses(server) for server in servers)


def _test_connections(servers: Sequence[Server]) -> list[tuple[Server, _Result]]:
    """Connect from the first server to each other server, and return the result for each of those."""
    first, *others = servers
    endpoints = (f"{server.node_address}/{server.host.local_port}" for server in others)
    output = first.host.read("hold_connections", *endpoints)
    if output == _UNTESTED:
        return [(server, _Result.UNTESTED) for server in others]
    opened = _parse_connections(output)

    def compare_ends(server: Server) -> _Result:
        endpoint = f"{server.node_address}:{server.host.local_port}"
        sources = [local for local, remote in opened if remote == endpoint]
        if not sources:
            return _Result.NO_CONNECTION
        accepted = server.host.read("list_connections")
        expected = {(endpoint, source) for source in sources if source.startswith(f"{first.node_address}:")}
        if expected & _parse_connections(accepted):
            return _Result.CONFIRMED
        is_vpn = server.node_address not in server.facts.interfaces  # a VPN's own SSH server may use no socket
        return _Result.UNTESTED if accepted == _UNTESTED or is_vpn else _Result.MISMATCH

    return list(zip(others, _map(compare_ends, others), strict=True))


def _parse_connections(output: str) -> set[tuple[str, str]]:
    return {(local, remote) for local, _, remote in (line.partition(" ") for line in output.splitlines())}


def _describe_mismatch(first: Server, server: Server) -> Failure:
    return Failure(
        server,
        ADDRESS_CHECK,
        f"A connection from {first.host.name} to {server.node_address} reaches another machine, or has another source "
        "address than the node's. Attach the servers to one network without NAT, or select one with --address.",
    )
