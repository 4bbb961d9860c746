"""Defines the pages of a tenant's members: the tenant, and its pods, logs and Kubernetes events.

The pages have the paths of the fleet's pages, but read only the tenant's namespaces, which every tenant role can also
read with kubectl. A request never selects a node or a Docker container, and no page shows an agent's error, which can
name nodes. Any other page is the fleet's, and its RPC denies members.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import aclosing
from dataclasses import replace
from functools import lru_cache, partial

from markupsafe import Markup
from starlette.datastructures import QueryParams

from fairlead.api.v1 import volumes_pb2
from fairlead_controller.api.actions.live_objects import list_summaries
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.services.docker import DockerService
from fairlead_controller.api.views.volume_messages import VolumeMessages, build_unsupported_message, hide_fleet
from fairlead_controller.tenants.live_objects import MAX_NAMESPACE_OBJECTS, TenantObjects
from fairlead_controller.volumes.cluster.coverage import find_schedule_gap
from fairlead_controller.web.containers import LogFollower, SendEvent, build_log_request, send_log_lines
from fairlead_controller.web.html import load_macros
from fairlead_controller.web.live_fragments import Fragments, LiveFragments
from fairlead_controller.web.pages import (
    MAX_CACHED_PAGES,
    MAX_ROWS,
    VOLUME_REFRESH_SECONDS,
    Page,
    PageRequest,
    Pages,
)
from fairlead_controller.web.pods import MAX_POD_ROWS, ContainerLink, PodRow, build_pod_row, sort_pod_rows
from fairlead_wire.errors import FairleadError, Missing, Refused
from fairlead_wire.protocol.docker_frames import LogLineDecoder
from fairlead_wire.security.identity import Principal, TenantScope

PARAMS_BY_PAGE = {"tenants": ("month",), "pods": ("namespace", "find"), "logs": ("container",), "events": ()}
"""The pages that members can open, with the query parameters that each uses."""
MAX_TENANT_LOGS = 10
MAX_LOGS = 60
"""The logs that all members together can follow through one listener. An agent serves 256 Docker calls at a time."""
_METHOD = "TenantService/ListTenants"
_PODS, _TENANTS = map(load_macros, ("pods", "tenants"))


class MemberPages:
    """Builds the pages of members. They have their own cache, so that members cannot evict the fleet's pages."""

    def __init__(self, deps: ApiDependencies, pages: Pages) -> None:
        self._deps = deps
        self._pages = pages
        self._objects = TenantObjects(deps, partial(list_summaries, deps))
        self._create_fragments = partial(LiveFragments, deps.feed)
        self._volume_cards: dict[TenantScope, tuple[float, Markup]] = {}
        self._open_logs: Counter[TenantScope] = Counter()
        self._get_own_page: Callable[[PageRequest, TenantScope], Page] = lru_cache(MAX_CACHED_PAGES)(self._build_page)

    def get_page(self, view: PageRequest) -> Page:
        """Return a member's page, or the fleet's page for any other request."""
        scope = Principal("", view.role, view.clusters).tenant
        if scope is None:
            return self._pages.get_page(view)
        query = QueryParams({key: value for key in PARAMS_BY_PAGE.get(view.page, ()) if (value := view.get_param(key))})
        return self._get_own_page(replace(view, query_text=str(query)), scope)

    def _build_page(self, view: PageRequest, scope: TenantScope) -> Page:
        if view.page in PARAMS_BY_PAGE:
            page: Page = getattr(self, f"_build_{view.page}_page")(view, scope)
            return page
        return self._pages.build_page(view)

    def _build_tenants_page(self, view: PageRequest, scope: TenantScope) -> Page:
        async def render_workloads() -> Fragments:
            try:
                listing = await self._objects.list_workloads(scope)
            except FairleadError as error:
                return {"deployed": _TENANTS.remark("deployed", "Deployed images", str(error))}
            is_partial = listing.is_partial or len(listing.items) > MAX_ROWS
            return {"deployed": _TENANTS.deployed(scope.cluster, listing.items[:MAX_ROWS], is_partial)}

        renderers = (render_workloads, partial(self._render_volumes, scope))
        deferred = [self._create_fragments(render, "containers") for render in renderers]
        return replace(self._pages.build_tenants_page(view), deferred=deferred)

    async def _render_volumes(self, scope: TenantScope) -> Fragments:
        """Render a tenant's volumes, unless that was done recently for any of its members."""
        now = self._deps.clock.now()
        self._volume_cards = {
            key: entry for key, entry in self._volume_cards.items() if abs(now - entry[0]) < VOLUME_REFRESH_SECONDS
        }
        if (entry := self._volume_cards.get(scope)) is None:
            try:
                listing = await self._deps.member_runs.run(("volume-card", scope), partial(self._list_volumes, scope))
                entry = (now, _TENANTS.volumes(listing, MAX_ROWS))
            except FairleadError:
                entry = (now, _TENANTS.remark("volumes", "Volumes", "Cannot list the volumes. Contact a fleet admin."))
            self._volume_cards[scope] = entry
        return {"volumes": entry[1]}

    async def _list_volumes(self, scope: TenantScope) -> volumes_pb2.ListVolumesResponse:
        """Return a tenant's existing volumes as `fairlead volume ls` shows them to a member."""
        deps = self._deps
        tenant = await deps.volumes.open_tenant(scope.cluster, scope.name)
        await self._pages.refresh_volumes(scope.cluster)
        inventory = tenant.select(await deps.volumes.get_inventory(scope.cluster))
        bucket = await deps.get_bucket() if deps.get_bucket else None
        gap = find_schedule_gap(await self._objects.require_cluster(scope), bucket)
        messages = VolumeMessages(bucket, deps.volumes.attempts, is_for_member=True)
        claims = sorted(volume.claim for volume in inventory.volumes)
        listing = volumes_pb2.ListVolumesResponse(
            volumes=[messages.build_volume(inventory, claim, True, gap) for claim in claims],
            unsupported_volumes=map(build_unsupported_message, inventory.unsupported),
            warnings=filter(None, (inventory.cluster_error, inventory.bucket_error if bucket else "")),
        )
        hide_fleet(listing)
        return listing

    def _build_pods_page(self, view: PageRequest, scope: TenantScope) -> Page:
        namespace = view.get_param("namespace")
        search = view.get_param("find")

        async def render_head() -> Fragments:
            if view.name != scope.cluster:
                raise Missing("Page not found.")
            return {"head": _TENANTS.title("Pods", scope.name)}

        async def render_pods() -> Fragments:
            try:
                listing = await self._objects.list_summaries(scope, "pods", build_pod_row)
            except FairleadError as error:
                return {"pods": _PODS.remark(str(error))}
            rows = sort_pod_rows(
                pod for pod in listing.items if namespace in ("", pod.namespace) and search in pod.name
            )
            searched = MAX_NAMESPACE_OBJECTS if listing.is_partial else 0
            return {"pods": _PODS.pods(list(map(_hide_node, rows[:MAX_POD_ROWS])), len(rows), searched, False)}

        deferred = self._create_fragments(render_pods, "containers")
        return Page(_METHOD, None, self._create_fragments(render_head), [deferred])

    def _build_events_page(self, view: PageRequest, scope: TenantScope) -> Page:
        async def render_head() -> Fragments:
            return {"head": _TENANTS.title("Events", scope.name)}

        async def render_events() -> Fragments:
            try:
                listing = await self._objects.list_events(scope)
            except FairleadError as error:
                return {"events": _TENANTS.remark("events", "Kubernetes events", str(error))}
            return {"events": _TENANTS.events(listing.items, listing.is_partial)}

        deferred = self._create_fragments(render_events, "containers")
        return Page(_METHOD, None, self._create_fragments(render_head), [deferred])

    def _build_logs_page(self, view: PageRequest, scope: TenantScope) -> Page:
        target = view.get_param("container")

        async def render_fragments() -> Fragments:
            return {"about": _TENANTS.about_log(scope.cluster, target.split("/"))}

        async def list_logs() -> Sequence[LogFollower]:
            return [partial(self._follow_log, scope, target)] if target else []

        return Page(_METHOD, None, self._create_fragments(render_fragments), list_logs=list_logs)

    async def _follow_log(self, scope: TenantScope, target: str, send_event: SendEvent) -> None:
        """Send the log of NAMESPACE/POD/CONTAINER, and then why it ended. Returning would close the page's stream."""
        lines = LogLineDecoder()
        try:
            await self._send_log(scope, await self._find_container(scope, target), lines, send_event)
            ending = "The container stopped or was replaced. Reload the page to see newer logs."
        except FairleadError as error:
            ending = str(error)
        await send_event("lines", {"node": "", "lines": lines.get_partial_line(), "ending": ending})
        await asyncio.Event().wait()

    async def _find_container(self, scope: TenantScope, target: str) -> ContainerLink:
        """Return a started container of one of the tenant's pods. Raises `Missing` for any other name."""
        for pod in (await self._objects.list_summaries(scope, "pods", build_pod_row)).items:
            for container in pod.containers:
                if container.query and _format_target(pod, container) == target:
                    return container
        raise Missing("No pod of your tenant has started this container.", "Select a container on the Pods page.")

    async def _send_log(
        self, scope: TenantScope, container: ContainerLink, lines: LogLineDecoder, send_event: SendEvent
    ) -> None:
        if self._open_logs[scope] >= MAX_TENANT_LOGS or self._open_logs.total() >= MAX_LOGS:
            raise Refused("Too many logs are open.", "Close other log pages, or use `kubectl logs`.")
        request = build_log_request(container.query["on"], container.query["container"])
        self._open_logs[scope] += 1
        try:
            responses = DockerService(self._deps).forward_call("ReadLogs", request.SerializeToString())
            async with aclosing(responses):
                await send_log_lines(responses, lines, "", send_event)
        except FairleadError:
            raise Refused("Cannot read the log from the pod's server.", "Use `kubectl logs`.") from None
        finally:
            self._open_logs -= Counter([scope])


def _format_target(pod: PodRow, container: ContainerLink) -> str:
    return f"{pod.namespace}/{pod.name}/{container.name}"


def _hide_node(pod: PodRow) -> PodRow:
    """Return a row whose links name the containers as kubectl does."""
    started = (container for container in pod.containers if container.query)
    links = tuple(ContainerLink(item.name, {"container": _format_target(pod, item)}) for item in started)
    return replace(pod, node="", containers=links)
