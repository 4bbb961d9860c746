"""Lists the Node objects of a restored cluster in the background, and stores which of them are outdated."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable
from dataclasses import replace

import structlog

from fairlead.agent.v1 import listing_pb2, session_pb2
from fairlead_controller.background import BackgroundTasks
from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.phased_operation import PhasedOperation
from fairlead_controller.plan.phases.stale_nodes import find_stale_nodes
from fairlead_controller.plan.phases.tables import RECONCILE_NODES
from fairlead_controller.ports import Instructions
from fairlead_controller.store.port import Repositories, Store
from fairlead_wire.errors import FairleadError

_log = structlog.get_logger(__name__)

PAGE_TIMEOUT_SECONDS = 10.0
RETRY_SECONDS = 2.0


class StaleNodeFinder:
    """Runs one listing at a time for each cluster whose restore waits for the list of Nodes."""

    def __init__(
        self, store: Store, instructions: Instructions | None, wake: Callable[[str], None], background: BackgroundTasks
    ) -> None:
        self._store, self._instructions, self._wake, self._background = store, instructions, wake, background
        self._listing: set[str] = set()

    def start_if_needed(self, state: ClusterState) -> None:
        """Start a listing if the cluster's phase requires one. The cluster is woken when the listing ends."""
        phased, name = state.cluster.phased, state.cluster.name
        if phased is None or phased.phase != RECONCILE_NODES.name or phased.restore.stale_nodes is not None:
            return
        if name not in self._listing:
            self._listing.add(name)
            self._background.start(self._run_listing(state, phased), f"list the Nodes of cluster {name}")

    async def _run_listing(self, state: ClusterState, phased: PhasedOperation) -> None:
        name, is_listed = state.cluster.name, False
        try:
            is_listed = await self._find_and_store(state, phased)
        except Exception:
            _log.exception("cannot list the Nodes of a restored cluster, will retry", cluster=name)
        if not is_listed:
            await asyncio.sleep(RETRY_SECONDS)
        self._listing.discard(name)
        self._wake(name)

    async def _find_and_store(self, state: ClusterState, phased: PhasedOperation) -> bool:
        """Store the outdated Nodes or the reason that the listing failed, and return whether it succeeded."""
        name = state.cluster.name
        try:
            stale = find_stale_nodes(state, await self._list_pod_cidrs(phased.restore.member_ids[0]))
            restore = replace(phased.restore, stale_nodes=stale, listing_error="")
        except FairleadError as error:
            restore = replace(phased.restore, listing_error=error.message)

        def store_result(repositories: Repositories) -> None:
            cluster = repositories.clusters.get(name)
            if cluster is not None and cluster.phased == phased:
                repositories.clusters.set_phased_operation(name, replace(phased, restore=restore))

        await self._store.write(store_result)
        return restore.stale_nodes is not None

    async def _list_pod_cidrs(self, node_id: str) -> dict[str, str]:
        """Return the pod CIDR of each Node object, from the API server on one node. Raises `FairleadError`."""
        pod_cidrs: dict[str, str] = {}
        query = listing_pb2.ListObjects(resource="nodes")
        while self._instructions is not None:
            instruction = session_pb2.Instruction(list_objects=query)
            page = (await self._instructions.execute(node_id, instruction, PAGE_TIMEOUT_SECONDS)).object_page
            for item in json.loads(page.items or "[]"):
                pod_cidrs[item["metadata"]["name"]] = item.get("spec", {}).get("podCIDR", "")
            if not page.next_page_token:
                break
            query.page_token = page.next_page_token
        return pod_cidrs
