"""Checks that new servers, existing nodes and the controller can reach each other, before anything changes.

Every TCP connection from a listed server is tested. Other traffic is compared with the settings of the destination's
firewall. A failure lists all rules that the destination is missing, so that one round of commands is enough.
"""

from __future__ import annotations

import re
import socket
from collections.abc import Collection, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field, replace

from fairlead.api.v1 import fleet_pb2, nodes_pb2
from fairlead.client.proxy import host_and_port
from fairlead_cli.bringup.steps import MAX_PARALLEL_STEPS, cancel_on_exit
from fairlead_cli.images.upload import list_fleet_images
from fairlead_cli.install.access import API_SERVER_PORT, FleetAccess
from fairlead_cli.install.checks import CONTROLLER_PORTS, FLEET_PORT, Failure
from fairlead_cli.install.facts import Server, ServerFacts
from fairlead_cli.install.firewalls import Firewalld, Ufw, group_ports, is_from_pods, is_within
from fairlead_cli.install.hosts import Host
from fairlead_cli.lookup import get_cluster, list_clusters, list_nodes
from fairlead_cli.render.console import print_err
from fairlead_controller.spec.traffic import list_new_traffic
from fairlead_wire.display.formatting import get_short_name
from fairlead_wire.errors import Problem
from fairlead_wire.protocol.copies import HOLDER_COUNT
from fairlead_wire.protocol.inspection import Packet

CHECK = "firewall"


@dataclass(frozen=True)
class Topology:
    """The controller and the cluster that servers are about to join. Without a spec, they join only the fleet."""

    controller: str
    spec_yaml: str
    controller_ports: Collection[int] = frozenset(CONTROLLER_PORTS)
    user_ports: Collection[int] = (FLEET_PORT,)
    members: Sequence[nodes_pb2.Node] = ()


@dataclass(eq=False)
class _Machine:
    """A source or destination of traffic. Only a listed server has an SSH connection and a known firewall.

    `required` maps each inbound packet to the host to which it is sent. `reached` has the results of those that were
    tested. `user_ports` are optional, because the workstation can also use an SSH tunnel. So are
    `takeover_packets`, which the machine needs only after it has taken over the controller.
    """

    server: Server
    address: str
    is_listed: bool = False
    subnet: str = ""
    firewall: Ufw | Firewalld | None = None
    required: dict[Packet, str] = field(default_factory=dict)
    reached: dict[Packet, bool] = field(default_factory=dict)
    user_ports: list[int] = field(default_factory=list)
    takeover_packets: list[Packet] = field(default_factory=list)


def check_connections(
    servers: Sequence[Server], access: FleetAccess, address: str = "", spec_yaml: str = "", web_port: int | None = None
) -> list[Failure]:
    """Check the traffic of the servers that are in no cluster yet.

    `address` and `spec_yaml` describe the controller and the cluster, unless they already exist.
    """
    if CHECK in access.skipped_checks or all(server.facts.has_components for server in servers):
        return []
    web_ports = [web_port] if web_port else []
    if access.context is None:
        topology = Topology(address, spec_yaml, user_ports=[FLEET_PORT, *web_ports])
        return find_blocked_traffic(servers, topology, servers[0])
    fleet = access.call(lambda client: client.fleet.GetFleet, fleet_pb2.GetFleetRequest()).fleet
    host, fleet_port = host_and_port(fleet.fleet_endpoint)
    endpoints = (fleet.fleet_endpoint, fleet.enrolment_endpoint, access.run(list_fleet_images).registry)
    ports = {host_and_port(endpoint)[1] for endpoint in endpoints if endpoint}
    members = []
    if any(get_short_name(cluster.name) == access.cluster for cluster in access.run(list_clusters)):
        spec_yaml = access.run(lambda client: get_cluster(client, access.cluster)).spec_yaml
        members = [node for node in access.run(list_nodes) if get_short_name(node.cluster) == access.cluster]
    controller = next((server for server in servers if server.facts.controller_state), None)
    return find_blocked_traffic(
        servers, Topology(host, spec_yaml, ports, [fleet_port, *web_ports], members), controller
    )


def check_controller_access(server: Server, nodes: Collection[str] = ()) -> Iterator[Failure]:
    """Check that a server's firewall lets this workstation and these node addresses reach a restored controller."""
    machine = _inspect_network(server, server.address)
    machine.user_ports.append(FLEET_PORT)
    firewall = machine.firewall
    sources = [address for address in nodes if address not in server.facts.addresses]
    machine.takeover_packets += _list_controller_packets(sources, CONTROLLER_PORTS)
    if firewall and (missing := [item for item in _list_optional_packets(machine) if not firewall.is_allowed(item)]):
        problem = f"{firewall.name} blocks connections to the controller. Run on that server:"
        yield Failure(server, CHECK, "\n    ".join((problem, *_format_commands(machine, firewall, missing))))


def explain_disconnection(server: Server, access: FleetAccess) -> list[Problem]:
    """Return the advice for a node whose connections to the controller are blocked, as if it were about to join."""
    joining = Server(server.host, server.facts.model_copy(update={"has_components": False}))
    return [failure.problem for failure in check_connections([joining], replace(access, cluster=""))]


def find_blocked_traffic(servers: Sequence[Server], topology: Topology, controller: Server | None) -> list[Failure]:
    """Return a failure for each machine that traffic cannot reach. `controller` is its server, if that is listed."""
    with ThreadPoolExecutor(MAX_PARALLEL_STEPS) as pool, cancel_on_exit():
        listed = list(pool.map(lambda server: _inspect_network(server, topology.controller), servers))
        machines = _add_cluster_traffic(listed, topology)
        hosts = [item for item in machines if item.server is controller or item.address == topology.controller]
        if not hosts:
            hosts = [_build_unlisted(topology.controller, topology.controller)]
            machines += hosts
        _add_controller_traffic(hosts[0], listed, topology)
        _add_takeover_traffic(hosts[0], machines, topology)
        list(pool.map(lambda source: _test_connections(source, machines), listed))
    return [Failure(item.server, CHECK, "\n    ".join(lines)) for item in machines if (lines := list(_advise(item)))]


def _inspect_network(server: Server, controller: str) -> _Machine:
    output = server.host.read("print_network", controller)
    values = dict(re.findall(r"^(\w+)=(.+)$", output, re.MULTILINE))
    address = values.get("address", "")
    if not address or address.startswith("127."):
        address = server.address
    firewalls: Mapping[str, Ufw | Firewalld] = {
        Ufw.name: Ufw(output, address, values.get("interface", "")),
        Firewalld.name: Firewalld(output, values.get("default_zone", ""), values.get("interface", "")),
    }
    return _Machine(server, address, True, values.get("subnet", ""), firewalls.get(values.get("firewall", "")))


def _build_unlisted(name: str, address: str) -> _Machine:
    return _Machine(Server(Host(name, sudo=("sudo",)), ServerFacts()), address)


def _add_cluster_traffic(listed: Sequence[_Machine], topology: Topology) -> list[_Machine]:
    """Record the traffic from pods and between nodes, and return the listed servers and the other nodes."""
    machines = {item.server.facts.hostname: item for item in listed if item.address}
    new = [name for name, item in machines.items() if not item.server.facts.has_components]
    members = {get_short_name(node.name): node for node in topology.members}
    offline = {name for name, node in members.items() if node.state != nodes_pb2.NODE_STATE_REACHABLE}
    for name, node in members.items():
        machines.setdefault(name, _build_unlisted(name, node.address)).address = node.address
    control_planes = [name for name, node in members.items() if node.role == "control-plane" and name not in offline]
    addresses = {name: item.address for name, item in machines.items()}
    for name, packets in list_new_traffic(topology.spec_yaml, addresses, new, control_planes).items():
        machine = machines[name]
        if machine.is_listed or name not in offline:  # a failed node must not block its replacement
            machine.required = dict.fromkeys(packets, machine.address)
        if any(packet.port == API_SERVER_PORT for packet in packets):
            machine.user_ports.append(API_SERVER_PORT)
    return list(machines.values())


def _add_controller_traffic(controller: _Machine, listed: Sequence[_Machine], topology: Topology) -> None:
    controller.user_ports += topology.user_ports
    for source in listed:
        if source is not controller and source.address and not source.server.facts.has_components:
            for port in sorted(topology.controller_ports):
                controller.required[Packet(source.address, "tcp", port)] = topology.controller


def _add_takeover_traffic(controller: _Machine, machines: Sequence[_Machine], topology: Topology) -> None:
    """Record the controller's traffic for the machines that will probably store its backup."""
    others = [machine for machine in machines if machine is not controller]
    others.sort(key=lambda machine: API_SERVER_PORT not in machine.user_ports)
    for holder in others[:HOLDER_COUNT]:
        sources = [item.address for item in machines if item is not holder]
        holder.takeover_packets += _list_controller_packets(sources, topology.controller_ports)
        holder.user_ports += topology.user_ports


def _list_controller_packets(sources: Sequence[str], ports: Collection[int]) -> list[Packet]:
    addresses = [source for source in dict.fromkeys(sources) if is_within(source, "0.0.0.0/0")]  # not DNS names
    return [Packet(source, "tcp", port) for source in addresses for port in sorted(ports)]


def _test_connections(source: _Machine, machines: Sequence[_Machine]) -> None:
    """Open the TCP connections from one server, and record the results at their destinations."""
    tests = {
        f"{host}/{packet.port}": (destination, packet)
        for destination in machines
        for packet, host in destination.required.items()
        if packet.source == source.address and packet.protocol == "tcp"
    }
    blocked = source.server.host.read("list_blocked_connections", *tests).split() if tests else []
    if blocked == ["untested"]:
        print_err(f"Cannot test the connections from {source.server.host.name}: `bash` or `timeout` is missing.")
        return
    for endpoint, (destination, packet) in tests.items():
        destination.reached[packet] = endpoint not in blocked


def _advise(machine: _Machine) -> Iterator[str]:
    """Yield the lines that describe a machine's blocked traffic and the fix, or nothing if no traffic is blocked."""
    firewall = machine.firewall
    unconfirmed = [packet for packet in machine.required if not machine.reached.get(packet)]
    missing = [packet for packet in machine.required if firewall and not firewall.is_allowed(packet)]
    if firewall and set(missing) & set(unconfirmed):
        missing += (packet for packet in _list_optional_packets(machine) if not firewall.is_allowed(packet))
        yield f"{firewall.name} blocks traffic that the cluster requires. Run on that server:"
        yield from _format_commands(machine, firewall, missing)
    failed = [packet for packet in unconfirmed if packet in machine.reached and packet not in missing]
    if not failed:
        return
    from_servers = [packet for packet in unconfirmed if not is_from_pods(packet)]
    sources = {packet.source for packet in from_servers}
    from_servers += (packet for packet in machine.takeover_packets if packet.source in sources)
    hosts = " and ".join(dict.fromkeys(machine.required[packet] for packet in failed))
    yield f"Connections to {hosts} fail. Check the route, and allow this traffic in all firewalls and security groups:"
    for (source, protocol), ports in group_ports(from_servers).items():
        yield f"- from {source}: {protocol.upper()} {ports}".rstrip()
    for possible in () if machine.is_listed else (Ufw(), Firewalld()):
        yield f"If that server uses {possible.name}, run on it:"
        yield from _format_commands(machine, possible, from_servers)


def _format_commands(machine: _Machine, firewall: Ufw | Firewalld, packets: Sequence[Packet]) -> list[str]:
    prefix = "sudo " if machine.server.host.sudo else ""
    return [f"  {prefix}{command}" for command in firewall.build_commands(packets)]


def _list_optional_packets(machine: _Machine) -> list[Packet]:
    return [*machine.takeover_packets, *_list_user_packets(machine)]


def _list_user_packets(machine: _Machine) -> list[Packet]:
    """Return the traffic of `fairlead` and kubectl, if the server knows this workstation's address."""
    host = machine.server.host
    address = host.client_address
    if address and host.has_jump_host():
        address = _find_own_address(machine)
    return [Packet(address, "tcp", port) for port in machine.user_ports if address]


def _find_own_address(machine: _Machine) -> str:
    """Return this workstation's address in a server's subnet, or an empty string. No packet is sent."""
    with suppress(OSError), socket.socket(type=socket.SOCK_DGRAM) as route:
        route.connect((machine.address, API_SERVER_PORT))
        if is_within(address := str(route.getsockname()[0]), machine.subnet):
            return address
    return ""
