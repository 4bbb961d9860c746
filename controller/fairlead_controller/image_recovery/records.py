"""Lists the fleet's images in the database, so that every backup has their names and digests.

The registry's files and the database cannot change in one transaction. One task therefore compares the two and writes
the differences, which also repairs the list after a crash. The task clears its signal before it compares, so a change
during a write causes another comparison.
"""

from __future__ import annotations

import asyncio
from functools import partial

from fairlead_controller.model.fleet_image import PlatformImages, TaggedImages
from fairlead_controller.store.port import Repositories, Store
from fairlead_controller.wiring.ports import FleetImages


async def record_images_forever(images: FleetImages, store: Store, changed: asyncio.Event) -> None:
    """Update the database now and whenever `changed` is set, until canceled."""
    while True:
        changed.clear()
        await record_images(images, store)
        await changed.wait()


async def record_images(images: FleetImages, store: Store) -> None:
    """Store the differences between the expected images and the database's. Raises `FairleadError`."""
    recorded = await store.read(lambda repositories: repositories.image_records.all())
    expected = images.expected.stored
    changes = {
        reference: expected.get(reference, {})
        for reference in {*recorded, *expected}
        if _list_digests(recorded.get(reference, {})) != _list_digests(expected.get(reference, {}))
    }
    if changes:
        await store.write(partial(_write_changes, changes))


def _list_digests(images: PlatformImages) -> set[str]:
    return {image.digest for image in images.values()}


def _write_changes(changes: TaggedImages, repositories: Repositories) -> None:
    for reference, images in changes.items():
        if images:
            repositories.image_records.put(reference, images)
        else:
            repositories.image_records.remove(reference)
