"""Lets the projects of a cluster that has lost a server start, and requests each site as a visitor does."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from http import HTTPStatus
from math import inf

from fairlead_cli.bringup.processes import raise_if_interrupted
from fairlead_cli.bringup.steps import ReportStatus
from fairlead_cli.bringup.wait import STALL_TIMEOUT_SECONDS
from fairlead_cli.deploy.planning import list_hostnames
from fairlead_cli.deploy.restoring import fit_project
from fairlead_cli.deploy.session import Namespace, Session, open_session
from fairlead_cli.deploy.site_checks import SiteChecker, SiteResult
from fairlead_cli.deploy.translation.inputs import Document
from fairlead_cli.framework.operation import OperationRun
from fairlead_cli.install.access import FleetAccess
from fairlead_cli.kubeconfigs.emergency_kubeconfig import find_own
from fairlead_cli.kubeconfigs.kubeconfig_file import get_servers
from fairlead_cli.recovery import site_return
from fairlead_cli.recovery.site_return import RestoreOutcome
from fairlead_wire.applications.reading import read_objects
from fairlead_wire.applications.summary import summarize_applications
from fairlead_wire.errors import FairleadError, Unreachable
from fairlead_wire.protocol.applications import ApplicationReport, SummaryRequest

POLL_SECONDS = 2.0
RECONNECT_SECONDS = 30.0
"""An application that has kept running can return errors until it has reconnected to its database."""


@dataclass(frozen=True)
class SiteState:
    """The result for one hostname. `works` is None if this machine cannot reach the ingress."""

    hostname: str
    works: bool | None
    message: str


@contextmanager
def connect_to_cluster(run: OperationRun, access: FleetAccess) -> Iterator[Session]:
    """Open a session that can also use the routes of the emergency kubeconfig, such as an SSH tunnel."""
    session = open_session(run.context, access.cluster)
    if emergency := find_own(access.get_context(), access.cluster):
        servers = {**session.api.access.servers, **get_servers(emergency.config)}
        session.api.access = replace(session.api.access, servers=servers)
    with closing(session.api):
        yield session


def restart_delayed_pods(session: Session, outcome: RestoreOutcome) -> None:
    """Replace the pods that have kept failing without their volumes' services, so that they start at once."""
    pods = Namespace(session.api, "").list_objects("Pod", "") if outcome.restored_namespaces else []
    for pod in site_return.list_delayed_pods(pods, outcome.restored_namespaces):
        Namespace(session.api, pod["metadata"]["namespace"]).delete("Pod", pod["metadata"]["name"])


def fit_restored_projects(session: Session, outcome: RestoreOutcome) -> list[str]:
    """Run the migrations that the restored projects are missing, and return the failures. A failure stops no other."""
    failures = []
    for project in sorted(outcome.projects):
        try:
            fit_project(session, project, STALL_TIMEOUT_SECONDS, makes_copies=project in outcome.used_projects)
        except Unreachable:
            raise
        except FairleadError as error:
            failures.append(f"Project {project} may be missing a migration on its restored volumes. {error}")
    return failures


def wait_for_workloads(session: Session, outcome: RestoreOutcome, report: ReportStatus) -> list[str]:
    """Wait while workloads keep becoming ready, and describe those that still have no ready pod."""
    fewest = inf
    deadline = inf
    while unready := site_return.list_awaited_workloads(_read_applications(session), outcome):
        if len(unready) < fewest:
            fewest = len(unready)
            deadline = time.monotonic() + STALL_TIMEOUT_SECONDS
        if time.monotonic() >= deadline:
            break
        others = f" (and {len(unready) - 1} more)" if unready[1:] else ""
        report(site_return.describe_state(unready[0]) + others)
        time.sleep(POLL_SECONDS)
        raise_if_interrupted()
    return [site_return.describe_state(item) for item in unready]


def check_sites(session: Session, outcome: RestoreOutcome) -> list[SiteState]:
    """Return the state of every site that is not stopped. A request needs a ready pod and an exact hostname."""
    cluster = Namespace(session.api, "")
    sites = _read_applications(session).sites
    ingresses = {name: item for item in cluster.list_objects("Ingress", "") for name in list_hostnames(item)}
    unserved = filter(site_return.is_unserved, sites)
    states = {site.name: SiteState(site.name, False, site_return.describe_state(site)) for site in unserved}
    blocked = {site.name for site in sites if outcome.blocked_namespaces.intersection(site.namespaces)}
    hostnames = site_return.list_requested_hostnames(sites, ingresses)
    deadline = time.monotonic() + RECONNECT_SECONDS
    while hostnames:
        states |= _request_sites(cluster, hostnames, ingresses)
        if time.monotonic() >= deadline:
            break
        hostnames = [name for name in hostnames if states[name].works is False and name not in blocked]
    return [states[name] for name in sorted(states)]


def _select_hostname(ingress: Document, hostname: str) -> Document:
    """Return an Ingress with one hostname, like those of `fairlead deploy`."""
    metadata = ingress.get("metadata", {"name": hostname})
    return {"metadata": metadata, "spec": {"rules": [{"host": hostname, "http": {"paths": [{"path": "/"}]}}]}}


def _request_sites(
    cluster: Namespace, hostnames: Sequence[str], routes: Mapping[str, Document]
) -> dict[str, SiteState]:
    """Request the sites. `routes` has the Ingress of each hostname with a rule for `/`."""
    ingresses = [_select_hostname(routes.get(name, {}), name) for name in hostnames]
    # Some APIs always return status 400. Unlike a release, a restore does not change which hostnames they accept.
    earlier = {f"{scheme}://{name}": HTTPStatus.BAD_REQUEST for name in hostnames for scheme in ("http", "https")}
    results = SiteChecker(cluster, earlier, routed_hostnames=routes).check(ingresses)
    pairs = zip(hostnames, results, strict=True)
    return {name: SiteState(name, result.is_served, _describe(result)) for name, result in pairs}


def _describe(result: SiteResult) -> str:
    if result.is_served is None:
        return f"{result.url} has ready pods, but was not requested, because this machine cannot reach the ingress."
    return f"{result.url} {result.failure or 'works'}."


def _read_applications(session: Session) -> ApplicationReport:
    async def fetch(path: str) -> Document | None:
        return session.api.get(path)

    now = time.time()
    return summarize_applications(asyncio.run(read_objects(fetch, now)), SummaryRequest(), now)
