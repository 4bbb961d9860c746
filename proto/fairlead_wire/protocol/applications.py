"""The summary of a cluster's applications. The fields are documented in fairlead/agent/v1/applications.proto."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from enum import StrEnum

SITE = "Site"
CRON_JOB = "CronJob"
TRAFFIC_MINUTES = 5
"""The period of a site's recent requests."""
ANY_HOST = "*"
"""The name of the site whose routes have no hostname."""
_GATEWAY = re.compile(r"-gw(?=-)")


class AppState(StrEnum):
    """The state of a site or a workload, from best to worst."""

    UP = "up"
    STOPPED = "stopped"
    STARTING = "starting"
    DEGRADED = "degraded"
    DOWN = "down"

    @property
    def is_failing(self) -> bool:
        """Whether the state causes a warning."""
        return self in (AppState.DEGRADED, AppState.DOWN)


@dataclass(frozen=True)
class PodSockets:
    """The TCP ports on which the processes of a pod listen."""

    uid: str
    ports: tuple[int, ...] = ()
    loopback_ports: tuple[int, ...] = ()


@dataclass(frozen=True)
class RouterCounter:
    """The requests that one of Traefik's routers has served since it was created."""

    router: str
    requests: int = 0
    errors: int = 0


@dataclass(frozen=True)
class IngressPod:
    """A pod of the ingress add-on."""

    uid: str
    node: str
    address: str


@dataclass(frozen=True)
class SiteRouters:
    """The routers with which Traefik serves one namespace's routes for a hostname."""

    host: str
    namespace: str
    routers: tuple[str, ...] = ()


@dataclass(frozen=True)
class Traffic:
    """The recent requests of a site. `errors` counts the responses with a 5xx status."""

    is_measured: bool = False
    requests: int = 0
    errors: int = 0
    failing_since: float = 0.0


@dataclass(frozen=True)
class SiteTraffic:
    """The recent requests of one namespace's routes for a hostname."""

    host: str
    namespace: str
    traffic: Traffic = field(default_factory=Traffic)


@dataclass(frozen=True)
class TenantNamespaces:
    """A tenant that gets its own report."""

    name: str
    namespaces: tuple[str, ...] = ()


@dataclass(frozen=True)
class SummaryRequest:
    """What the controller knows about a cluster, and the cluster's objects do not show."""

    knows_addons: bool = False
    has_ingress: bool = False
    has_load_balancer: bool = False
    enforces_policies: bool = False
    allows_external_names: bool = False
    middlewares: tuple[str, ...] = ()
    sockets: tuple[PodSockets, ...] = ()
    focus: str = ""
    tenants: tuple[TenantNamespaces, ...] = ()
    has_traffic: bool = False
    traffic: tuple[SiteTraffic, ...] = ()


@dataclass(frozen=True)
class Diagnosis:
    """The first broken link of a site, a workload or a load balancer. Each fact is caused by the next."""

    code: str = ""
    facts: tuple[str, ...] = ()
    fix: str = ""
    since: float = 0.0
    due_at: float = 0.0
    node: str = ""
    workload: str = ""

    def add_effect(self, fact: str) -> Diagnosis:
        """Return the diagnosis with a first fact that the others cause."""
        return replace(self, facts=(fact, *self.facts))


@dataclass(frozen=True)
class AppReport:
    """The state of a site, a workload or a load balancer."""

    kind: str
    name: str
    state: AppState = AppState.UP
    ready_pods: int = 0
    desired_pods: int = 0
    diagnosis: Diagnosis = field(default_factory=Diagnosis)
    certificate_expires_at: float = 0.0
    notes: tuple[str, ...] = ()
    traffic: Traffic = field(default_factory=Traffic)
    colocated_workload: str = ""
    nodes: tuple[str, ...] = ()
    unprobed_workload: str = ""
    namespaces: tuple[str, ...] = ()

    @property
    def awaits_first_pod(self) -> bool:
        """Whether no pod is ready, although the start has not taken unusually long."""
        return self.state is AppState.STARTING and not self.ready_pods

    @property
    def has_server_errors(self) -> bool:
        """Whether a site keeps returning 5xx responses although it has a ready pod. `state` ignores responses."""
        is_unserved = self.state in (AppState.DOWN, AppState.STOPPED) or self.awaits_first_pod
        return self.traffic.failing_since > 0 and not is_unserved

    @property
    def title(self) -> str:
        """The kind and the name, such as "Deployment shop/web"."""
        return "The site without a hostname" if self.name == ANY_HOST else f"{self.kind} {self.name}"


@dataclass(frozen=True)
class PodPort:
    """A port of a ready pod that receives a site's requests."""

    uid: str
    node: str
    port: int


@dataclass(frozen=True)
class TenantReport:
    """The applications of one tenant, computed only from its own objects."""

    name: str
    sites: tuple[AppReport, ...] = ()
    workloads: tuple[AppReport, ...] = ()
    total_sites: int = 0
    failing_sites: int = 0
    total_workloads: int = 0
    total_unready_workloads: int = 0
    failed_cron_jobs: tuple[AppReport, ...] = ()
    has_all_failed_cron_jobs: bool = False


@dataclass(frozen=True)
class ApplicationReport:
    """A cluster's applications. Each list has a limit, and starts with the worst state."""

    sites: tuple[AppReport, ...] = ()
    workloads: tuple[AppReport, ...] = ()
    load_balancers: tuple[AppReport, ...] = ()
    total_sites: int = 0
    failing_sites: int = 0
    total_workloads: int = 0
    total_unready_workloads: int = 0
    total_objects: int = 0
    targets: tuple[PodPort, ...] = ()
    focused: tuple[AppReport, ...] = ()
    similar_names: tuple[str, ...] = ()
    down_sites: int = 0
    degraded_sites: int = 0
    unexplained_workloads: int = 0
    pending_load_balancers: int = 0
    tenants: tuple[TenantReport, ...] = ()
    failed_cron_jobs: tuple[AppReport, ...] = ()
    ingress_pods: tuple[IngressPod, ...] = ()
    site_routers: tuple[SiteRouters, ...] = ()


def list_router_keys(router: str) -> list[str]:
    """Return the names under which a site can list a router, longest first.

    The name of an HTTPRoute's router continues with its Gateway and its rule.
    """
    matches = [*_GATEWAY.finditer(router)] if router.startswith("httproute-") else []
    return [router, *(router[: match.end()] for match in reversed(matches))]


def list_unexplained_workloads(workloads: Iterable[AppReport], sites: Iterable[AppReport]) -> list[AppReport]:
    """Return the failing workloads that are not the cause of a failing site."""
    explained = {site.diagnosis.workload for site in sites if site.state.is_failing}
    return [item for item in workloads if item.state.is_failing and item.title not in explained]
