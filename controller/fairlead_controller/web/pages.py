"""Defines the dashboard's pages: the RPC that authorizes each page, and the fragments that it shows."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache, partial
from typing import Any

from google.protobuf.message import Message
from markupsafe import Markup
from starlette.datastructures import QueryParams

from fairlead.api.v1 import clusters_pb2, nodes_pb2, operations_pb2
from fairlead_controller.api.access import RULES, authorize_method, get_caller
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.resource_names import CLUSTERS, NODES, build_not_found_error
from fairlead_controller.api.views import revisions
from fairlead_controller.api.views.activities import load_activity_messages
from fairlead_controller.api.views.cluster_status import list_component_statuses
from fairlead_controller.api.views.controllers import read_high_availability
from fairlead_controller.api.views.fleet_ca import read_fleet_ca_summary
from fairlead_controller.api.views.fleet_status import FleetStatusCollector
from fairlead_controller.api.views.volume_status import load_volume_status
from fairlead_controller.concurrency.offload import run_sized
from fairlead_controller.model.activity import ActivityKind
from fairlead_controller.model.event import EventFilter
from fairlead_controller.model.usage_history import UsageHistory
from fairlead_controller.plan.status.checks import ROLLOUT_PAUSED
from fairlead_controller.tenants.usage_reports import TenantReports
from fairlead_controller.volumes.cluster.coverage import find_schedule_gap
from fairlead_controller.web.charts import build_charts
from fairlead_controller.web.containers import LogFollower, follow_log, render_containers
from fairlead_controller.web.event_list import OBJECT_UPKEEP_KINDS, OVERVIEW_HIDDEN_KINDS, ROUTINE_KINDS, EventQuery
from fairlead_controller.web.fleet_map import FleetMap
from fairlead_controller.web.html import load_macros
from fairlead_controller.web.live_fragments import Fragments, LiveFragments
from fairlead_controller.web.overview import render_overview
from fairlead_controller.web.pods import PodTable
from fairlead_controller.web.tenants import render_tenants
from fairlead_wire.display.controllers import describe_database, get_role_name, supports_standbys
from fairlead_wire.display.fleet_ca import describe_rotation, is_rotating
from fairlead_wire.display.fleet_summary import COLUMNS, FleetSummary, matches_query
from fairlead_wire.display.formatting import get_short_name
from fairlead_wire.errors import FairleadError
from fairlead_wire.protocol.assignment import Subject
from fairlead_wire.protocol.usage import group_disks
from fairlead_wire.security.identity import Principal, Role

MAX_CACHED_PAGES = 32
MAX_ROWS = 200
MAX_FLEET_APPLICATIONS = 8
MAX_LOGS = 20
MAX_SNAPSHOTS = 8
MAX_VOLUMES = 25
VOLUME_REFRESH_SECONDS = 30.0
_COMMON, _FLEET, _NODE, _CLUSTER, _BACKUPS = map(load_macros, ("common", "fleet", "node", "cluster", "backups"))
_PODS = load_macros("pods")

PATHS = {
    "/": "fleet",
    "/nodes": "nodes",
    "/nodes/{name}": "node",
    "/clusters/{name}": "cluster",
    "/clusters/{name}/revisions": "revision",
    "/clusters/{name}/pods": "pods",
    "/tenants": "tenants",
    "/events": "events",
    "/logs": "logs",
}
"""Maps each URL path to a page name. The page has a template NAME.html and a method `Pages.build_NAME_page`."""
MEMBER_PAGE = "tenants"
"""The start page of a tenant's member. The RPCs of all other pages in this module deny members."""


@dataclass(frozen=True)
class PageRequest:
    """All inputs that a dashboard page depends on. Users with equal requests share one rendering.

    Templates access it as `view`.
    """

    page: str
    name: str
    query_text: str
    role: Role
    clusters: tuple[str, ...]

    def get_param(self, key: str) -> str:
        """Return the value of a query parameter, or "" if it is absent."""
        return QueryParams(self.query_text).get(key, "").strip()

    def get_int_param(self, key: str) -> int:
        """Return the value of a query parameter as an integer, or 0 if it is absent or not a number."""
        text = self.get_param(key)[:15]
        return int(text) if text.isdecimal() else 0

    @property
    def can_read_docker(self) -> bool:
        """Whether the user's role may read containers and logs on nodes."""
        return self.role in RULES["/fairlead.api.v1.DockerService/ReadLogs"].roles


@dataclass(frozen=True)
class Page:
    """A dashboard page, with the RPC and request that it is authorized as.

    `deferred` has fragments that are sent only over the stream, so that loading a page never waits for a node.
    `list_logs` returns a function for each log to follow.
    """

    method: str
    request: Message | None
    fragments: LiveFragments
    deferred: Sequence[LiveFragments] = ()
    list_logs: Callable[[], Awaitable[Sequence[LogFollower]]] | None = None


class Pages:
    """Builds dashboard pages and caches the most recently used ones."""

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps = deps
        self.collector = FleetStatusCollector(deps)
        self.tenants = TenantReports(deps.store, deps.images, deps.tenant_samples, deps.applications.get_status)
        self._create_fragments = partial(LiveFragments, deps.feed)
        self._volumes_listed_at: dict[str, float] = {}
        self.get_page: Callable[[PageRequest], Page] = lru_cache(MAX_CACHED_PAGES)(self.build_page)

    def build_page(self, view: PageRequest) -> Page:
        """Build the requested page without the cache."""
        page: Page = getattr(self, f"build_{view.page}_page")(view)
        return page

    def build_fleet_page(self, view: PageRequest) -> Page:
        """Build the overview page with the fleet's concerns, applications, node map, operations and events."""
        fleet_map = FleetMap()
        event_query = EventQuery(EventFilter(view.clusters, except_kinds=OVERVIEW_HIDDEN_KINDS), with_recoveries=True)

        async def render_fragments() -> Fragments:
            survey = await self._get_fleet_status(view)
            return {
                "summary": _FLEET.summary(survey, "" if view.clusters else await self._describe_ca_rotation()),
                "troubles": _COMMON.troubles(survey.concerns),
                **await self._render_overview(view, survey, MAX_FLEET_APPLICATIONS),
                "map": await run_sized(len(survey.nodes), fleet_map.render, survey),
                "controllers": await self._render_controllers(view),
                "changes": _COMMON.changes(survey.changes, await self._list_other_activities(view), 1),
                "events": _COMMON.events(await self._deps.store.read(event_query.read_groups), "", ""),
            }

        return Page("FleetService/WatchFleet", None, self._create_fragments(render_fragments))

    async def _render_overview(self, view: PageRequest, survey: FleetSummary, max_rows: int) -> Fragments:
        now = self._deps.clock.now()
        return await run_sized(len(survey.nodes), render_overview, survey, now, max_rows, view.can_read_docker)

    async def _render_controllers(self, view: PageRequest) -> Markup:
        """Render the leader and the standbys. They are hidden on SQLite and from users with a cluster-scoped role."""
        status = await read_high_availability(self._deps)
        controllers = status.controllers if supports_standbys(status) and not view.clusters else ()
        rows = [(controller, get_role_name(controller)) for controller in controllers]
        html: Markup = _FLEET.controllers(rows, describe_database(status))
        return html

    async def _list_other_activities(self, view: PageRequest, cluster: str = "") -> list[operations_pb2.Activity]:
        """Return the activities that are not cluster operations, which have their own progress bars."""
        activities = await load_activity_messages(self._deps, cluster, view.clusters)
        shown = (ActivityKind.RESTORE, ActivityKind.ROLLING, ActivityKind.CHANGE, ActivityKind.PAUSE)
        return [activity for activity in activities if activity.kind not in shown]

    async def _describe_ca_rotation(self) -> str:
        """Return the state of a fleet CA rotation that is running or has left dependents behind, or ""."""
        ca = await self._deps.store.read(partial(read_fleet_ca_summary, now=self._deps.clock.now()))
        return describe_rotation(ca.rotation) if is_rotating(ca) or ca.rotation.dependent_count else ""

    def build_nodes_page(self, view: PageRequest) -> Page:
        """Build the page with the searchable table of nodes."""
        search = view.get_param("find")
        order = view.get_param("order") if view.get_param("order") in COLUMNS else "state"

        async def render_fragments() -> Fragments:
            matching = [
                node for node in (await self._get_fleet_status(view)).nodes.values() if matches_query(node, search)
            ]
            return {
                "table": _FLEET.table(
                    sorted(matching, key=COLUMNS[order])[:MAX_ROWS], len(matching), COLUMNS, order, search
                )
            }

        return Page("FleetService/WatchFleet", None, self._create_fragments(render_fragments))

    def build_node_page(self, view: PageRequest) -> Page:
        """Build the page of one node, with its usage, components, pods, containers and events."""
        name = view.name
        deps = self._deps

        async def render_fragments() -> Fragments:
            survey = await self._get_fleet_status(view)
            if (node := survey.nodes.get(name)) is None:
                raise build_not_found_error(NODES, name)
            assignment = await deps.store.read(lambda repositories: repositories.assignments.get(node.id))
            connected = node.state == nodes_pb2.NODE_STATE_REACHABLE
            components = [
                *list_component_statuses(name, assignment, deps.observations.get_for_node(node.id), connected)
            ]
            usage = deps.sessions.get_usage(node.id)
            disks = group_disks(usage.disks if usage else ())
            names = ["", *survey.nodes, ""]
            return {
                "head": _NODE.head(node, names[names.index(name) - 1], names[names.index(name) + 1]),
                "troubles": _COMMON.troubles([concern for concern in survey.concerns if name in concern.nodes], False),
                "use": _NODE.use(node, disks, deps.sessions.get_usage_history(node.id)),
                "charts": _NODE.charts(
                    build_charts(deps.usage_histories.get(node.id, UsageHistory()), deps.clock.now())
                ),
                "components": _NODE.components(node, components, view.can_read_docker),
                "facts": _NODE.facts(node),
                "events": await self._render_recent_events(view, node=name),
            }

        pod_table = PodTable(deps, node=name)

        async def render_pods() -> Fragments:
            node = (await self._get_fleet_status(view)).nodes.get(name)
            cluster = get_short_name(node.cluster) if node else ""
            return {"pods": await pod_table.render(cluster) if cluster else _PODS.remark("")}

        # Containers and pods publish no events, so these fragments are refreshed only when they expire.
        renderers = (partial(render_containers, deps, name), render_pods) if view.can_read_docker else ()
        deferred = [self._create_fragments(render, "containers") for render in renderers]
        return Page(
            "NodeService/GetNode",
            nodes_pb2.GetNodeRequest(name=f"nodes/{name}"),
            self._create_fragments(render_fragments),
            deferred,
        )

    def build_cluster_page(self, view: PageRequest) -> Page:
        """Build the page of one cluster, with its applications, nodes, operations, backups, revisions and events."""
        fleet_map = FleetMap()
        request = clusters_pb2.ListRevisionsRequest(cluster=f"clusters/{view.name}", page_size=8)
        recent_revisions: list[clusters_pb2.Revision] = []

        async def render_fragments() -> Fragments:
            survey = (await self._get_fleet_status(view)).filter_by_clusters([view.name])
            if not survey.clusters:
                raise build_not_found_error(CLUSTERS, view.name)
            [cluster] = survey.clusters
            if not recent_revisions or recent_revisions[0].create_time != cluster.update_time:
                recent_revisions[:] = (
                    await self._deps.store.read(partial(revisions.list_revisions, request))
                ).revisions
            return {
                "head": _CLUSTER.head(cluster, any(concern.code == ROLLOUT_PAUSED for concern in survey.concerns)),
                "troubles": _COMMON.troubles(survey.concerns),
                "changes": _COMMON.changes(survey.changes, await self._list_other_activities(view, view.name), None),
                "map": await run_sized(len(survey.nodes), fleet_map.render, survey),
                **await self._render_overview(view, survey, MAX_ROWS),
                "rolling": _CLUSTER.rolling(cluster),
                "restore": _BACKUPS.restore(cluster),
                "backups": _BACKUPS.backups(cluster, self.collector.get_snapshots(view.name)[:MAX_SNAPSHOTS]),
                "releases": _CLUSTER.releases(cluster),
                "volumes": await self._render_volumes(view.name),
                "certificates": _CLUSTER.certificates(view.name, survey.expiries.get(view.name, ())),
                "revisions": _CLUSTER.revisions(view.name, recent_revisions),
                "facts": _CLUSTER.facts(
                    cluster, [node for node in survey.nodes.values() if node.role == "control-plane"]
                ),
                "events": await self._render_recent_events(view, cluster=view.name),
            }

        async def render_volumes() -> Fragments:
            await self.refresh_volumes(view.name)
            return {"volumes": await self._render_volumes(view.name)}

        deferred = self._create_fragments(render_volumes, "volumes")
        return Page("ClusterService/ListRevisions", request, self._create_fragments(render_fragments), [deferred])

    def build_pods_page(self, view: PageRequest) -> Page:
        """Build the page that lists a cluster's pods. It requires the same role as the containers of a node."""
        pod_table = PodTable(self._deps, namespace=view.get_param("namespace"), search=view.get_param("find"))

        async def render_fragments() -> Fragments:
            authorize_method("/fairlead.api.v1.DockerService/ListContainers", get_caller())
            if not (await self._get_fleet_status(view)).filter_by_clusters([view.name]).clusters:
                raise build_not_found_error(CLUSTERS, view.name)
            return {"head": _PODS.head(view.name)}

        async def render_pods() -> Fragments:
            return {"pods": await pod_table.render(view.name)}

        request = clusters_pb2.GetClusterRequest(name=f"clusters/{view.name}")
        deferred = self._create_fragments(render_pods, "containers")
        return Page("ClusterService/GetCluster", request, self._create_fragments(render_fragments), [deferred])

    async def refresh_volumes(self, name: str) -> None:
        """List a cluster's volumes again, unless that was done recently for any viewer."""
        now = self._deps.clock.now()
        if abs(now - self._volumes_listed_at.get(name, 0.0)) >= VOLUME_REFRESH_SECONDS:
            self._volumes_listed_at[name] = now
            with suppress(FairleadError):  # the inventory has the error, and the rest of the page must stay live
                await self._deps.volumes.refresh(name)

    async def _render_volumes(self, name: str) -> Markup:
        """Render a cluster's volumes as last listed."""
        cluster = await self._deps.store.read(lambda repositories: repositories.clusters.get(name))
        if cluster is None:
            raise build_not_found_error(CLUSTERS, name)
        gap = find_schedule_gap(cluster, await self._deps.get_bucket() if self._deps.get_bucket else None)
        html: Markup = _BACKUPS.volumes(name, await load_volume_status(self._deps, cluster), gap, MAX_VOLUMES)
        return html

    def build_revision_page(self, view: PageRequest) -> Page:
        """Build the page that shows one revision's spec and diff."""
        request = clusters_pb2.GetRevisionRequest(cluster=f"clusters/{view.name}", number=view.get_int_param("number"))

        async def render_fragments() -> Fragments:
            response = await self._deps.store.read(partial(revisions.get_revision, request))
            return {"revision": _CLUSTER.revision(view.name, response.revision, response.difference.split("\n")[2:])}

        return Page("ClusterService/GetRevision", request, self._create_fragments(render_fragments))

    def build_tenants_page(self, view: PageRequest) -> Page:
        """Build the page that lists the tenants, or shows one. Its viewers have the same role and scope."""
        user = Principal("", view.role, view.clusters)
        render = partial(
            render_tenants, self._deps, self.tenants, user, view.get_param("name"), view.get_param("month")
        )
        return Page("TenantService/ListTenants", None, self._create_fragments(render))

    def build_events_page(self, view: PageRequest) -> Page:
        """Build the page with the filterable event log."""
        kinds = tuple(view.get_param("kind").split())
        event_filter = EventFilter(view.clusters, kinds, () if kinds or view.get_param("routine") else ROUTINE_KINDS)
        event_query = EventQuery(
            event_filter,
            view.get_param("cluster"),
            view.get_param("node"),
            view.get_int_param("before"),
            limit=40,
            with_causes=True,
        )
        query = {key: view.get_param(key) for key in ("cluster", "node", "kind", "routine")}

        async def render_fragments() -> Fragments:
            return {"events": _COMMON.event_log(await self._deps.store.read(event_query.read_groups), query)}

        return Page("EventService/WatchEvents", None, self._create_fragments(render_fragments))

    def build_logs_page(self, view: PageRequest) -> Page:
        """Build the page that follows a container's logs on one or more nodes."""
        component = view.get_param("component")
        default_container = f"fairlead-{component}" if component else ""
        container = view.get_param("container") or default_container

        async def find_nodes() -> list[str]:
            """Return the nodes to read logs from. A cluster name expands to its nodes that run the component."""
            survey = await self._get_fleet_status(view)
            node_names = []
            for term in view.get_param("on").replace(",", " ").split() if container else ():
                members = {} if term in survey.nodes else survey.filter_by_clusters([term]).nodes
                with_component = [
                    name
                    for name, node in members.items()
                    if (Subject.TASK, component) in self._deps.observations.get_for_node(node.id)
                ]
                node_names += with_component or [*members] or [term]
            return [*dict.fromkeys(node_names)]

        async def render_fragments() -> Fragments:
            authorize_method("/fairlead.api.v1.DockerService/ReadLogs", get_caller())
            return {"about": _NODE.about_logs(container, await find_nodes(), MAX_LOGS)}

        async def list_logs() -> Sequence[LogFollower]:
            return [partial(follow_log, self._deps, node, container) for node in (await find_nodes())[:MAX_LOGS]]

        return Page("NodeService/ListNodes", None, self._create_fragments(render_fragments), list_logs=list_logs)

    async def _get_fleet_status(self, view: PageRequest) -> FleetSummary:
        """Return the cached fleet status, restricted to the user's clusters."""
        return (await self.collector.cache.get()).filter_by_clusters(view.clusters)

    async def _render_recent_events(self, view: PageRequest, cluster: str = "", node: str = "") -> Any:
        event_query = EventQuery(
            EventFilter(view.clusters, except_kinds=(*ROUTINE_KINDS, *OBJECT_UPKEEP_KINDS)), cluster, node
        )
        return _COMMON.events(await self._deps.store.read(event_query.read_groups), cluster, node)
