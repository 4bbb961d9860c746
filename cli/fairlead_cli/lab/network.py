"""Creates the lab's Docker networks in unused subnets and assigns fixed IP addresses in them."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path

from fairlead_cli.bringup.processes import StepError
from fairlead_cli.lab.host import docker
from fairlead_cli.lab.names import Lab

CANDIDATE_SUBNETS = [IPv4Network(f"172.30.{third}.0/24") for third in range(256)]
FIRST_SERVER_OFFSET = 11
FIRST_CONTROLLER_OFFSET = 241


@dataclass(frozen=True)
class LabAddresses:
    """The fixed IP addresses in the subnet of a lab network."""

    subnet: IPv4Network

    @property
    def host(self) -> IPv4Address:
        """The address of this machine, where the controller listens."""
        return self.subnet[1]

    @property
    def registry(self) -> IPv4Address:
        """The address of the Docker Hub mirror."""
        return self.subnet[2]

    @property
    def load_balancer_range(self) -> str:
        """The address range for Services of type LoadBalancer."""
        return f"{self.subnet[200]}-{self.subnet[219]}"

    def get_server_address(self, position: int) -> IPv4Address:
        """Return the address of the server at a zero-based position."""
        return self.subnet[FIRST_SERVER_OFFSET + position]

    def get_controller_address(self, position: int) -> IPv4Address:
        """Return the address of the controller at a zero-based position, in a lab with several controllers."""
        return self.subnet[FIRST_CONTROLLER_OFFSET + position]

    def get_database_address(self, position: int) -> IPv4Address:
        """Return the loopback address at which a controller connects to the lab's PostgreSQL server.

        It is derived from the controller's address. Two labs therefore never conflict, and a firewall rule can
        disconnect a single controller.
        """
        return IPv4Address(bytes([127]) + self.get_controller_address(position).packed[1:])


def parse_routes(table: str) -> list[IPv4Network]:
    """Return the destinations in the text of /proc/net/route, without the default route."""
    destinations = []
    for line in table.splitlines()[1:]:
        fields = line.split()
        address, mask = (IPv4Address(bytes.fromhex(fields[column])[::-1]) for column in (1, 7))
        if int(mask):
            destinations.append(IPv4Network(f"{address}/{mask}", strict=False))
    return destinations


def find_free_subnet(in_use: Iterable[IPv4Network]) -> IPv4Network:
    """Return the first candidate subnet that overlaps no subnet in use. Raises StepError if there is none."""
    used = list(in_use)
    for candidate in CANDIDATE_SUBNETS:
        if not any(candidate.overlaps(other) for other in used):
            return candidate
    raise StepError(
        "no free subnet in 172.30.0.0/16 for the lab's network",
        "Remove a Docker network or a route that overlaps 172.30.0.0/16",
    )


def list_used_subnets() -> list[IPv4Network]:
    """Return the subnets of this machine's routes and Docker networks."""
    routed = parse_routes(Path("/proc/net/route").read_text(encoding="ascii"))
    network_ids = docker.run("network", "ls", "--quiet").split()
    output = docker.run("network", "inspect", *network_ids, "--format", "{{range .IPAM.Config}}{{.Subnet}} {{end}}")
    return routed + [IPv4Network(subnet) for subnet in output.split() if ":" not in subnet]


def find_addresses(lab: Lab) -> LabAddresses | None:
    """Return the addresses of the lab's network, or None if it does not exist."""
    return inspect_addresses(lab.network)


def find_second_addresses(lab: Lab) -> LabAddresses | None:
    """Return the addresses of the servers' second network, or None if the lab was created without it."""
    return inspect_addresses(lab.second_network)


def inspect_addresses(network: str) -> LabAddresses | None:
    """Return the addresses of a Docker network, or None if it does not exist."""
    details = docker.inspect("network", network)
    return LabAddresses(IPv4Network(details["IPAM"]["Config"][0]["Subnet"])) if details else None


def require_addresses(lab: Lab) -> LabAddresses:
    """Return the addresses of the lab's network. Raises StepError if it does not exist."""
    lab_addresses = find_addresses(lab)
    if lab_addresses is None:
        raise StepError(f"Docker network {lab.network} not found", f"Run `{lab.format_command('up')}` to create it")
    return lab_addresses


def create_networks(lab: Lab) -> LabAddresses:
    """Create the internal second network and then the lab's main network, and return the main network's addresses."""
    if find_second_addresses(lab) is None:
        create_network(lab, lab.second_network, "--internal")
    return create_network(lab, lab.network, "--opt", f"com.docker.network.bridge.name={lab.bridge}")


def create_network(lab: Lab, name: str, *options: str) -> LabAddresses:
    """Create a Docker network in a free subnet.

    If another lab takes that subnet at the same moment, try the next one.
    """
    in_use = list_used_subnets()
    while True:
        candidate = LabAddresses(find_free_subnet(in_use))
        arguments = ["--subnet", str(candidate.subnet), "--gateway", str(candidate.host), "--label", lab.label]
        try:
            docker.run("network", "create", *arguments, *options, name)
        except StepError as error:
            if "overlap" not in str(error):
                raise
            in_use.append(candidate.subnet)
        else:
            return candidate


def add_bridge_address(lab: Lab, image: str, address: str, *flags: str, advice: str = docker.ADVICE) -> None:
    """Add an IP address to the lab's bridge. Removing the lab's network also removes the address.

    The `ip` command runs in a container of the servers' image, so that the lab does not require root.
    """
    command = ["address", "replace", address, "dev", lab.bridge, *flags]
    docker.run(*list_host_network_arguments(lab), "--entrypoint", "ip", image, *command, advice=advice)


def list_host_network_arguments(lab: Lab) -> list[str]:
    """Return the first `docker` arguments for a temporary container that changes this machine's network settings."""
    return ["run", "--rm", "--pull=never", "--label", lab.label, "--network", "host", "--cap-add", "NET_ADMIN"]
