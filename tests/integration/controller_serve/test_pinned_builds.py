"""A real controller keeps the builds that a cluster's revision pins when their tag is deleted."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from fairlead.api.v1 import images_pb2, images_pb2_grpc
from fairlead_controller.images.fleet_images import StoredImages
from fairlead_controller.process.image_backups import IMAGES_DIR
from fairlead_controller.store.sqlite_store import SqliteStore
from fairlead_testing.controller.lab_cluster import build_lab_spec
from fairlead_testing.controller.process import ControllerProcess
from fairlead_testing.images.fleet_images import build_small_image, upload_image
from fairlead_wire.images.build_tags import add_build_tag
from fairlead_wire.images.platforms import AMD64

pytestmark = pytest.mark.slow

API_PROXY = "docker.io/fairlead/api-proxy:3.0"


@pytest.fixture
def controller(tmp_path: Path) -> Iterator[ControllerProcess]:
    """An initialized controller that is not started yet, on a machine without the registry binary."""
    with closing(ControllerProcess(tmp_path, environment={**os.environ, "PATH": str(tmp_path)})) as process:
        yield process


async def test_deleting_a_tag_keeps_its_pinned_build(controller: ControllerProcess) -> None:
    image, spec = build_small_image(b"one"), build_lab_spec()
    store, pins = SqliteStore.open_exclusive(controller.data, None), {API_PROXY: {AMD64: image.image_id}}
    await store.write(lambda repositories: repositories.clusters.add_revision(spec, "", {}, 1.0, image_pins=pins))
    await store.close()
    images = StoredImages(controller.data / IMAGES_DIR, lambda: 1.0)
    await images.open()
    await upload_image(images, API_PROXY, image)
    await images.close()
    controller.start()
    controller.wait_for_log("registry program not found, nodes cannot pull images from this controller")
    async with controller.channel() as channel:
        request = images_pb2.DeleteFleetImageRequest(reference=API_PROXY)
        response = await images_pb2_grpc.ImageServiceStub(channel).DeleteFleetImage(request, timeout=20)
    assert response.kept_builds == [add_build_tag(API_PROXY, [image.image_id])]
