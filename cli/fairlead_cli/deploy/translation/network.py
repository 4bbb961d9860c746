"""Builds the Services by which the services of a project reach each other.

A Service with a cluster IP address keeps that address when its pods are replaced. nginx and many connection pools need
that, because they resolve a name only once. Such a Service forwards only the ports that it lists, so it gets every port
that the project names. A service without any known port gets a headless Service, which works for all ports.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from fairlead_cli.deploy.translation.findings import Findings
from fairlead_cli.deploy.translation.inputs import Document, PathKind, Project
from fairlead_cli.deploy.translation.objects import build_labels, build_object
from fairlead_cli.deploy.translation.services import MAX_PORT, Port, Service, ServiceKind, parse_ports
from fairlead_cli.deploy.translation.sites import Site
from fairlead_cli.deploy.translation.volumes import DirectoryUse, Volumes
from fairlead_wire.kubernetes.object_fields import get_field, get_list, get_map

MAX_SERVICE_PORTS = 50
MIN_MENTIONED_PORT = 80
"""A smaller number after a name is usually a version, as in "postgres:16"."""
_ADDRESS = re.compile(r"(?<![\w.-])([\w.-]{1,63}):([0-9]{2,5})(?![\w@])", re.ASCII)
_HOST = re.compile(
    r"""(?:://|@|(?:host|hostname|server|addr|address)["']?[=:\s]+["']?|\s-h\s*)([\w.-]+)(?![\w.@-]|:[^\s/@]*@)""",
    re.ASCII | re.IGNORECASE,
)
_QUALIFIED_HOST = re.compile(r"(?<![\w./-])[\w-]{1,63}\.[\w.-]+", re.ASCII)
_DNS_NAME = re.compile(r"[a-z0-9]([a-z0-9_-]{0,61}[a-z0-9])?")
_PORT_VARIABLE = re.compile(r"PORT(_|$)", re.IGNORECASE)


@dataclass(frozen=True)
class Addresses:
    """The names of a service, in lowercase, and the ports that the project's settings and files use with them."""

    names: tuple[str, ...]
    mentioned_ports: tuple[int, ...]


def find_addresses(project: Project, services: Sequence[Service]) -> dict[str, Addresses]:
    """Return the addresses of each service, by its name in Compose."""
    mentions: dict[str, set[int]] = defaultdict(set)
    for text in list_texts(project, services):
        for name, port in _ADDRESS.findall(text):
            if MIN_MENTIONED_PORT <= int(port) <= MAX_PORT:
                mentions[name.lower()].add(int(port))
    links = [link.partition(":") for service in services for link in get_list(service.spec, "links")]
    addresses = {}
    for service in services:
        spec = service.spec
        aliases = [alias for network in get_map(spec, "networks").values() for alias in get_list(network, "aliases")]
        aliases += (alias for target, _, alias in links if target == service.name)
        all_names = (service.name, spec.get("container_name"), spec.get("hostname"), *aliases)
        names = tuple(dict.fromkeys(name.lower() for name in all_names if name))
        addresses[service.name] = Addresses(names, tuple(sorted({port for name in names for port in mentions[name]})))
    return addresses


def find_hosts(texts: Iterable[str]) -> set[str]:
    """Return the possible hosts in texts. A single word such as `postgres` counts only where a host is expected."""
    hosts: set[str] = set()
    for text in texts:
        hosts.update(name for name, port in _ADDRESS.findall(text) if int(port) >= MIN_MENTIONED_PORT)
        hosts.update(_HOST.findall(text), _QUALIFIED_HOST.findall(text))
    return {_to_service_name(host).rstrip(".") for host in hosts}


def list_texts(project: Project, services: Sequence[Service]) -> Iterator[str]:
    """Yield the variables, commands and files in which a project can name a host."""
    for service in services:
        yield from (f"{name}={value}" for name, value in service.environment.items())
        yield " ".join((*get_list(service.spec, "entrypoint"), *get_list(service.spec, "command")))
    yield from (config.get("content", "") for config in get_map(project.document, "configs").values())
    # The local data of a volume differs between machines, and is not deployed.
    volumes = Volumes(project, Findings())
    for source, path in project.paths.items():
        if path.kind is PathKind.FILE or volumes.get_directory_use(source) is not DirectoryUse.VOLUME:
            yield from (file.content.decode("latin-1") for file in path.files.values())


class Network:
    """Builds the Services of one project, and keeps their names distinct."""

    def __init__(self, namespace: str, project: Project, services: Sequence[Service], findings: Findings) -> None:
        self._namespace = namespace
        self._services = services
        self._findings = findings
        self.addresses = find_addresses(project, services)
        self._owners = {_to_service_name(service.name): service.name for service in services}

    def build_services(self, service: Service, sites: Sequence[Site]) -> Iterator[Document]:
        """Yield a Service for each name of a service."""
        ports = self._choose_ports(service, sites)
        spec: Document = {"selector": build_labels(service.object_name)}
        if ports:
            spec["ports"] = [{"name": f"{kind.lower()}-{port}", "port": port, "protocol": kind} for port, kind in ports]
        else:
            spec["clusterIP"] = "None"
        self._note_ports(service, ports)
        for name in dict.fromkeys(map(_to_service_name, self.addresses[service.name].names)):
            if not _DNS_NAME.fullmatch(name) or self._owners.setdefault(name, service.name) != service.name:
                message = f"Other services cannot resolve the name {name}. Use a unique name without periods."
                self._findings.add_note("name-unresolvable", service.name, message)
            else:
                yield build_object("Service", self._namespace, name, service.object_name, spec=spec)

    def _choose_ports(self, service: Service, sites: Sequence[Site]) -> list[Port]:
        """Return the ports of a service's cluster IP address, or none for a headless Service."""
        numbers = (*(site.port for site in sites), *self.addresses[service.name].mentioned_ports)
        known = {*service.declared_ports, *((number, "TCP") for number in numbers)}
        if known or not service.has_own_command:  # Another command can listen on any port.
            known.update(service.image_ports)
        is_round_robin = get_field(service.spec, "deploy", "endpoint_mode") == "dnsrr"
        if not known or len(known) > MAX_SERVICE_PORTS or is_round_robin:
            return []
        # A port that nothing listens on does no harm, so variables such as PORT and DB_PORT count too.
        related = (item for item in self._services if item is service or item.name in service.needed_by)
        values = (value for item in related for key, value in item.environment.items() if _PORT_VARIABLE.search(key))
        return sorted({*known, *parse_ports(filter(str.isdecimal, values))[:MAX_SERVICE_PORTS]})

    def _note_ports(self, service: Service, ports: Sequence[Port]) -> None:
        if not service.needed_by or service.kind is not ServiceKind.SERVER:
            return
        if ports:
            numbers = ", ".join(dict.fromkeys(str(number) for number, _ in ports))
            message = f"Other services can connect only to these ports: {numbers}. `expose` adds others."
            self._findings.add_note("known-ports", service.name, message)
        else:
            message = "Its IP address changes when it restarts. To keep the address, list its port in `expose`."
            self._findings.add_note("changing-address", service.name, message)


def _to_service_name(name: str) -> str:
    """Kubernetes forbids underscores. The cluster's DNS resolves a name with them to the name with hyphens."""
    return name.lower().replace("_", "-")
