"""Lets a control plane recover from a brief overload before a request is refused because of its health."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from fairlead_controller.api.actions.cluster_lookup import read_cluster
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.grpc_server.wait_notices import announce_wait
from fairlead_controller.model.cluster_state import Cluster, ClusterState
from fairlead_controller.plan.validation.upgrade.readiness import describe_recovery_wait
from fairlead_wire.errors import Refused
from fairlead_wire.protocol.slowness import extend_timeout

RECOVERY_SECONDS = 45.0
"""A component that lost its leader lease restarts in this time. Older clients wait 60 s for the whole call."""
POLL_SECONDS = 1.0


async def read_recovered_state(
    deps: ApiDependencies, cluster: Cluster, check: Callable[[ClusterState], None]
) -> ClusterState:
    """Return a cluster's state once `check` raises no `Refused`, nothing is likely to recover, or the time is up.

    The caller must check the returned state again.
    """
    loop = asyncio.get_running_loop()
    started_at = loop.time()
    while True:
        state = await deps.reconciler.read_state(cluster)
        slow_wait = describe_recovery_wait(state, only_slow_nodes=True)
        wait = slow_wait or describe_recovery_wait(state, only_slow_nodes=False)
        seconds = extend_timeout(RECOVERY_SECONDS) if slow_wait else RECOVERY_SECONDS
        if not wait or loop.time() >= started_at + seconds:
            return state
        with suppress(Refused):
            check(state)
            return state
        announce_wait(f"Waiting up to {seconds:.0f} s for {wait}.")
        await asyncio.sleep(POLL_SECONDS)
        cluster = await deps.store.read(partial(read_cluster, name=cluster.name))
