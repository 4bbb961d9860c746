"""The gRPC service for the event log."""

from __future__ import annotations

from collections.abc import AsyncIterator
from functools import partial
from typing import Any

from fairlead.api.v1 import events_pb2, events_pb2_grpc
from fairlead_controller.api.access import get_caller
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.pagination import decode_numeric_page_token, encode_page_token, resolve_page_size
from fairlead_controller.api.resource_names import CLUSTERS, NODES, strip_collection
from fairlead_controller.api.views.explanations import explain_resources
from fairlead_controller.api.views.fleet_status import FleetStatusCollector
from fairlead_controller.api.views.messages import build_event_message, build_explanation_message
from fairlead_controller.model.event import Event, EventFilter
from fairlead_controller.store.port import Repositories

_LISTING = "events"


class EventService(events_pb2_grpc.EventServiceServicer):
    """Lists and streams events, and explains the state of resources."""

    def __init__(self, deps: ApiDependencies, collector: FleetStatusCollector) -> None:
        self._deps = deps
        self._collector = collector

    async def ListEvents(self, request: events_pb2.ListEventsRequest, context: Any) -> events_pb2.ListEventsResponse:
        """Return one page of matching events. The first page has the newest events."""
        size = resolve_page_size(request.page_size)
        before = decode_numeric_page_token(_LISTING, request.page_token)
        (cluster, node) = _get_cluster_and_node(request)
        event_filter = _build_event_filter(request)
        # Read one extra event to find out whether there is another page.
        events = await self._deps.store.read(
            lambda repositories: repositories.events.list_page(cluster, node, size + 1, before, event_filter)
        )
        entries = events[-size:]
        next_token = encode_page_token(_LISTING, entries[0].id) if len(events) > size else ""
        return events_pb2.ListEventsResponse(
            events=[build_event_message(event) for event in entries], next_page_token=next_token
        )

    async def WatchEvents(
        self, request: events_pb2.WatchEventsRequest, context: Any
    ) -> AsyncIterator[events_pb2.WatchEventsResponse]:
        """Stream matching events as they are recorded."""
        store = self._deps.store
        feed = self._deps.feed
        last_id = request.after_id or await store.read(lambda repositories: repositories.events.get_newest_id())
        await context.send_initial_metadata(())  # Signals to the client that it will miss no later event.
        while True:
            version = feed.get_version("events")
            events = await store.read(
                partial(_read_events_after, request=request, last_id=last_id, event_filter=_build_event_filter(request))
            )
            for event in events:
                last_id = event.id
                yield events_pb2.WatchEventsResponse(event=build_event_message(event))
            if not events:
                await feed.wait_for_change("events", version)

    async def Explain(self, request: events_pb2.ExplainRequest, context: Any) -> events_pb2.ExplainResponse:
        """Explain the state of the named nodes, clusters or components."""
        results = await explain_resources(self._deps, self._collector, get_caller(), request.names)
        return events_pb2.ExplainResponse(explanations=map(build_explanation_message, results))


def _read_events_after(
    repositories: Repositories, request: events_pb2.WatchEventsRequest, last_id: int, event_filter: EventFilter
) -> tuple[Event, ...]:
    return repositories.events.list_after(last_id, *_get_cluster_and_node(request), only=event_filter)


def _get_cluster_and_node(request: events_pb2.ListEventsRequest | events_pb2.WatchEventsRequest) -> tuple[str, str]:
    """Return the cluster name and node name that a request filters by."""
    return strip_collection(CLUSTERS, request.cluster), strip_collection(NODES, request.node)


def _build_event_filter(request: events_pb2.ListEventsRequest | events_pb2.WatchEventsRequest) -> EventFilter:
    return EventFilter(get_caller().clusters, tuple(request.kinds), tuple(request.except_kinds))
