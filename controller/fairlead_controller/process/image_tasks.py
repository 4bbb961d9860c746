"""Lists the background tasks that protect, recover and bound the fleet's images."""

from __future__ import annotations

import time
from collections.abc import Coroutine, Iterator, Mapping
from typing import Any

from fairlead_controller.api.actions.prune_images import prune_images_forever
from fairlead_controller.image_recovery.records import record_images_forever
from fairlead_controller.image_recovery.refill import RegistryRefill
from fairlead_controller.images.fleet_images import StoredImages
from fairlead_controller.process.build import Subsystems


def list_image_tasks(
    images: StoredImages, subsystems: Subsystems, has_standbys: bool
) -> Iterator[tuple[str, Coroutine[Any, Any, None]]]:
    """Yield each task with its name. With standbys, no node takes over, so nodes keep no spare images."""
    deps = subsystems.deps
    sessions = subsystems.dispatch.sessions

    def announce(spares: Mapping[str, tuple[str, ...]]) -> None:
        sessions.seeds.set_spare_images(spares, sessions.get_connected_ids())

    yield "list images in the database", record_images_forever(images, deps.store)
    yield "refill the registry", RegistryRefill(images, deps.relays, sessions.get_connected_ids, time.monotonic).run()
    yield "delete unused image blobs", images.collect_garbage_forever()
    yield "delete superseded releases", prune_images_forever(deps)
    if has_standbys:
        announce({})
    else:
        yield "keep images for a takeover", deps.holder_images.run(announce)
