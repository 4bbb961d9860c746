"""`fairlead images bundle import` with several platforms and with released bundles, against a running controller."""

from __future__ import annotations

import base64
import gzip
import json
from pathlib import Path
from typing import Any

import pytest

from fairlead.api.v1.clusters_pb2 import Cluster
from fairlead_cli.images.upload import list_fleet_images
from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import Run
from fairlead_testing.images import small_bundle
from fairlead_testing.released import FairleadRelease, each_release
from fairlead_wire.images.platforms import AMD64, ARM64


def test_each_platform_is_imported_and_reported(fairlead: Run, beside: ThreadedServer, tmp_path: Path) -> None:
    file = str(small_bundle.write_bundle(tmp_path, architectures=("amd64", "arm64")))
    assert fairlead("bundle", "import", file, "--platform", "arm64").code == 0
    images = json.loads(fairlead("bundle", "import", file, "-o", "json").out)["images"]
    assert [(image["platform"], image["new"]) for image in images] == [(AMD64, True)] * 2 + [(ARM64, False)] * 2
    assert set(beside.server.images.get_platform_images("example.com/one:1")) == {AMD64, ARM64}
    lines = fairlead("bundle", "import", file).out.splitlines()
    assert [line.partition(": No new")[0] for line in lines] == [AMD64, ARM64]


def test_changed_component_image_points_to_plan(
    fairlead: Run, beside: ThreadedServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def list_clusters(_: object) -> list[Cluster]:
        return [Cluster(name="clusters/prod")]

    monkeypatch.setattr("fairlead_cli.connection.lookup.list_clusters", list_clusters)
    file = small_bundle.write_images(
        [small_bundle.build_image(tmp_path, "etcd", small_bundle.BASE)], tmp_path / "b.tar"
    )
    last_line = fairlead("bundle", "import", str(file)).out.splitlines()[-1]
    assert all(term in last_line for term in ("fairlead plan", "prod"))
    assert "fairlead plan" not in fairlead("bundle", "import", str(file)).out


def test_older_controller_gets_one_platform_or_nothing(
    fairlead: Run, beside: ThreadedServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def list_like_older_controller(client: Any) -> Any:
        listing = await list_fleet_images(client)
        listing.ClearField("stores_platforms")
        return listing

    monkeypatch.setattr("fairlead_cli.bundle.upload.list_fleet_images", list_like_older_controller)
    file = str(small_bundle.write_bundle(tmp_path, architectures=("amd64", "arm64")))
    fairlead("bundle", "import", file).expect_error(f"--platform {AMD64}")
    assert not beside.server.images.all()
    assert fairlead("bundle", "import", file, "--platform", AMD64).code == 0


@each_release
def test_released_bundle_is_imported(
    release: FairleadRelease, fairlead: Run, beside: ThreadedServer, tmp_path: Path
) -> None:
    file = tmp_path / "bundle.tar"
    file.write_bytes(gzip.decompress(base64.b64decode(release.read_text("bundle.tar.gz.base64"))))
    assert fairlead("bundle", "import", str(file)).code == 0
    assert list(beside.server.images.get_platform_images("example.com/one:1")) == [AMD64]
