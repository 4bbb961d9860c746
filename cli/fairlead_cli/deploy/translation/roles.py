"""The role of each service. The start order, the undo and the rollback depend only on the roles."""

from __future__ import annotations

from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass
from graphlib import CycleError, TopologicalSorter

from fairlead_cli.deploy.translation.findings import Findings
from fairlead_cli.deploy.translation.services import Role, Service, ServiceKind
from fairlead_wire.kubernetes.object_fields import get_map

_FIXED_ROLES = {ServiceKind.ONE_TIME: Role.JOB, ServiceKind.SCHEDULED: Role.CRON}
_QUESTION = (
    "Its volume can have a database or only the application's files. Add `x-fairlead: {role: store}` if a new version "
    "upgrades the data, so that an older image must never run on it. Add `x-fairlead: {role: app}` if a rollback may "
    "return to the old image."
)


@dataclass(frozen=True)
class WriterFacts:
    """What a project declares about a long-running service that writes to a volume.

    `is_own_code` is true if the service is built, has a hostname, or shares its image with such a service or a job.
    `provides_data` is true if its image declares a volume, or if a job depends on the service.
    """

    is_own_code: bool
    provides_data: bool
    has_dependencies: bool = False

    def choose_role(self) -> Role | None:
        """Return the role, or None if only the user can decide."""
        if self.provides_data:
            return None if self.is_own_code else Role.STORE
        if self.is_own_code:
            return Role.APP
        return None if self.has_dependencies else Role.STORE


def choose_roles(
    services: Sequence[Service], published: Set[str], claims: Mapping[str, Set[str]], findings: Findings
) -> dict[str, Role]:
    """Return each service's role. `claims` has the volumes to which each service writes."""
    roles = {}
    for service in services:
        role = service.declared_role or _FIXED_ROLES.get(service.kind)
        if role is None:
            role = _read_facts(service, services, published).choose_role() if claims[service.name] else Role.APP
        if role is None and service.image.key:
            findings.refuse(service.format_key("x-fairlead.role"), _QUESTION)
        roles[service.name] = role or Role.STORE
    return roles


def _read_facts(service: Service, services: Sequence[Service], published: Set[str]) -> WriterFacts:
    jobs = {item.name for item in services if item.kind is ServiceKind.ONE_TIME}
    clients = jobs.intersection(service.needed_by)  # A job such as `psql` uses the image of its database.
    return WriterFacts(
        is_own_code=service.name in _list_own_code(services, published | (jobs - clients)),
        provides_data=bool(clients or get_map(service.image.config, "Volumes")),
        has_dependencies=bool(get_map(service.spec, "depends_on").keys() - jobs),
    )


def _list_own_code(services: Sequence[Service], known: Set[str]) -> set[str]:
    """Return the services that are built or in `known`, and those with the same images."""
    sources = {service.image.source for service in services if service.spec.get("build") or service.name in known}
    return {service.name for service in services if service.image.source in sources}


def order_services(
    services: Sequence[Service],
    roles: Mapping[str, Role],
    published: Set[str],
    claims: Mapping[str, Set[str]],
    findings: Findings,
) -> list[list[Service]]:
    """Return groups of services that can start together.

    Compose starts independent services at the same time, so many files omit dependencies. Stores therefore come first,
    then jobs, then the others, unless `depends_on` has another order. A site that no service needs is in the last
    group, because it may be a proxy that is not ready without its backend.
    """
    by_name = {service.name: service for service in services}
    declared = {service.name: get_map(service.spec, "depends_on").keys() & by_name.keys() for service in services}
    needs = _add_role_order(declared, roles, claims)
    sorter = TopologicalSorter(needs)
    try:
        sorter.prepare()
    except CycleError:
        findings.refuse("services", "The services depend on each other in a cycle. Remove one `depends_on`.")
        return []
    groups: list[set[str]] = []
    while ready := sorter.get_ready():
        groups.append(set(ready))
        sorter.done(*ready)
    last = published - set().union(*needs.values())
    groups = [*(group - last for group in groups[:-1]), groups[-1].union(last)]
    return [[by_name[name] for name in sorted(group)] for group in groups if group]


def _add_role_order(
    declared: Mapping[str, set[str]], roles: Mapping[str, Role], claims: Mapping[str, Set[str]]
) -> dict[str, set[str]]:
    """Return the services that must be ready before each service.

    An app that starts before a migration serves the old schema, so only a job's own `depends_on` moves an app forward.
    A store that needs any other app starts after that app.
    """
    stores, jobs, apps = ({name for name in roles if roles[name] is role} for role in (Role.STORE, Role.JOB, Role.APP))
    late = apps - _add_dependencies(jobs, declared)
    stores = {store for store in stores if late.isdisjoint(_add_dependencies({store}, declared))}
    early = _add_dependencies(stores | jobs, declared)
    needs = {name: needed if name in early else needed | early for name, needed in declared.items()}
    first = {store for store in stores if jobs.isdisjoint(_add_dependencies({store}, declared))}
    for job in jobs:  # A job that writes to a store's volume can prepare it, so it does not wait for that store.
        needs[job] = needs[job] | {store for store in first if claims[store].isdisjoint(claims[job])}
    return needs


def _add_dependencies(names: Set[str], needs: Mapping[str, set[str]]) -> set[str]:
    found = set(names)
    while missing := set().union(*(needs[name] for name in found)) - found:
        found |= missing
    return found
