"""Runs the clusters' weekly reboot windows. `plan.operations.reboot_window` has the decisions.

This task only starts an ordinary rolling reboot, as an audited call by `PRINCIPAL`. The reconciler performs that
reboot, and resumes it after the controller's own server has rebooted.

The task keeps no state in memory. The event that records a start is stored in the same transaction as the reboot, so a
restart or a failover repeats no start. A restored database can be missing that event, so a window in which the database
was restored starts nothing. During the checks, a user can start an operation or remove the window, and another
cluster can start a reboot. That transaction therefore checks all three again.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from functools import partial

from fairlead.api.v1 import reboots_pb2
from fairlead_controller.api import mutations
from fairlead_controller.api.access import CallContext, current_call
from fairlead_controller.api.actions.cluster_lookup import require_active_cluster
from fairlead_controller.api.actions.reboot.rebooter import NodeRebooter
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.resource_names import NODES, format_resource_name
from fairlead_controller.api.views.assessment import assess_cluster
from fairlead_controller.fleet_state.reboot_window import read_history
from fairlead_controller.model.cluster_state import Cluster, ClusterPhase
from fairlead_controller.model.event import Event
from fairlead_controller.model.node import Node
from fairlead_controller.model.reboot_window import WindowHistory
from fairlead_controller.model.spec_sections.maintenance import RebootWindow
from fairlead_controller.plan.impact.reboot_window import accepts_api_outage
from fairlead_controller.plan.operations import reboot_window
from fairlead_controller.plan.operations.conflicts import Request
from fairlead_controller.plan.operations.reboot import check_no_running_reboot
from fairlead_controller.store.port import Repositories
from fairlead_controller.volumes.cluster.drill import is_drill
from fairlead_wire.errors import FairleadError
from fairlead_wire.security.identity import Principal, Role

ROUND_SECONDS = 60.0
CALL_TIMEOUT_SECONDS = 600.0
PRINCIPAL = Principal("system:reboot-window", Role.ADMIN)
"""The caller in events, operations and the audit log. No user can have this name."""
_METHOD = "/fairlead.api.v1.RebootService/RebootNodes"


@dataclass(frozen=True)
class _Window:
    """A cluster's window, with the nodes that require a reboot."""

    cluster: Cluster
    settings: RebootWindow
    history: WindowHistory
    due: list[Node]


class RebootWindows:
    """The background worker that starts the reboots of the clusters' windows, and records their results."""

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps = deps
        self._rebooter = NodeRebooter(deps)

    async def run(self) -> None:
        """Run rounds until canceled. The first pause gives the agents time to reconnect."""
        while True:
            await asyncio.sleep(ROUND_SECONDS)
            await self.run_round()

    async def run_round(self) -> None:
        """Start the reboots that are due. A failure in one cluster is raised after the others have had their turn."""
        windows = await self._deps.store.read(_read_windows)
        # Each cluster has its own task, and so its own call context.
        for result in await asyncio.gather(*map(self._advance, windows), return_exceptions=True):
            if result is not None:
                raise result

    async def _advance(self, window: _Window) -> None:
        now = self._deps.clock.now()
        cluster = window.cluster
        event = None
        if reboot_window.is_start_due(window.settings, window.history, window.due, now):
            try:
                await self._start_reboot(window, now)
            except FairleadError as error:
                event = reboot_window.build_refusal_event(cluster.name, window.settings, window.history, error, now)
        else:
            event = reboot_window.build_result_event(cluster, window.settings, window.history, window.due, now)
        if event:
            await mutations.commit_change(self._deps, partial(self._store_event, event))

    async def _start_reboot(self, window: _Window, now: float) -> None:
        """Start the reboot of the due nodes that allow it. Raises `FairleadError` if a check refuses."""
        deps = self._deps
        cluster = window.cluster
        await deps.store.read(partial(require_active_cluster, name=cluster.name, request=Request.SCHEDULED_REBOOT))
        check_no_running_reboot(await deps.store.read(lambda repositories: repositories.clusters.all()))
        errors = (await assess_cluster(deps, cluster)).concerns
        nodes = reboot_window.choose_nodes(window.settings, window.history, window.due, errors, now)
        request = reboots_pb2.RebootNodesRequest(
            names=[format_resource_name(NODES, node.name) for node in nodes],
            if_required=True,
            allow_outage=accepts_api_outage(cluster),
            validate_only=True,
        )
        closes_at = window.settings.weekly_window.find_closing(now)
        call = CallContext(PRINCIPAL, _METHOD, "", deps.clock.random_bytes(6).hex(), now + CALL_TIMEOUT_SECONDS)
        current_call.set(call)
        # The preview is not audited, because a refusal repeats in every round.
        preview = (await self._rebooter.reboot(request, closes_at)).preview
        if preview is None or not preview.nodes:
            return
        request.validate_only = False
        request.preview_token = preview.token

        async def get_request() -> reboots_pb2.RebootNodesRequest:
            return request

        async with deps.authorizer.authorize_call(call, get_request, has_certificate=False):
            await self._rebooter.reboot(request, closes_at)

    def _store_event(self, event: Event, repositories: Repositories) -> None:
        repositories.events.append(event, self._deps.clock.now())


def _read_windows(repositories: Repositories) -> list[_Window]:
    """Return the clusters' windows, or none in a drill or while a restore of the database is unconfirmed."""
    scheduled = [
        (cluster, settings)
        for cluster in repositories.clusters.all()
        if (settings := cluster.spec.spec.reboots) and cluster.phase is ClusterPhase.ACTIVE
    ]
    fleet = repositories.fleets.get()
    if not scheduled or fleet is None or fleet.restored_at or is_drill(repositories):
        return []
    due = reboot_window.list_due_nodes(repositories.nodes.all())
    clusters = {claim.node_id: claim.cluster for claim in repositories.claims.all()}
    return [
        _Window(
            cluster,
            settings,
            read_history(repositories, cluster.name),
            [node for node in due if clusters.get(node.id) == cluster.name],
        )
        for cluster, settings in scheduled
    ]
