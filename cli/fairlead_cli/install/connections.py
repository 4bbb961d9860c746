"""Checks that new servers, existing nodes and the controller can reach each other, before anything changes.

Every TCP connection from a listed server is tested. Other traffic is compared with the settings of the destination's
firewall. A failure lists all rules that the destination is missing, so that one round of commands is enough.

The node firewall of a cluster's member drops a server that has not joined yet. The ports that it guards are therefore
not tested.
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
from fairlead_cli.connection.lookup import get_cluster, get_config, list_clusters, list_nodes, list_warnings
from fairlead_cli.images.upload import list_fleet_images
from fairlead_cli.install.access import FleetAccess
from fairlead_cli.install.addresses import has_private_and_public, is_private
from fairlead_cli.install.checks import CONTROLLER_PORTS, FLEET_PORT, SEED_PORT, Failure
from fairlead_cli.install.facts import Server, ServerFacts
from fairlead_cli.install.firewalls import Firewalld, Ufw, group_ports, has_port, is_from_pods, is_within
from fairlead_cli.install.hosts import Host
from fairlead_cli.install.network import ADDRESS_CHECK, Network, check_controller_identity, join_network
from fairlead_cli.kubeconfigs.routes import API_SERVER_PORT
from fairlead_cli.render.console import print_err
from fairlead_controller.offline.specs import ClusterConfig
from fairlead_controller.offline.traffic import list_new_traffic, list_public_ports
from fairlead_wire.display.formatting import get_short_name
from fairlead_wire.errors import Problem
from fairlead_wire.protocol.conditions import NODE_FIREWALL
from fairlead_wire.protocol.copies import HOLDER_COUNT
from fairlead_wire.protocol.inspection import Packet
from fairlead_wire.util.hosts import join_address

CHECK = "firewall"


@dataclass(frozen=True)
class Topology:
    """The controller and the cluster that servers are about to join. Without a spec, they join only the fleet.

    `user_ports` starts with the port of the controller's API. `has_node_firewall` is false for a cluster that runs
    without it, whatever its spec implies. `firewall_warnings` describe the members that this leaves exposed.
    """

    controller: str
    config: ClusterConfig | None
    controller_ports: Collection[int] = frozenset(CONTROLLER_PORTS)
    user_ports: Sequence[int] = (FLEET_PORT,)
    members: Sequence[nodes_pb2.Node] = ()
    is_new_fleet: bool = False
    has_node_firewall: bool = True
    firewall_warnings: Sequence[str] = ()


@dataclass(eq=False)
class _Machine:
    """A source or destination of traffic. Only a listed server has an SSH connection and a known firewall.

    `required` maps each inbound packet to the host to which it is sent. `reached` has the results of those that were
    tested. `user_ports` are optional, because the workstation can also use an SSH tunnel. So are
    `takeover_packets`, which the machine needs only after the loss of the controller's server. `guarded` are the
    packets that the node firewall may drop until their source has joined. `subnet` and `user_firewall` are for the
    address of SSH.
    """

    server: Server
    address: str
    is_listed: bool = False
    subnet: str = ""
    firewall: Ufw | Firewalld | None = None
    user_firewall: Ufw | Firewalld | None = None
    guarded: set[Packet] = field(default_factory=set)
    required: dict[Packet, str] = field(default_factory=dict)
    reached: dict[Packet, bool] = field(default_factory=dict)
    user_ports: list[int] = field(default_factory=list)
    takeover_packets: list[Packet] = field(default_factory=list)


def read_topology(access: FleetAccess, config: ClusterConfig | None = None, web_port: int | None = None) -> Topology:
    """Return the existing controller and the cluster. `config` describes the cluster, unless that exists."""
    fleet = access.call(lambda client: client.fleet.GetFleet, fleet_pb2.GetFleetRequest()).fleet
    host, fleet_port = host_and_port(fleet.fleet_endpoint)
    endpoints = (fleet.fleet_endpoint, fleet.enrolment_endpoint, access.run(list_fleet_images).registry)
    ports = {host_and_port(endpoint)[1] for endpoint in endpoints if endpoint}
    topology = Topology(host, config, ports, [fleet_port, *filter(None, [web_port])])
    if all(get_short_name(cluster.name) != access.cluster for cluster in access.run(list_clusters)):
        return topology
    cluster = access.run(lambda client: get_cluster(client, access.cluster))
    warnings = access.run(lambda client: list_warnings(client, cluster))
    return replace(
        topology,
        config=access.run(lambda client: get_config(client, access.cluster)),
        members=[node for node in access.run(list_nodes) if get_short_name(node.cluster) == access.cluster],
        has_node_firewall=cluster.security.node_firewall,
        firewall_warnings=[f"{item.reason} {item.cure}" for item in warnings if item.subject == NODE_FIREWALL],
    )


def find_network(servers: Sequence[Server], access: FleetAccess, requested: Sequence[str] = ()) -> Network:
    """Return the addresses with which servers join the existing fleet. `requested` has those that the user chose."""
    fleet = access.call(lambda client: client.fleet.GetFleet, fleet_pb2.GetFleetRequest()).fleet
    controller = host_and_port(fleet.fleet_endpoint)[0]
    return join_network(servers, controller, access.run(list_nodes), access.cluster, requested)


def check_connections(network: Network, topology: Topology, skipped: Collection[str] = ()) -> list[Failure]:
    """Check the addresses and the traffic of the servers that are in no cluster yet."""
    servers = network.servers
    if all(server.facts.has_components for server in servers):
        return []
    if network.failures and ADDRESS_CHECK not in skipped:
        return list(network.failures)
    if CHECK in skipped:
        return []
    if topology.is_new_fleet:
        return find_blocked_traffic(servers, topology, servers[0])
    controller = next((server for server in servers if server.facts.controller_state), None)
    endpoint = join_address(topology.controller, topology.user_ports[0])
    return find_blocked_traffic(servers, topology, controller) or list(check_controller_identity(servers, endpoint))


def check_controller_access(server: Server, nodes: Collection[str] = ()) -> Iterator[Failure]:
    """Check that a server's firewall lets this workstation and these node addresses reach a restored controller."""
    sources = [address for address in nodes if address not in server.facts.addresses]
    address = server.host.read("find_source_address", sources[0]) if sources else ""
    machine = _inspect_network(replace(server, node_address=address))
    machine.user_ports.append(FLEET_PORT)
    machine.takeover_packets += _list_controller_packets(sources, CONTROLLER_PORTS)
    if machine.firewall and (commands := _format_missing_rules(machine, machine.firewall, [])):
        problem = f"{machine.firewall.name} blocks connections to the controller. Run on that server:"
        yield Failure(server, CHECK, "\n    ".join((problem, *commands)))


def explain_disconnection(server: Server, access: FleetAccess) -> list[Problem]:
    """Return the advice for a node whose connections to the controller are blocked, as if it were about to join."""
    joining = Server(server.host, server.facts.model_copy(update={"has_components": False, "node_id": ""}))
    access = replace(access, cluster="")
    return [failure.problem for failure in check_connections(find_network([joining], access), read_topology(access))]


def list_control_planes(servers: Sequence[Server], topology: Topology) -> set[str]:
    """Return the names of the nodes that run the control plane, or that may be selected for it."""
    members = {get_short_name(node.name): node for node in topology.members}
    current = {name for name, node in members.items() if node.role == "control-plane"}
    new = {server.facts.hostname: server.node_address for server in servers if server.facts.hostname not in members}
    traffic = list_new_traffic(topology.config, new, new, current) if topology.config else {}
    return current | {name for name in traffic if any(packet.port == API_SERVER_PORT for packet in traffic[name])}


def list_open_ports(topology: Topology, is_control_plane: bool) -> Sequence[tuple[str, str, str]]:
    """Return the protocol, ports and purpose of everything in a cluster that the node firewall leaves open."""
    return list_public_ports(topology.config, is_control_plane, topology.has_node_firewall) if topology.config else ()


def find_blocked_traffic(servers: Sequence[Server], topology: Topology, controller: Server | None) -> list[Failure]:
    """Return a failure for each machine that traffic cannot reach. `controller` is its server, if that is listed."""
    with ThreadPoolExecutor(MAX_PARALLEL_STEPS) as pool, cancel_on_exit():
        listed = list(pool.map(_inspect_network, servers))
        machines = _add_cluster_traffic(listed, topology)
        hosts = [item for item in machines if item.server is controller or item.address == topology.controller]
        if not hosts:
            hosts = [_build_unlisted(topology.controller, topology.controller)]
            machines += hosts
        _add_controller_traffic(hosts[0], listed, topology)
        _add_takeover_traffic(hosts[0], machines, topology)
        list(pool.map(lambda source: _test_connections(source, machines), listed))
    _extend_failures(machines)
    return [Failure(item.server, CHECK, "\n    ".join(lines)) for item in machines if (lines := list(_advise(item)))]


def _inspect_network(server: Server) -> _Machine:
    """Read a server's firewall. The nodes and the workstation may arrive on different interfaces."""
    address = server.node_address or server.address
    subnet, firewall = _read_firewall(server, address)
    user_firewall = firewall
    if firewall and server.address != address:
        subnet, user_firewall = _read_firewall(server, server.address)
    return _Machine(server, address, True, subnet, firewall, user_firewall)


def _read_firewall(server: Server, address: str) -> tuple[str, Ufw | Firewalld | None]:
    """Return the subnet of one of a server's addresses, and the firewall for the traffic to that address."""
    output = server.host.read("print_network", address)
    values = dict(re.findall(r"^(\w+)=(.+)$", output, re.MULTILINE))
    firewalls: Mapping[str, Ufw | Firewalld] = {
        Ufw.name: Ufw(output, address, values.get("interface", "")),
        Firewalld.name: Firewalld(output, values.get("default_zone", ""), values.get("interface", "")),
    }
    return values.get("subnet", ""), firewalls.get(values.get("firewall", ""))


def _build_unlisted(name: str, address: str) -> _Machine:
    return _Machine(Server(Host(name, sudo=("sudo",)), ServerFacts()), address)


def _add_cluster_traffic(listed: Sequence[_Machine], topology: Topology) -> list[_Machine]:
    """Record the traffic from pods and between nodes, and return the listed servers and the other nodes."""
    members = {get_short_name(node.name): node for node in topology.members}
    machines = _index_machines(listed, members)
    new = [name for name, item in machines.items() if item.is_listed and not item.server.facts.has_components]
    offline = {name for name, node in members.items() if node.state != nodes_pb2.NODE_STATE_REACHABLE}
    control_planes = [name for name, node in members.items() if node.role == "control-plane" and name not in offline]
    addresses = {name: item.address for name, item in machines.items()}
    traffic = list_new_traffic(topology.config, addresses, new, control_planes) if topology.config else {}
    for name, packets in traffic.items():
        _record_packets(machines[name], packets, members.get(name), topology)
    return list(machines.values())


def _index_machines(listed: Sequence[_Machine], members: Mapping[str, nodes_pb2.Node]) -> dict[str, _Machine]:
    """Return the listed servers and the cluster's other nodes by name. A member has the address of its node."""
    machines = {item.server.facts.hostname: item for item in listed if item.address}
    for name, node in members.items():
        if name in machines:
            machines[name].address = node.address
        else:
            machines[name] = _build_unlisted(name, node.address)
    return machines


def _record_packets(
    machine: _Machine, packets: Sequence[Packet], member: nodes_pb2.Node | None, topology: Topology
) -> None:
    """Record the packets that a machine must receive. `member` is its node, if that is in the cluster."""
    is_offline = member is not None and member.state != nodes_pb2.NODE_STATE_REACHABLE
    if machine.is_listed or not is_offline:  # a failed node must not block its replacement
        machine.required = dict.fromkeys(packets, machine.address)
    if member is not None:
        machine.guarded = set(_list_guarded(packets, topology, member.role == "control-plane"))
    if any(packet.port == API_SERVER_PORT for packet in packets):
        machine.user_ports.append(API_SERVER_PORT)


def _list_guarded(packets: Sequence[Packet], topology: Topology, is_control_plane: bool) -> Iterator[Packet]:
    """Yield the packets that a member's node firewall drops if their source is not a member."""
    open_ports = list_open_ports(topology, is_control_plane)
    trusted = topology.config.network.trusted_networks if topology.config else None
    for packet in packets:
        is_open = any(packet.protocol in names and has_port(packet, "any", ports) for names, ports, _ in open_ports)
        is_listed = any(is_within(packet.source, str(cidr)) for cidr in trusted or ())
        is_trusted = is_private(packet.source) if trusted is None else is_listed
        if not is_open and not is_trusted:
            yield packet


def _add_controller_traffic(controller: _Machine, listed: Sequence[_Machine], topology: Topology) -> None:
    controller.user_ports += topology.user_ports
    for source in listed:
        if source is not controller and source.address and not source.server.facts.has_components:
            for port in sorted(topology.controller_ports):
                controller.required[Packet(source.address, "tcp", port)] = topology.controller


def _add_takeover_traffic(controller: _Machine, machines: Sequence[_Machine], topology: Topology) -> None:
    """Record the traffic to the controller and the seed on the machines that will probably store its backup."""
    others = [machine for machine in machines if machine is not controller]
    others.sort(key=lambda machine: API_SERVER_PORT not in machine.user_ports)
    for holder in others[:HOLDER_COUNT]:
        sources = [item.address for item in machines if item is not holder]
        holder.takeover_packets += _list_controller_packets(sources, {*topology.controller_ports, SEED_PORT})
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
        if packet.source == source.address and packet.protocol == "tcp" and packet not in destination.guarded
    }
    blocked = source.server.host.read("list_blocked_connections", *tests).split() if tests else []
    if blocked == ["untested"]:
        print_err(f"Cannot test the connections from {source.server.host.name}: `bash` or `timeout` is missing.")
        return
    for endpoint, (destination, packet) in tests.items():
        destination.reached[packet] = endpoint not in blocked


def _extend_failures(machines: Sequence[_Machine]) -> None:
    """If one node blocks a server, assume that of the nodes with only guarded ports and an unknown firewall too."""
    blocked = {packet.source for item in machines for packet, is_reached in item.reached.items() if not is_reached}
    for machine in machines:
        if not machine.is_listed and not machine.reached:
            tested = (packet for packet in machine.required if packet.protocol == "tcp")
            machine.reached = {packet: False for packet in tested if packet.source in blocked}


def _advise(machine: _Machine) -> Iterator[str]:
    """Yield the lines that describe a machine's blocked traffic and the fix, or nothing if no traffic is blocked."""
    firewall = machine.firewall
    unconfirmed = [packet for packet in machine.required if not machine.reached.get(packet)]
    missing = [packet for packet in machine.required if firewall and not firewall.is_allowed(packet)]
    if firewall and set(missing) & set(unconfirmed):
        yield f"{firewall.name} blocks traffic that the cluster requires. Run on that server:"
        yield from _format_missing_rules(machine, firewall, missing)
    failed = [packet for packet in unconfirmed if packet in machine.reached and packet not in missing]
    if failed:
        yield from _advise_on_unknown_firewall(machine, failed, unconfirmed)


def _advise_on_unknown_firewall(
    machine: _Machine, failed: Sequence[Packet], unconfirmed: Sequence[Packet]
) -> Iterator[str]:
    """Yield the advice for failed connections that no known rule explains. It includes the untested traffic."""
    from_servers = [packet for packet in unconfirmed if not is_from_pods(packet)]
    sources = {packet.source for packet in from_servers}
    from_servers += (packet for packet in machine.takeover_packets if packet.source in sources)
    hosts = " and ".join(dict.fromkeys(machine.required[packet] for packet in failed))
    yield f"Connections to {hosts} fail. Check the route, and allow this traffic in all firewalls and security groups:"
    for (source, protocol), ports in group_ports(from_servers).items():
        yield f"- from {source}: {protocol.upper()} {ports}".rstrip()
    if has_private_and_public([machine.address, *sources]):
        yield "Only some of these addresses are private. Nodes must reach each other without NAT, in one network."
    if not machine.is_listed:
        for possible in (Ufw(), Firewalld()):
            yield f"If that server uses {possible.name}, run on it:"
            yield from _format_commands(machine, possible, from_servers)


def _format_commands(machine: _Machine, firewall: Ufw | Firewalld, packets: Sequence[Packet]) -> list[str]:
    prefix = "sudo " if machine.server.host.sudo else ""
    return [f"  {prefix}{command}" for command in firewall.build_commands(packets)]


def _format_missing_rules(machine: _Machine, firewall: Ufw | Firewalld, missing: Sequence[Packet]) -> list[str]:
    """Return the commands that allow the `missing` packets, and the optional ones that the firewall blocks."""
    from_nodes = [*missing, *(packet for packet in machine.takeover_packets if not firewall.is_allowed(packet))]
    user_firewall = machine.user_firewall or firewall
    from_user = [packet for packet in _list_user_packets(machine) if not user_firewall.is_allowed(packet)]
    commands = _format_commands(machine, firewall, from_nodes) if from_nodes else []
    commands += _format_commands(machine, user_firewall, from_user) if from_user else []
    return [*reversed(dict.fromkeys(reversed(commands)))]  # one reload, at the end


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
        route.connect((machine.server.address, API_SERVER_PORT))
        if is_within(address := str(route.getsockname()[0]), machine.subnet):
            return address
    return ""
