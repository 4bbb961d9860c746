"""The observed state of a server, from which every step of an installation is decided."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Annotated

from pydantic import BaseModel, BeforeValidator

from fairlead_cli.bringup.steps import MAX_PARALLEL_STEPS, cancel_on_exit
from fairlead_cli.install.hosts import Host
from fairlead_wire.images.platforms import normalize_platform


class ServerFacts(BaseModel, frozen=True):
    """The output of `deploy/install/facts.sh`. A state is a container's status, or empty if there is no container."""

    hostname: Annotated[str, BeforeValidator(lambda text: text.lower())] = ""
    """In lowercase, as the agent reports it for the node's name."""
    system: str = ""
    machine: str = ""
    machine_id: str = ""
    cpus: int = 0
    memory_kib: int = 0
    free_kib: int = 0
    address: str = ""
    ports: Annotated[frozenset[int], BeforeValidator(lambda text: text.split())] = frozenset()
    addresses: Annotated[frozenset[str], BeforeValidator(lambda text: text.split())] = frozenset()
    interfaces: Annotated[Mapping[str, str], BeforeValidator(lambda text: dict(re.findall(r"(\S+?)=(\S+)", text)))] = {}
    """The interface of each IPv4 address, except for VPNs."""
    udp_ports: Annotated[frozenset[int], BeforeValidator(lambda text: text.split())] = frozenset()
    has_wireguard: bool = False
    programs: Annotated[frozenset[str], BeforeValidator(lambda text: text.split())] = frozenset()
    docker_root: str = ""
    docker_free_kib: int = 0
    docker_version: str = ""
    is_docker_disabled: bool = False
    is_docker_unfinished: bool = False
    has_build: bool = False
    is_import_unfinished: bool = False
    has_components: bool = False
    has_etcd_data: bool = False
    node_id: str = ""
    node_fleet: str = ""
    has_node_policy: bool = False
    has_agent_unit: bool = False
    agent_state: str = ""
    has_controller_data: bool = False
    controller_disk_kib: Annotated[tuple[int, ...], BeforeValidator(lambda text: text.split())] = ()
    """The size and the free space of the file system with the controller's data, or empty without such data."""
    has_controller_disk: bool = False
    """Whether the controller's data is on another file system than /var/lib, where builds run."""
    has_database: bool = False
    is_uninstalled: bool = False
    has_postgres: bool = False
    has_standard_mount: bool = False
    has_controller_unit: bool = False
    has_controller_updater: bool = False
    is_takeover_unfinished: bool = False
    replaced_by: str = ""
    """The address of the controller that took over from this server's, whose other facts are then omitted."""
    rollback_error: str = ""
    """Why the controller's updater cannot restore the database."""
    controller_command: str = ""
    controller_state: str = ""
    controller_image: str = ""
    controller_fleet: str = ""
    """The fleet's ID, generation with lineage, and endpoint, separated by spaces."""

    @property
    def platform(self) -> str:
        """The platform of the server's images, such as linux/amd64."""
        return normalize_platform(self.machine)

    @property
    def needs_docker(self) -> bool:
        """Whether Docker must be installed."""
        return "docker" not in self.programs or self.is_docker_unfinished

    @property
    def web_port(self) -> int | None:
        """The port of the controller's dashboard and metrics, if it has one."""
        ports = re.findall(r"--web-port[ =](\d+)", self.controller_command)
        return int(ports[-1]) if ports else None

    @property
    def fleet_id(self) -> str:
        """The ID of the fleet whose controller is on this server, or an empty string."""
        return self.controller_fleet.partition(" ")[0]

    @property
    def fleet_port(self) -> int:
        """The port on which this server's controller listens. A load balancer's endpoint can have another port."""
        return parse_fleet_port(self.controller_fleet)


@dataclass(frozen=True)
class Server:
    """A connection to a server, and the server's state before the command changed it.

    `node_address` is set once the network is known. `is_address_pinned` is set if the agent would choose another.
    """

    host: Host
    facts: ServerFacts
    node_address: str = ""
    is_address_pinned: bool = False

    @property
    def address(self) -> str:
        """The server's IPv4 address on which SSH arrived, or else that of its default route."""
        address = self.host.local_address
        return address if address and ":" not in address and not address.startswith("127.") else self.facts.address


def parse_fleet_port(fleet: str) -> int:
    """Return the listening port from the output of `read_fleet`, which ends with that port or with the endpoint."""
    return int(re.split("[ :]", fleet)[-1])


def parse_facts(output: str) -> ServerFacts:
    """Parse KEY=VALUE lines."""
    return ServerFacts.model_validate(dict(re.findall(r"^(\w+)=(.+)$", output, re.MULTILINE)))


def inspect_servers(hosts: Sequence[Host]) -> list[Server]:
    """Read the facts of all servers in parallel."""
    with ThreadPoolExecutor(MAX_PARALLEL_STEPS) as pool, cancel_on_exit():
        return list(pool.map(lambda host: Server(host, parse_facts(host.read("print_facts"))), hosts))
