"""Lists the fleet's images in the database, so that every backup has their names and digests, and the deleted tags.

The registry's files and the database cannot change in one transaction. One task therefore compares the two and writes
the differences, which also repairs the list after a crash. The task clears its signal before it compares, so a change
during a write causes another comparison.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from functools import partial

from fairlead_controller.images.fleet_images import StoredImages
from fairlead_controller.model.fleet_image import PlatformImages, TaggedImages
from fairlead_controller.store.port import Repositories, Store
from fairlead_controller.wiring.ports import Clock, FleetImages


async def open_recorded_images(images: StoredImages, store: Store) -> None:
    """Load the registry, and compare it with the database's lists. Raises `FairleadError`."""
    await images.open(*await store.read(_read_records))


async def record_images_forever(images: FleetImages, store: Store, clock: Clock, changed: asyncio.Event) -> None:
    """Update the database now and whenever `changed` is set, until canceled."""
    while True:
        changed.clear()
        await record_images(images, store, clock)
        await changed.wait()


async def record_images(images: FleetImages, store: Store, clock: Clock) -> None:
    """Store the differences between the expected images and the database's. Raises `FairleadError`."""
    recorded, recorded_deletions = await store.read(_read_records)
    expected = images.expected.stored
    changes = {
        reference: expected.get(reference, {})
        for reference in {*recorded, *expected}
        if _list_pushes(recorded.get(reference, {})) != _list_pushes(expected.get(reference, {}))
    }
    deleted = [reference for reference in images.list_deleted_tags() if reference not in expected]
    if changes or set(deleted) != recorded_deletions.keys():
        await store.write(partial(_write_changes, changes, deleted, clock.now()))


def _read_records(repositories: Repositories) -> tuple[TaggedImages, Mapping[str, float]]:
    return repositories.image_records.all(), repositories.image_records.list_deleted()


def _list_pushes(images: PlatformImages) -> set[tuple[str, int]]:
    """Return each image's digest and push time. File systems round that time."""
    return {(image.digest, int(image.put_at)) for image in images.values()}


def _write_changes(changes: TaggedImages, deleted: Sequence[str], at: float, repositories: Repositories) -> None:
    repositories.image_records.put_deleted(deleted, at)
    for reference, images in changes.items():
        if images:
            repositories.image_records.put(reference, images)
        else:
            repositories.image_records.remove(reference)
