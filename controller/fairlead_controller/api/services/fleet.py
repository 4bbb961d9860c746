"""The gRPC service for the fleet as a whole."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from importlib.metadata import version
from typing import Any

from fairlead.api.v1 import fleet_pb2, fleet_pb2_grpc, nodes_pb2, tenants_pb2
from fairlead_controller.api import mutations
from fairlead_controller.api.access import get_caller
from fairlead_controller.api.actions.recovery import describe_preview, preview_confirmation
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.pagination import paginate
from fairlead_controller.api.resource_names import CLUSTERS, NODES, format_resource_name
from fairlead_controller.api.subjects import list_visible_nodes
from fairlead_controller.api.views.controllers import read_high_availability
from fairlead_controller.api.views.fleet_ca import read_fleet_ca_summary
from fairlead_controller.api.views.fleet_status import FleetStatusCollector
from fairlead_controller.api.views.messages import to_timestamp
from fairlead_controller.model.fleet import FleetRecord
from fairlead_controller.model.node import Node
from fairlead_controller.reconcile import adoption
from fairlead_controller.reconcile.recovery import read_recovered_fleet, store_recovered_fleet
from fairlead_controller.store.port import Repositories
from fairlead_controller.wiring.ports import AheadAgent
from fairlead_wire.errors import Missing
from fairlead_wire.protocol.assignment import Assignment
from fairlead_wire.security.identity import Principal


@dataclass(frozen=True)
class _FleetRecords:
    """The stored fleet record, the caller's nodes, and the assignments of nodes that are ahead of the database."""

    fleet: FleetRecord
    nodes: tuple[Node, ...]
    assignments: Mapping[str, Assignment]


def _read_fleet_records(caller: Principal, ahead: Collection[str], repositories: Repositories) -> _FleetRecords:
    """Read the fleet record, the caller's nodes, and the stored assignments of those that are in `ahead`."""
    fleet = repositories.fleets.get()
    if fleet is None:
        raise Missing("The controller is not initialized.", "Run `fairlead-controller init` on the controller host.")
    nodes = list_visible_nodes(repositories, caller)
    return _FleetRecords(
        fleet, nodes, {node.id: repositories.assignments.get(node.id) for node in nodes if node.id in ahead}
    )


class FleetService(fleet_pb2_grpc.FleetServiceServicer):
    """Reports the fleet's status, concerns and metrics, and confirms a restored database."""

    def __init__(
        self,
        deps: ApiDependencies,
        collector: FleetStatusCollector,
        list_tenants: Callable[[Principal], Awaitable[Sequence[tenants_pb2.Tenant]]],
    ) -> None:
        self._list_tenants = list_tenants
        self._deps = deps
        self._collector = collector

    async def GetFleet(self, request: fleet_pb2.GetFleetRequest, context: Any) -> fleet_pb2.GetFleetResponse:
        """Return the fleet's endpoints, node counts, controllers, backup status and recovery state."""
        ahead = dict(self._deps.sessions.get_ahead_agents())
        fleet = self._build_fleet_message(
            await self._deps.store.read(partial(_read_fleet_records, get_caller(), ahead)), ahead
        )
        fleet.MergeFrom(describe_preview(await preview_confirmation(self._deps, ahead), get_caller()))
        disk_usage = await self._deps.get_disk_usage()
        disk = nodes_pb2.Disk(
            purpose="controller", free_bytes=disk_usage.free_bytes, total_bytes=disk_usage.total_bytes
        )
        fleet.MergeFrom(fleet_pb2.Fleet(last_backup_time=to_timestamp(disk_usage.backup_at), disk=disk))
        if not get_caller().clusters:
            fleet.ca.CopyFrom(await self._deps.store.read(partial(read_fleet_ca_summary, now=self._deps.clock.now())))
            fleet.high_availability.CopyFrom(await read_high_availability(self._deps))
        return fleet_pb2.GetFleetResponse(fleet=fleet)

    async def ListConcerns(
        self, request: fleet_pb2.ListConcernsRequest, context: Any
    ) -> fleet_pb2.ListConcernsResponse:
        """Return one page of the concerns in the caller's clusters."""
        numbered = [*enumerate((await self._collector.collect()).filter_by_clusters(get_caller().clusters).concerns)]
        entries, next_token = paginate(
            numbered, lambda entry: entry[0], "concerns", request.page_size, request.page_token
        )
        return fleet_pb2.ListConcernsResponse(concerns=[concern for _, concern in entries], next_page_token=next_token)

    async def WatchFleet(
        self, request: fleet_pb2.WatchFleetRequest, context: Any
    ) -> AsyncIterator[fleet_pb2.WatchFleetResponse]:
        """Stream the fleet's status, followed by each change to it."""
        last_sent = None
        async for full_survey in self._collector.cache.watch():
            if (survey := full_survey.filter_by_clusters(get_caller().clusters)) != last_sent:
                yield survey.build_update(last_sent)
                last_sent = survey

    async def GetMetrics(self, request: fleet_pb2.GetMetricsRequest, context: Any) -> fleet_pb2.GetMetricsResponse:
        """Return the fleet's metrics in the Prometheus text format."""
        # Lazy import: metrics are rarely used.
        from fairlead_controller.api.views.metrics import render_metrics

        survey = await self._collector.collect()
        tenants = await self._list_tenants(get_caller())
        return fleet_pb2.GetMetricsResponse(text=await render_metrics(self._deps, survey, tenants))

    async def ConfirmFleet(
        self, request: fleet_pb2.ConfirmFleetRequest, context: Any
    ) -> fleet_pb2.ConfirmFleetResponse:
        """Confirm a restored database, adopt the assignments that nodes are running, and resume applying changes."""
        ahead = self._deps.sessions.get_ahead_agents()
        now = self._deps.clock.now()
        blocks = (await preview_confirmation(self._deps, ahead, request.allow_removals)).blocks
        blocked = {node_id for block in blocks for node_id in block.node_ids}
        adoptable = {node_id: report for node_id, report in ahead.items() if node_id not in blocked}

        def store_confirmation(repositories: Repositories) -> tuple[adoption.ConfirmationResult, tuple[Node, ...]]:
            departed = store_recovered_fleet(repositories, read_recovered_fleet(repositories, ahead).fleet)
            for node in departed:
                message = (
                    f"Node {node.name} (ID {node.id}) was deleted from the restored database, because the node left "
                    "its cluster after the backup."
                )
                mutations.record_event(repositories, now, "node-forgotten", message, node=node.name)
            confirmed = adoption.confirm_restore(repositories, adoptable)
            if confirmed.changed:
                mutations.record_event(repositories, now, "fleet-confirmed", _describe_confirmation(confirmed))
            return confirmed, departed

        confirmed, _ = await mutations.commit_change(
            self._deps, store_confirmation, partial(self._resume_reconciling, blocked)
        )
        still_ahead = {
            node_id: report for node_id, report in ahead.items() if report.assignment is None or node_id in blocked
        }
        fleet = self._build_fleet_message(
            await self._deps.store.read(partial(_read_fleet_records, get_caller(), still_ahead)), still_ahead
        )
        preview = replace(await preview_confirmation(self._deps, {}), blocks=blocks)
        fleet.MergeFrom(describe_preview(preview, get_caller()))
        return fleet_pb2.ConfirmFleetResponse(
            fleet=fleet,
            adopted_nodes=[format_resource_name(NODES, name) for name in confirmed.adopted],
            changed=confirmed.changed,
        )

    async def _resume_reconciling(
        self, blocked: Collection[str], result: tuple[adoption.ConfirmationResult, tuple[Node, ...]]
    ) -> None:
        """Re-evaluate observe-only agents and reconcile every cluster after a database restore is confirmed.

        This also runs if nothing changed, because a client may confirm again after losing the response.
        """
        for departed in result[1]:
            self._deps.sessions.forget(departed.id)
        self._deps.sessions.restart_observed_only(blocked)
        for cluster in await self._deps.store.read(lambda repositories: repositories.clusters.all()):
            self._deps.reconciler.wake(cluster.name, is_urgent=True)

    def _build_fleet_message(self, records: _FleetRecords, ahead: Mapping[str, AheadAgent]) -> fleet_pb2.Fleet:
        fleet = records.fleet
        node_ids = {node.id for node in records.nodes}
        return fleet_pb2.Fleet(
            id=fleet.id,
            generation=fleet.generation,
            lineage=fleet.lineage,
            enrolment_endpoint=fleet.enrolment_endpoint,
            fleet_endpoint=fleet.fleet_endpoint,
            endpoints=[endpoint.fleet for endpoint in fleet.endpoints],
            create_time=to_timestamp(fleet.created_at),
            restore_time=to_timestamp(fleet.restored_at),
            nodes=len(node_ids),
            connected_nodes=len(node_ids & self._deps.sessions.get_connected_ids()),
            ahead_nodes=list(_describe_ahead_nodes(records, ahead)),
            controller_version=version("fairlead"),
        )


def _describe_ahead_nodes(records: _FleetRecords, ahead: Mapping[str, AheadAgent]) -> Iterator[fleet_pb2.AheadNode]:
    """Yield an API message for each node whose agent has a newer assignment than the database."""
    for node in records.nodes:
        if (report := ahead.get(node.id)) is None:
            continue
        stored_assignment = records.assignments[node.id]
        running = report.assignment
        yield fleet_pb2.AheadNode(
            node=format_resource_name(NODES, node.name),
            reason=report.reason,
            held_cluster=format_resource_name(CLUSTERS, running.cluster if running else ""),
            held_revision=running.revision if running else 0,
            stored_cluster=format_resource_name(CLUSTERS, stored_assignment.cluster),
            stored_revision=stored_assignment.revision,
            differences=adoption.list_differences(running, stored_assignment) if running else (),
            told=running is not None,
        )


def _describe_confirmation(confirmed: adoption.ConfirmationResult) -> str:
    """Return the event message for a confirmed restore, with the names of the adopted nodes."""
    adopted_note = (
        f" The database was updated to match what is running on these nodes: {', '.join(confirmed.adopted)}."
        if confirmed.adopted
        else ""
    )
    return f"The database restore was confirmed. The controller is applying changes again.{adopted_note}"
