"""Builds the pod template of a service."""

from __future__ import annotations

import copy
import math
import re
from collections.abc import Sequence
from dataclasses import dataclass

from fairlead_cli.deploy.translation import password, process
from fairlead_cli.deploy.translation.arguments import hide_arguments
from fairlead_cli.deploy.translation.findings import Findings
from fairlead_cli.deploy.translation.inputs import Document, Project, Target
from fairlead_cli.deploy.translation.mounts import Mounts
from fairlead_cli.deploy.translation.network import Addresses
from fairlead_cli.deploy.translation.objects import TEMPLATE_LABEL, build_labels, get_label
from fairlead_cli.deploy.translation.probes import build_probes, find_health_command
from fairlead_cli.deploy.translation.services import Role, Service, ServiceKind
from fairlead_cli.deploy.translation.sites import SitePorts, normalize_hostname
from fairlead_cli.deploy.translation.writers import make_single_writer
from fairlead_wire.kubernetes.object_fields import get_field, get_list
from fairlead_wire.util.durations import to_seconds
from fairlead_wire.util.hosts import is_host, is_host_name

PRE_STOP_SECONDS = 5
"""A stopping pod serves until no node sends it requests."""
STOP_FIRST_PRE_STOP_SECONDS = 1
"""Without another pod, the delay only lengthens the outage."""
HELD_PRE_STOP_SECONDS = 3
"""A site finishes the requests that have arrived before the ingress starts to hold new ones."""
MAX_SURGE = 2
"""Two replicas are replaced in one step. Under a quota, the second new pod may not fit."""
DOCKER_STOP_GRACE_PERIOD = "10s"
MAX_HOSTNAME_LENGTH = 63
POD_DEFAULTS: Document = {
    # Compose provides neither, and a variable such as DB_PORT=tcp://… breaks many applications.
    "enableServiceLinks": False,
    "automountServiceAccountToken": False,
}


@dataclass(frozen=True)
class Pod:
    """The pod template of a service, and its Secrets.

    `stops_first` is whether two versions cannot run together. Otherwise, `surge` new pods start at a time.
    `running_version` is the template label of the running pod, if the user has changed nothing in it.
    """

    template: Document
    secrets: Sequence[Document]
    stops_first: bool
    surge: int
    running_version: str


@dataclass(frozen=True)
class PodBuilder:
    """Builds the pods of one project."""

    namespace: str
    project: Project
    target: Target
    findings: Findings

    def build(self, service: Service, role: Role, mounts: Mounts, ports: SitePorts, addresses: Addresses) -> Pod:
        """Return the pod of a service with these published ports."""
        salt = self.target.salt
        stops_first = self._choose_stops_first(service, role, bool(mounts.written_claims))
        container, secrets = self._build_container(service)
        spec, file_secrets = mounts.build(self.namespace, salt, container)
        main = spec["containers"][0]
        port_names = ports.names
        if password.needs_password(service, bool(port_names), self.findings):
            proxy, volume, secret = password.build_proxy(self.namespace, service, port_names, salt)
            spec["containers"].append(proxy)
            spec.setdefault("volumes", []).append(volume)
            secrets.append(secret)
        elif port_names:
            main["ports"] = [{"name": name, "containerPort": port} for port, name in port_names.items()]
        delay = 0
        if service.kind is ServiceKind.SERVER:
            main |= build_probes(service, role, ports.sites)
            delay = PRE_STOP_SECONDS
            if stops_first:
                delay = HELD_PRE_STOP_SECONDS if port_names else STOP_FIRST_PRE_STOP_SECONDS
            for item in spec["containers"]:
                item["lifecycle"] = {"preStop": {"sleep": {"seconds": delay}}}
        grace_period = to_seconds(service.spec.get("stop_grace_period") or DOCKER_STOP_GRACE_PERIOD)
        spec["terminationGracePeriodSeconds"] = math.ceil(grace_period) + delay
        spec |= self._build_host_fields(service) | self._build_name_fields(service, addresses, stops_first)
        surge = 1 if self.target.memory_quota_bytes else MAX_SURGE
        metadata = {"labels": build_labels(service.object_name), **ports.to_metadata()}
        template = {"metadata": metadata, "spec": spec}
        if service.kind is ServiceKind.SERVER and stops_first and mounts.written_claims and service.replicas == 1:
            template = make_single_writer(template)
        substitutions = self.project.command_substitutions.get(service.name, {})
        hidden, hidden_secrets = hide_arguments(self.namespace, service, main, substitutions, salt)
        final = {**template, "spec": {**template["spec"], "containers": [hidden, *spec["containers"][1:]]}}
        version = self._find_running_version(service, (template, final))
        return Pod(final, [*secrets, *file_secrets, *hidden_secrets], stops_first, surge, version)

    def _find_running_version(self, service: Service, forms: Sequence[Document]) -> str:
        """Return the running template's label if that template differs from one of these only in its defaults."""
        running = self.target.templates.get(service.object_name)
        is_equal = running is not None and _strip_defaults(running) in map(_strip_defaults, forms)
        return get_label(running or {}, TEMPLATE_LABEL) if is_equal else ""

    def _choose_stops_first(self, service: Service, role: Role, writes_volume: bool) -> bool:
        order = get_field(service.spec, "deploy", "update_config", "order")
        if role is not Role.STORE:
            return order == "stop-first" or (writes_volume and order != "start-first")
        if order == "start-first":  # Files for Docker Swarm often give this key to all services.
            message = "`start-first` has no effect, because two versions of a store would corrupt its data."
            self.findings.add_note("no-effect", service.name, message)
        return True

    def _build_container(self, service: Service) -> tuple[Document, list[Document]]:
        variables, secrets = process.build_environment(self.namespace, service, self.target.salt, self.findings)
        container = {
            "name": service.object_name,
            "image": service.image.reference,
            "imagePullPolicy": "IfNotPresent",
            **process.build_command(service, self.findings),
            **variables,
            "resources": process.build_resources(service, self.target, self.findings),
        }
        if security_context := process.build_security_context(service, self.findings):
            container["securityContext"] = security_context
        return container, secrets

    def _build_host_fields(self, service: Service) -> Document:
        # Docker applies its seccomp profile by default, and Kubernetes does not.
        security_context: Document = {"seccompProfile": {"type": "RuntimeDefault"}}
        if groups := process.resolve_added_groups(service, self.findings):
            security_context["supplementalGroups"] = groups
        if self.target.uses_containerd and ":" in str(service.spec.get("user", "")):
            # With a group in `user`, Docker omits the user's other groups. Only containerd has this setting.
            security_context["supplementalGroupsPolicy"] = "Strict"
        fields = {**POD_DEFAULTS, "securityContext": security_context}
        if service.image.architecture:
            fields["nodeSelector"] = {"kubernetes.io/arch": service.image.architecture}
        if service.spec.get("init"):  # The pod's `pause` process then has PID 1, and reaps zombies.
            fields["shareProcessNamespace"] = True
        return fields

    def _build_name_fields(self, service: Service, addresses: Addresses, stops_first: bool) -> Document:
        """Return the pod's hostname, hosts file and resolver settings."""
        hostname = self._choose_hostname(service, stops_first)
        # A service's name leads only to ready pods, so a health check with that name would never pass.
        words = set(re.findall(r"[\w.-]+", " ".join(find_health_command(service)).lower()))
        own_names = [name for name in addresses.names if name in words and name != hostname and is_host_name(name)]
        aliases = self._read_extra_hosts(service) | dict.fromkeys(own_names, "127.0.0.1")
        options = (option.partition(":") for option in get_list(service.spec, "dns_opt"))
        resolver = {
            "searches": [domain.lower() for domain in get_list(service.spec, "dns_search")],
            "options": [{"name": name, "value": value} if value else {"name": name} for name, _, value in options],
        }
        fields = {
            "hostnameOverride" if "." in hostname else "hostname": hostname,
            "hostAliases": _build_host_aliases(aliases),
            "dnsConfig": {key: value for key, value in resolver.items() if value},
        }
        return {key: value for key, value in fields.items() if value}

    def _choose_hostname(self, service: Service, stops_first: bool) -> str:
        """Return the pod's hostname, or "" for the pod's name."""
        written = service.spec.get("hostname")
        if not written:
            # Programs such as RabbitMQ store their hostname in their data, so it must not change.
            return service.object_name if stops_first and service.replicas == 1 else ""
        hostname = normalize_hostname(written.replace("_", "-")[:MAX_HOSTNAME_LENGTH])
        if hostname != written:
            self.findings.add_note("changed-hostname", service.name, f"Its hostname is {hostname or 'generated'}.")
        return hostname

    def _read_extra_hosts(self, service: Service) -> dict[str, str]:
        """Return the IP address of each name in `extra_hosts`."""
        hosts = {}
        for entry in get_list(service.spec, "extra_hosts"):
            name, _, address = entry.replace(":", "=", "=" not in entry).partition("=")
            if is_host_name(name) and is_host(address) and not is_host_name(address):
                hosts[name.lower()] = address
            else:
                message = f"`extra_hosts` has no effect for {name}. It requires a valid hostname and an IP address."
                self.findings.add_note("no-effect", service.name, message)
        return hosts


def _strip_defaults(template: Document) -> Document:
    """Return a pod's spec without the fields that Fairlead chooses. A new default must not restart a database."""
    spec: Document = copy.deepcopy(template["spec"])
    spec.pop("affinity", None)
    spec["terminationGracePeriodSeconds"] -= (
        get_field(spec["containers"][0], "lifecycle", "preStop", "sleep", "seconds") or 0
    )
    for container in spec["containers"]:
        container.pop("lifecycle", None)
        container.pop("startupProbe", None)
        if get_field(container, "readinessProbe", "tcpSocket"):
            del container["readinessProbe"]
    return spec


def _build_host_aliases(addresses: dict[str, str]) -> list[Document]:
    names: dict[str, list[str]] = {}
    for name, address in addresses.items():
        names.setdefault(address, []).append(name)
    return [{"ip": address, "hostnames": hostnames} for address, hostnames in names.items()]
