"""Translates a Compose project into the Kubernetes objects of one release."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from fairlead_cli.deploy.translation.findings import Findings, Note
from fairlead_cli.deploy.translation.inputs import Document, Image, Project, Target
from fairlead_cli.deploy.translation.isolation import build_isolation, fit_isolation
from fairlead_cli.deploy.translation.keys import check_keys
from fairlead_cli.deploy.translation.mounts import Mounts
from fairlead_cli.deploy.translation.network import Network
from fairlead_cli.deploy.translation.objects import get_name, list_claims, to_namespace
from fairlead_cli.deploy.translation.pods import Pod, PodBuilder
from fairlead_cli.deploy.translation.protective_labels import check_labels
from fairlead_cli.deploy.translation.roles import choose_roles, order_services
from fairlead_cli.deploy.translation.services import Role, Service, ServiceKind, read_services
from fairlead_cli.deploy.translation.sites import (
    Site,
    build_ingresses,
    build_site_services,
    choose_sites,
    name_site_ports,
    note_exposure,
)
from fairlead_cli.deploy.translation.volumes import Volumes, group_shared_claims
from fairlead_cli.deploy.translation.workloads import build_placement_job, build_workload
from fairlead_wire.errors import Invalid
from fairlead_wire.kubernetes.object_fields import get_map

Stages = Sequence[Sequence[Document]]
"""The objects of a release. Each stage is applied when the workloads of the previous one are ready."""
_NAMESPACE = re.compile(r"(?!kube-|fairlead-)[a-z0-9][a-z0-9-]{0,62}")


@dataclass(frozen=True)
class Translation:
    """The objects of a release, with the notes for its preview."""

    stages: Stages
    notes: Sequence[Note]


def choose_namespace(project: str) -> str:
    """Return the namespace of a project. Raises `Invalid`."""
    namespace = to_namespace(project)
    if not _NAMESPACE.fullmatch(namespace):
        raise Invalid(
            f"{project!r} cannot be the name of a project, because it is not a valid namespace or is reserved.",
            "Choose up to 63 letters, digits and hyphens with `-p NAME`, not starting with kube- or fairlead-.",
        )
    return namespace


def translate_project(project: Project, images: Mapping[str, Image], target: Target) -> Translation:
    """Return the objects for a project. `images` has the image of each service. Raises `Invalid` with all refusals."""
    namespace = choose_namespace(project.name)
    findings = Findings()
    check_keys(project, findings)
    services = read_services(project, images, findings)
    all_sites = choose_sites(services, target.hosts, findings)
    volumes = Volumes(project, findings)
    network = Network(namespace, project, services, findings)
    builder = PodBuilder(namespace, project, target, findings)
    published = {site.service for site in all_sites}
    check_labels(services, published, findings)
    mounts = {service.name: Mounts(project, service, volumes, findings) for service in services}
    claims = {name: item.written_claims for name, item in mounts.items()}
    roles = choose_roles(services, published, claims, findings)
    pods: dict[str, Pod] = {}
    foundation = build_isolation(namespace, project, services, target, findings)
    routes: list[Document] = []
    for service in services:
        sites = [site for site in all_sites if site.service == service.name]
        ports = name_site_ports(sites, target.port_names.get(service.object_name, {}))
        pod = builder.build(service, roles[service.name], mounts[service.name], ports, network.addresses[service.name])
        pods[service.name] = pod
        foundation += pod.secrets
        if service.kind is ServiceKind.SERVER:
            foundation += (*network.build_services(service, sites), *build_site_services(namespace, service, ports))
            _note_availability(service, pod, sites, findings)
        routes += build_ingresses(namespace, service, sites, ports)
        note_exposure(service, sites, findings)
    shared = group_shared_claims([list_claims(pod.template) for pod in pods.values()])
    groups = order_services(services, roles, published, claims, findings)
    stages = [
        [*volumes.build_claims(namespace, target), *foundation],
        [build_placement_job(namespace, group) for group in shared],
        *_build_workload_stages(namespace, groups, roles, pods, findings),
        routes,
    ]
    _check_unique_names(foundation, findings)
    findings.raise_refusals()
    return Translation(fit_isolation(stages, target), list(dict.fromkeys(findings.notes)))


def _build_workload_stages(
    namespace: str,
    groups: Sequence[Sequence[Service]],
    roles: Mapping[str, Role],
    pods: Mapping[str, Pod],
    findings: Findings,
) -> list[list[Document]]:
    def build(service: Service) -> Document:
        dependencies = get_map(service.spec, "depends_on").items()
        restart_with = [pods[name] for name, entry in dependencies if entry.get("restart") and name in pods]
        return build_workload(namespace, service, roles[service.name], pods[service.name], restart_with, findings)

    return [list(map(build, group)) for group in groups]


def _note_availability(service: Service, pod: Pod, sites: Sequence[Site], findings: Findings) -> None:
    if sites and not list_claims(pod.template) and not pod.stops_first and service.replicas == 1:
        findings.add_note("one-replica", service.name, "Set `deploy.replicas: 2` to keep serving if a server fails.")
    container = pod.template["spec"]["containers"][0]
    if "startupProbe" not in container:
        message = (
            "The service counts as ready if it keeps running. Add a `healthcheck` to detect other failures, or "
            '`restart: "no"` if it should run once.'
        )
        findings.add_note("no-probe", service.name, message)
    elif "readinessProbe" not in container and service.has_own_command and not pod.stops_first:
        message = "A release waits until it listens on a port. If it never does, set `healthcheck: {disable: true}`."
        findings.add_note("waits-for-port", service.name, message)


def _check_unique_names(objects: Sequence[Document], findings: Findings) -> None:
    for name, count in Counter(get_name(item) for item in objects if item["kind"] == "Service").items():
        if count > 1:
            findings.refuse(f"services.{name}", "The route of a published service needs this name. Rename it.")
