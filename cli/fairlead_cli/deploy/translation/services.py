"""One service of a project: its kind of workload and its ports."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from enum import StrEnum

from fairlead_cli.deploy.translation.findings import Findings
from fairlead_cli.deploy.translation.inputs import Document, Image, Project
from fairlead_cli.deploy.translation.objects import to_object_name
from fairlead_wire.kubernetes.object_fields import get_field, get_list, get_map

MAX_SERVICES = 100
MAX_PORT = 65535
ROLE_LABEL = "fairlead.dev/role"
COMPLETED = "service_completed_successfully"
_PORT_RANGE = re.compile(r"(?:.*:)?(\d{1,5})(?:-(\d{1,5}))?(?:/(tcp|udp|sctp))?", re.IGNORECASE)

Port = tuple[int, str]
"""A number and a protocol, such as (53, "UDP")."""


class ServiceKind(StrEnum):
    """The kind of workload that runs a service."""

    SERVER = "Deployment"
    ONE_TIME = "Job"
    SCHEDULED = "CronJob"


class Role(StrEnum):
    """The treatment of a service in a release. An undo never returns a `STORE` to an older image."""

    APP = "app"
    STORE = "store"
    JOB = "job"
    CRON = "cron"


_ALLOWED_ROLES = {
    ServiceKind.SERVER: ((Role.APP, Role.STORE), "Use `app`, `store` or `job`, or `cron` with a `schedule`."),
    ServiceKind.ONE_TIME: ((Role.JOB,), "Another service waits until this one has completed. Use `job`."),
    ServiceKind.SCHEDULED: ((Role.CRON,), "The service has a `schedule`. Use `cron`."),
}


@dataclass(frozen=True)
class Service:
    """A service with its image. `name` is its name in Compose, and `needed_by` has the services that depend on it."""

    name: str
    spec: Document
    image: Image
    kind: ServiceKind
    needed_by: tuple[str, ...]

    @property
    def object_name(self) -> str:
        """The name of the service in Kubernetes."""
        return to_object_name(self.name)

    @property
    def declared_role(self) -> Role | None:
        """The role in `x-fairlead`, if it is valid."""
        return next((role for role in Role if role == self.get_extension("role")), None)

    @property
    def replicas(self) -> int:
        return int(self.spec.get("scale", get_map(self.spec, "deploy").get("replicas", 1)))

    @property
    def environment(self) -> dict[str, str]:
        """The variables that have a value."""
        return {key: value for key, value in get_map(self.spec, "environment").items() if value is not None}

    @property
    def declared_ports(self) -> list[Port]:
        """The container ports in `ports` and `expose`, in their order."""
        published = (f"{item['target']}/{item.get('protocol') or 'tcp'}" for item in get_list(self.spec, "ports"))
        return parse_ports((*published, *map(str, get_list(self.spec, "expose"))))

    @property
    def image_ports(self) -> list[Port]:
        return parse_ports(get_map(self.image.config, "ExposedPorts"))

    @property
    def has_own_command(self) -> bool:
        return bool(self.spec.get("command") or self.spec.get("entrypoint"))

    def get_extension(self, key: str) -> str | None:
        """Return a setting under `x-fairlead`, or None if it is not set."""
        value = get_field(self.spec, "x-fairlead", key)
        return None if value is None else str(value)

    def format_key(self, key: str) -> str:
        """Return the path of one of the service's keys, for a refusal."""
        return f"services.{self.name}.{key}"


def read_services(project: Project, images: Mapping[str, Image], findings: Findings) -> list[Service]:
    """Return the services of a project, and refuse names that are equal in Kubernetes."""
    if not 0 < len(project.services) <= MAX_SERVICES:
        findings.refuse("services", f"A project needs 1 to {MAX_SERVICES} services. Check `--profile`.")
        findings.raise_refusals()
    services: dict[str, Service] = {}
    for name, spec in project.services.items():
        dependents = {other: get_map(item, "depends_on", name) for other, item in project.services.items()}
        conditions = {other: entry.get("condition") for other, entry in dependents.items() if entry}
        service = Service(name, spec, images[name], _choose_kind(spec, conditions.values()), tuple(conditions))
        if (first := services.setdefault(service.object_name, service)) is not service:
            findings.refuse(f"services.{name}", f"Kubernetes cannot distinguish it from {first.name}. Rename it.")
        if not all(item.get("target") for item in get_list(spec, "ports")):
            findings.refuse(service.format_key("ports"), f"Use a `target` from 1 to {MAX_PORT}.")
            findings.raise_refusals()
        _check_role(service, findings)
        _note_restarts(service, findings)
    return list(services.values())


def _note_restarts(service: Service, findings: Findings) -> None:
    policy = get_field(service.spec, "deploy", "restart_policy", "condition") or service.spec.get("restart", "")
    if service.kind is ServiceKind.SERVER and policy.startswith(("no", "on-failure")):
        message = 'It restarts whenever it exits. To run it once, set `restart: "no"` without ports or a health check.'
        findings.add_note("always-restarts", service.name, message)


def _choose_kind(spec: Document, conditions: Collection[object]) -> ServiceKind:
    role = get_field(spec, "x-fairlead", "role")
    if get_field(spec, "x-fairlead", "schedule") is not None:
        return ServiceKind.SCHEDULED
    never_restarts = spec.get("restart") == "no" or get_field(spec, "deploy", "restart_policy", "condition") == "none"
    check = get_map(spec, "healthcheck")
    has_health_check = check and not check.get("disable") and check.get("test") != ["NONE"]
    is_server = role or has_health_check or any(spec.get(key) for key in ("ports", "expose", "x-ports"))
    if role == Role.JOB or COMPLETED in conditions or (never_restarts and not is_server):
        return ServiceKind.ONE_TIME
    return ServiceKind.SERVER


def _check_role(service: Service, findings: Findings) -> None:
    allowed, reason = _ALLOWED_ROLES[service.kind]
    if service.get_extension("role") not in (None, *allowed):
        findings.refuse(service.format_key("x-fairlead.role"), reason)


def parse_ports(texts: Iterable[str]) -> list[Port]:
    """Return the distinct ports of texts such as "80", "53/udp" and "9000-9002"."""
    return list(dict.fromkeys(port for text in texts for port in _expand_range(text)))


def _expand_range(text: str) -> Iterator[Port]:
    if match := _PORT_RANGE.fullmatch(text.strip()):
        numbers = range(max(int(match[1]), 1), min(int(match[2] or match[1]), MAX_PORT) + 1)
        yield from ((number, (match[3] or "tcp").upper()) for number in numbers)


def select_tcp(ports: Iterable[Port]) -> list[int]:
    """Return the numbers of the TCP ports."""
    return [number for number, protocol in ports if protocol == "TCP"]
