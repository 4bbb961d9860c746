"""Handles requests to reboot nodes and to cancel a reboot. The reconciler performs the reboot of a cluster's nodes."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, replace
from functools import partial

from fairlead.agent.v1 import reboot_pb2, session_pb2
from fairlead.api.v1 import reboots_pb2
from fairlead_controller.api import mutations
from fairlead_controller.api.actions.accept_changes import AcceptedChange, ChangeAcceptor
from fairlead_controller.api.actions.cluster_lookup import require_active_cluster
from fairlead_controller.api.actions.drain_node import resolve_drain_timeout
from fairlead_controller.api.actions.reboot.preview import build_cluster_preview, build_free_preview
from fairlead_controller.api.actions.reboot.selection import Selection, select_nodes
from fairlead_controller.api.actions.recovering_components import read_recovered_state
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.views.assessment import find_rolling_operation
from fairlead_controller.model import reboot_window
from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.node import Node
from fairlead_controller.model.operation import Operation, OperationState
from fairlead_controller.model.rolling_operation import RebootSettings, RollingOperation
from fairlead_controller.plan.operations import lifecycle
from fairlead_controller.plan.operations import reboot as reboots
from fairlead_controller.plan.operations.conflicts import (
    Request,
    check_nodes_adopted,
)
from fairlead_controller.plan.operations.reboot import start_reboot
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import FairleadError, Refused, Unreachable
from fairlead_wire.reasons import Reason

REBOOT_ACCEPTED = "reboot-accepted"
REBOOT_CANCELED = "reboot-canceled"
INSTRUCTION_TIMEOUT_SECONDS = 45.0


@dataclass(frozen=True)
class RebootResult:
    """The operation and the preview of a reboot request. Each can be absent."""

    operation: Operation | None = None
    preview: reboots_pb2.RebootPreview | None = None


class NodeRebooter:
    """Previews, starts and cancels reboots."""

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps = deps

    async def reboot(self, request: reboots_pb2.RebootNodesRequest, window_closes_at: float = 0.0) -> RebootResult:
        """Start or preview a reboot. A request for nodes whose reboot is running returns that operation.

        `window_closes_at` is set if the cluster's weekly window requests the reboot.
        """
        store = self._deps.store
        acceptor = ChangeAcceptor(self._deps.clock, request.request_id)
        drain_seconds = resolve_drain_timeout(request.drain_seconds)
        if not request.validate_only and (previous := await store.read(acceptor.find_previous_result)):
            return RebootResult(previous.operation)
        selection = await store.read(partial(select_nodes, request=request))
        if selection.cluster is None and window_closes_at:  # The nodes have just left the window's cluster.
            return RebootResult()
        if selection.cluster is None:
            return await self._reboot_free_nodes(request, selection)
        if running := await store.read(partial(_find_same_reboot, selection=selection)):
            return RebootResult(running)
        await store.read(partial(require_active_cluster, name=selection.cluster.name, request=Request.REBOOT))
        state = await read_recovered_state(self._deps, selection.cluster, partial(_require_healthy, selection))
        self._check_nodes(request, selection)
        check_nodes_adopted(Request.REBOOT, state, selection.node_ids)
        reboots.check_etcd_health(state, selection.node_ids)
        settings = RebootSettings(
            selection.node_ids,
            drain_seconds=0 if request.skip_drain else drain_seconds,
            window_closes_at=window_closes_at,
        )
        rolling = start_reboot(self._deps.clock.random_bytes(6).hex(), settings, self._deps.clock.now())
        candidate = replace(state, cluster=lifecycle.continue_with(state.cluster, rolling))
        preview = await build_cluster_preview(self._deps, candidate, selection, is_scheduled=bool(window_closes_at))
        if request.validate_only or not selection.nodes:
            return RebootResult(preview=preview)
        if preview.outage and not request.allow_outage:
            raise Refused(
                f"Cluster {state.cluster.name} has fewer than three control plane nodes, so its Kubernetes API is "
                "unavailable while one of them reboots. Nothing was rebooted.",
                "Add `--allow-outage` to reboot anyway.",
                reason=Reason.OUTAGE_NOT_ALLOWED,
            )
        transaction = partial(_store_reboot, acceptor=acceptor, name=state.cluster.name, rolling=rolling)
        return RebootResult(await acceptor.submit(self._deps, transaction), preview)

    async def cancel(self, cluster: str, request_id: str) -> Operation:
        """Cancel a cluster's reboot, and return the operation that returns the current wave to service."""
        acceptor = ChangeAcceptor(self._deps.clock, request_id)
        return await acceptor.submit(self._deps, partial(_store_cancellation, acceptor=acceptor, name=cluster))

    def _check_nodes(self, request: reboots_pb2.RebootNodesRequest, selection: Selection) -> None:
        """Raise `Refused` if a node cannot be rebooted, or if the nodes differ from the confirmed preview."""
        reboots.check_nodes(selection.nodes, self._deps.sessions.get_connected_ids())
        reboots.check_node_policies(selection.nodes)
        if request.preview_token not in ("", selection.token):
            raise Refused(
                "The nodes to reboot have changed or have rebooted since the preview. Nothing was rebooted.",
                "Run the command again and review the new preview.",
                reason=Reason.PLAN_CHANGED,
            )

    async def _reboot_free_nodes(self, request: reboots_pb2.RebootNodesRequest, selection: Selection) -> RebootResult:
        """Reboot free nodes all at once, because they run no pods."""
        self._check_nodes(request, selection)
        if not request.validate_only:
            errors = await asyncio.gather(*(self._reboot_free_node(node) for node in selection.nodes))
            if error := next(filter(None, errors), None):
                raise error
        return RebootResult(preview=build_free_preview(selection))

    async def _reboot_free_node(self, node: Node) -> FairleadError | None:
        """Instruct a free node's agent to reboot, and return the error if it refuses."""
        at = self._deps.clock.now()
        message = f"Requested a reboot of {node.name}."
        await mutations.commit_change(
            self._deps,
            lambda repositories: mutations.record_event(repositories, at, REBOOT_ACCEPTED, message, node=node.name),
        )
        instruction = session_pb2.Instruction(reboot_host=reboot_pb2.RebootHost(boot_id=node.facts.boot_id))
        try:
            await self._deps.instructions.execute(node.id, instruction, INSTRUCTION_TIMEOUT_SECONDS)
        except Unreachable:
            return None  # the shutdown can close the session before the agent responds
        except Refused as error:
            return Refused(f"Could not reboot {node.name}. {error.message}", error.next_step)
        return None


def _require_healthy(selection: Selection, state: ClusterState) -> None:
    reboots.check_nodes(selection.nodes, state.fleet.reachable | state.fleet.observed_only)
    reboots.check_etcd_health(state, selection.node_ids)


def _find_same_reboot(repositories: Repositories, selection: Selection) -> Operation | None:
    """Return the running operation of a reboot that includes all selected nodes."""
    cluster = selection.cluster
    if cluster is None or cluster.reboot is None:
        return None
    operation = find_rolling_operation(repositories, cluster)
    is_running = operation is not None and operation.state is OperationState.RUNNING
    return operation if is_running and set(selection.node_ids) <= set(cluster.reboot.reboot.node_ids) else None


def _store_reboot(
    repositories: Repositories, acceptor: ChangeAcceptor, name: str, rolling: RollingOperation
) -> AcceptedChange:
    count = len(rolling.reboot.node_ids)
    nodes = f"{count} {'node' if count == 1 else 'nodes'} of cluster {name}"
    if closes_at := rolling.reboot.window_closes_at:
        cluster = require_active_cluster(repositories, name, Request.SCHEDULED_REBOOT)
        reboots.check_window_open(cluster, closes_at, acceptor.clock.now())
        reboots.check_no_running_reboot(repositories.clusters.all())
        kind = reboot_window.STARTED
        message = f"The reboot window started rebooting {nodes}."
    else:
        cluster = require_active_cluster(repositories, name, Request.REBOOT)
        kind = REBOOT_ACCEPTED
        message = f"Started rebooting {nodes}."
    return acceptor.accept(repositories, lifecycle.continue_with(cluster, rolling), kind, message)


def _store_cancellation(repositories: Repositories, acceptor: ChangeAcceptor, name: str) -> AcceptedChange:
    """Supersede the reboot's operation, so that a client that watches it does not see a success."""
    cluster = require_active_cluster(repositories, name, Request.CONTROL)
    at = acceptor.clock.now()
    if cluster.reboot is None:
        raise Refused(
            f"Cluster {name} has no reboot to cancel.",
            f"Run `fairlead cluster events --cluster {name}` to see how the last reboot finished.",
            reason=Reason.NO_REBOOT,
        )
    canceled = lifecycle.abandon(cluster, reboots.cancel_reboot(cluster.reboot, at))
    return acceptor.accept(
        repositories, canceled, REBOOT_CANCELED, f"Canceled the reboot of cluster {name}.", supersedes=True
    )
