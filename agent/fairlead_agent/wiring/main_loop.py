"""Builds the main loop, and the worker that executes its instructions."""

from __future__ import annotations

import asyncio
from contextlib import closing
from dataclasses import dataclass
from functools import partial

from fairlead_agent.components.condition_monitor import connect_to_apiserver
from fairlead_agent.components.liveness_probes import HostLivenessProber
from fairlead_agent.components.restore.etcd_data import HostEtcdData
from fairlead_agent.components.restore.etcdutl import ContainerEtcdutl
from fairlead_agent.components.restore.objects import RestoredObjects
from fairlead_agent.components.secret_rewrites.rewriter import ClusterSecretRewriter
from fairlead_agent.config import APISERVER_CA, APISERVER_CLIENT_CERTIFICATE
from fairlead_agent.helm_releases.reconciler import HelmReleaseReconciler
from fairlead_agent.host.ownership import OwnershipReconciler
from fairlead_agent.loop import AgentLoop
from fairlead_agent.machine.restore.stopping import APISERVER
from fairlead_agent.machine.view import PersistentState
from fairlead_agent.pod_network.endpoint import PodNetworkEndpoint
from fairlead_agent.session.connection import ControllerConnection
from fairlead_agent.verification.etcd_reader import connect_to_live_member
from fairlead_agent.verification.tasks import find_key_prefix
from fairlead_agent.wiring.shared import SharedParts
from fairlead_agent.wiring.subsystems import Subsystems
from fairlead_agent.worker import Worker


@dataclass(frozen=True)
class LoopParts:
    """The main loop, and the part of its worker that also runs as a background task."""

    loop: AgentLoop
    ownership: OwnershipReconciler


def build_main_loop(shared: SharedParts, subsystems: Subsystems, connection: ControllerConnection) -> LoopParts:
    """Create the main loop from the journal's state."""
    checker = PodNetworkEndpoint(lambda: asyncio.to_thread(shared.host.reader.read_resolvers))
    shared.exit_stack.callback(checker.close)
    etcd_data = HostEtcdData(
        shared.paths, subsystems.snapshots, ContainerEtcdutl(shared.user_docker), shared.host.guard
    )
    secrets = _build_secret_rewriter(shared)
    ownership = OwnershipReconciler(shared.paths, shared.policy, lambda: shared.late.loop.get_persistent_state())
    worker = Worker(
        runtime=shared.runtime,
        host=shared.host.linux,
        prober=shared.clients.prober,
        objects=subsystems.objects,
        issuer=connection,
        wall=shared.clock.wall,
        monotonic=shared.clock.monotonic,
        image_fetcher=subsystems.images.fetcher,
        checker=checker,
        etcd_data=etcd_data,
        rebooter=shared.host.rebooter,
        secrets=secrets,
        reconcile_objects=RestoredObjects(secrets.apiserver, lambda: shared.late.loop.view.assignment.objects).perform,
        ownership=ownership,
        pod_runtime=subsystems.containerd,
        liveness=HostLivenessProber(shared.paths),
    )
    loop = AgentLoop(
        worker=worker,
        policy=shared.policy,
        persistent=shared.persistent,
        save=partial(_save_state, shared, subsystems.releases),
        reporter=shared.reporter,
        event_queue=shared.event_queue,
        clock=shared.clock,
    )
    if shared.journal.warning:
        loop.emit_event("journal-key-lost", shared.journal.warning)
    return LoopParts(loop, ownership)


def _build_secret_rewriter(shared: SharedParts) -> ClusterSecretRewriter:
    apiserver = connect_to_apiserver(APISERVER_CLIENT_CERTIFICATE, APISERVER_CA, shared.paths)
    return ClusterSecretRewriter(
        shared.exit_stack.enter_context(closing(apiserver)),
        shared.exit_stack.enter_context(closing(connect_to_live_member(shared.paths))),
        lambda: shared.late.loop.view.assignment,
        lambda assignment: find_key_prefix(assignment.tasks),
    )


async def _save_state(shared: SharedParts, releases: HelmReleaseReconciler, new_state: PersistentState) -> None:
    """Write the persistent state to the journal in a worker thread. A stopped API server may get other data."""
    if APISERVER in new_state.stopped:
        shared.clients.applier.forget_applied()
        releases.interrupt()
    await asyncio.to_thread(shared.journal.save, new_state)
