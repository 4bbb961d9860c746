"""Chooses the pod and Service CIDRs of a generated spec, and checks a spec's CIDRs against the servers' networks.

A server that is already in a cluster is omitted, because it has the routes of its own pod network.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from ipaddress import IPv4Network

from fairlead_cli.bringup.steps import MAX_PARALLEL_STEPS, cancel_on_exit
from fairlead_cli.install.checks import CIDR_CHECK, Failure
from fairlead_cli.install.facts import Server
from fairlead_controller.offline.cidrs import choose_cidrs, list_cidr_problems
from fairlead_controller.offline.specs import ClusterConfig
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.inspection import Inspection, Route
from fairlead_wire.protocol.routes import parse_routes

_MAX_FAILURES_PER_SERVER = 6
_DOCKER_BRIDGES = [IPv4Network(f"172.{number}.0.0/16") for number in range(17, 32)]


@dataclass(frozen=True)
class UsedNetworks:
    """The networks of the servers that are in no cluster yet. `inspections` has an entry for each of the `servers`.

    `avoided` has networks without a route on any server. Chosen CIDRs avoid them, but a user's spec may use them.
    """

    controller: str
    servers: Sequence[Server]
    inspections: Sequence[Inspection]
    avoided: Sequence[IPv4Network]

    def choose_cidrs(self) -> tuple[str, str]:
        """Return the pod CIDR and the Service CIDR for a new cluster."""
        return choose_cidrs(self.inspections, self.controller, self.avoided)

    def list_failures(self, config: ClusterConfig | None) -> list[Failure]:
        """Return the conflicts with a spec's CIDRs that the controller would refuse."""
        errors: dict[int, list[Failure]] = {}
        for index, is_error, message in self._list_problems(config):
            if is_error:
                errors.setdefault(index, []).append(Failure(self.servers[index], CIDR_CHECK, message))
        return [failure for failures in errors.values() for failure in failures[:_MAX_FAILURES_PER_SERVER]]

    def list_warnings(self, config: ClusterConfig | None) -> list[str]:
        """Return the other conflicts. Servers with the same conflict share one warning."""
        names: dict[str, list[str]] = {}
        for index, is_error, message in self._list_problems(config):
            if not is_error:
                names.setdefault(message, []).append(self.servers[index].host.name)
        return [f"{', '.join(hosts)}: {message}" for message, hosts in names.items()]

    def _list_problems(self, config: ClusterConfig | None) -> Iterable[tuple[int, bool, str]]:
        return list_cidr_problems(config, self.inspections, self.controller, self.avoided) if config else ()


def read_used_networks(servers: Sequence[Server], controller: str) -> UsedNetworks:
    """Read the routes, addresses, DNS servers and Docker networks of the servers that are in no cluster yet."""
    new = [server for server in servers if not server.facts.has_components]
    with ThreadPoolExecutor(MAX_PARALLEL_STEPS) as pool, cancel_on_exit():
        outputs = list(pool.map(lambda server: server.host.read("print_used_networks"), new))
    inspections = []
    avoided: list[IPv4Network] = []
    for server, output in zip(new, outputs, strict=True):
        values = dict(re.findall(r"^(\w+)=(.+)$", output, re.MULTILINE))
        inspections.append(_build_inspection(server, values))
        avoided += _parse_networks(f"{values.get('docker_networks', '')} {server.host.client_address}")
    return UsedNetworks(controller, new, inspections, avoided)


def _build_inspection(server: Server, values: dict[str, str]) -> Inspection:
    facts = server.facts
    routes = [*_parse_routes(values, 4), *_parse_routes(values, 6)]
    if not routes:  # BusyBox's `ip` cannot print JSON
        routes = [Route(f"{address}/32", interface) for address, interface in facts.interfaces.items()]
    if facts.needs_docker and "docker_networks" not in values:
        routes += _predict_docker_bridge(facts.addresses, routes)
    resolvers = tuple(dict.fromkeys(values.get("resolvers", "").split()))
    address = server.node_address or server.address
    return Inspection(
        Facts(facts.hostname, address=address, addresses=tuple(sorted(facts.addresses)), resolvers=resolvers),
        routes=tuple(routes),
        foreign_files=tuple(values.get("cni_files", "").split()),
    )


def _parse_routes(values: dict[str, str], version: int) -> Sequence[Route]:
    try:
        return parse_routes(values.get(f"routes{version}", ""), values.get(f"addresses{version}", ""))
    except (ValueError, KeyError):  # old versions of `ip` ignore -j or print incomplete entries
        return ()


def _predict_docker_bridge(addresses: Collection[str], routes: Sequence[Route]) -> list[Route]:
    """Return the route that a new Docker installation creates. Docker skips the server's own subnets."""
    own = list(_parse_networks(" ".join(addresses)))
    routed = _parse_networks(" ".join(route.destination for route in routes))
    subnets = [network for network in routed if network.is_private and any(map(network.overlaps, own))]
    free = [bridge for bridge in _DOCKER_BRIDGES if not any(map(bridge.overlaps, subnets))]
    return [Route(str(bridge), "docker0") for bridge in free[:1]]


def _parse_networks(text: str) -> Iterator[IPv4Network]:
    for word in text.split():
        with suppress(ValueError):
            yield IPv4Network(word, strict=False)
