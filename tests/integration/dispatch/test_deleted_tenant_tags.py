"""Nodes learn which tags of tenants were deleted. They still run a cached image that is only missing from the list."""

from __future__ import annotations

from pathlib import Path

import pytest

from fairlead_controller.dispatch import image_sources
from fairlead_controller.images.fleet_images import StoredImages
from fairlead_controller.model.fleet_image import ImageDeletion
from fairlead_testing.images.fleet_images import StoreHarness, build_small_image, upload_image
from fairlead_wire.images.platforms import AMD64

WEB = "lab.fairlead.internal/shop/web"


def list_deleted(images: StoredImages) -> list[str]:
    message = image_sources.build_image_sources(images, AMD64, ())
    return [image.reference for image in message.unavailable_images if image.is_deleted]


async def test_latest_deletions_are_announced_until_the_next_push(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(image_sources, "MAX_DELETED_TAGS", 2)
    store = StoreHarness(tmp_path)
    for reference in (f"{WEB}:1", f"{WEB}:2", f"{WEB}:3", "docker.io/library/public:1"):
        await upload_image(store.images, reference, build_small_image(reference.encode()))
        await store.images.delete(ImageDeletion(reference))
    images = await store.reopen()
    assert list_deleted(images) == [f"{WEB}:2", f"{WEB}:3"]

    await upload_image(images, f"{WEB}:3", build_small_image(b"new"))
    assert list_deleted(images) == [f"{WEB}:1", f"{WEB}:2"]
    await images.close()
