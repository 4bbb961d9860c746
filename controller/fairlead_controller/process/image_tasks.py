"""Lists the background tasks that protect, recover and bound the fleet's images."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from typing import Any

from fairlead_controller.api.actions.prune_images import prune_images_forever
from fairlead_controller.api.actions.used_images import select_unused_builds
from fairlead_controller.image_recovery.holder_images import SpareLists
from fairlead_controller.image_recovery.records import record_images_forever
from fairlead_controller.image_recovery.refill import RegistryRefill
from fairlead_controller.images.fleet_images import StoredImages
from fairlead_controller.model.node import NodeRole
from fairlead_controller.process.build import Subsystems
from fairlead_controller.reconcile.restored_objects import list_on_node
from fairlead_wire.errors import FairleadError
from fairlead_wire.util.supervisor import Work

LIST_TIMEOUT_SECONDS = 5.0
_UNFINISHED_PODS = "status.phase!=Succeeded,status.phase!=Failed"


def list_image_tasks(images: StoredImages, subsystems: Subsystems, has_standbys: bool) -> Iterator[tuple[str, Work]]:
    """Yield each task with its name. With standbys, no node takes over, so nodes keep no spare images."""
    deps = subsystems.deps
    sessions = subsystems.dispatch.sessions

    def announce(spares: SpareLists, restic_only: SpareLists) -> None:
        sessions.seeds.set_spare_images(spares, sessions.get_connected_ids(), restic_only)

    async def list_pods() -> list[Any]:
        """The pods only order the refill, so any connected control plane node will do, and a failure omits some."""
        connected = sessions.get_connected_ids()
        claims = await deps.store.read(lambda repositories: repositories.claims.all())
        control_planes = (item for item in claims if item.role is NodeRole.CONTROL_PLANE and item.node_id in connected)
        pods = []
        with suppress(TimeoutError):
            async with asyncio.timeout(LIST_TIMEOUT_SECONDS):
                for node_id in {claim.cluster: claim.node_id for claim in control_planes}.values():
                    with suppress(FairleadError):
                        pods += await list_on_node(deps.instructions, node_id, "pods", _UNFINISHED_PODS)
        return pods

    async def read_names() -> dict[str, str]:
        nodes = await deps.store.read(lambda repositories: repositories.nodes.all())
        return {node.id: node.name for node in nodes if not node.revoked}

    async def refill() -> None:
        # After an error, a new instance also queries the nodes whose copies were interrupted.
        get_connected = sessions.get_connected_ids
        await RegistryRefill(images, deps.relays, get_connected, read_names, time.monotonic, list_pods).run()

    images_changed = asyncio.Event()
    images.on_change(images_changed.set)
    yield "list images in the database", partial(record_images_forever, images, deps.store, deps.clock, images_changed)
    yield "refill the registry", refill
    yield "delete unused image blobs", partial(images.collect_garbage_forever, partial(select_unused_builds, deps))
    yield "delete superseded releases", partial(prune_images_forever, deps)
    if has_standbys:
        announce({}, {})
    else:
        yield "keep images for a takeover", partial(deps.holder_images.run, announce)
        yield "copy pushed images", deps.pushed_copies.run
