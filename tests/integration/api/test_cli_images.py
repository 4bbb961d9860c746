"""`fairlead images bundle import` and `fairlead images`, against a running controller."""

from __future__ import annotations

import asyncio
import gzip
import json
import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from fairlead_controller.images.fleet_images import StoredImages
from fairlead_controller.plan.catalog import REGISTRY_IMAGE
from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import Run
from fairlead_testing.controller.process import wait_until
from fairlead_testing.images.fleet_images import build_small_image, upload_image
from fairlead_testing.images.small_bundle import write_bundle
from fairlead_wire.images.build_tags import add_build_tag
from fairlead_wire.images.platforms import AMD64, ARM64

FIRST_IMAGE, SECOND_IMAGE = "example.com/one:1", "example.com/two:1"
REGISTRY_ENDPOINT = "192.0.2.10:7072"


@pytest.fixture
def images(beside: ThreadedServer) -> StoredImages:
    """The image store of a controller that runs a registry."""

    async def enable_registry() -> None:
        beside.server.images.set_registry_endpoint(REGISTRY_ENDPOINT)

    beside.do(enable_registry())
    return beside.server.images


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return write_bundle(tmp_path)


def test_import_sends_a_bundle_once(fairlead: Run, images: StoredImages, file: Path) -> None:
    first = fairlead("bundle", "import", str(file))
    assert first.code == 0, first.err
    assert all(term in first.out for term in ("2 of 2 images", "5 blobs", REGISTRY_ENDPOINT))
    again = fairlead("bundle", "import", str(file), "-o", "json")
    summary = json.loads(again.out)
    assert (summary["sent_blobs"], summary["sent_bytes"], summary["registry"]) == (0, 0, REGISTRY_ENDPOINT)
    assert [(entry["reference"], entry["new"]) for entry in summary["images"]] == [
        (FIRST_IMAGE, False),
        (SECOND_IMAGE, False),
    ]
    assert [entry["digest"] for entry in summary["images"]] == [tag[AMD64].digest for tag in images.all().values()]


def test_import_skips_blobs_that_were_already_sent(fairlead: Run, images: StoredImages, file: Path) -> None:
    assert fairlead("bundle", "import", str(file), "one").code == 0
    assert list(images.all()) == [FIRST_IMAGE]
    summary = json.loads(fairlead("bundle", "import", str(file), "-o", "json").out)
    assert summary["sent_blobs"] == 2  # both images share the base layer
    assert [(entry["reference"], entry["new"]) for entry in summary["images"]] == [
        (FIRST_IMAGE, False),
        (SECOND_IMAGE, True),
    ]


@pytest.mark.parametrize("harm", ["changed", "cut", "another"])
def test_invalid_bundle_imports_nothing(fairlead: Run, images: StoredImages, file: Path, harm: str) -> None:
    content = bytearray(gzip.decompress(file.read_bytes()))
    content[-5000] ^= 1
    if harm == "another":
        result = fairlead("bundle", "import", str(file), "--digest", "sha256:" + "0" * 64)
    else:
        file.write_bytes(content if harm == "changed" else content[:-5000])
        result = fairlead("bundle", "import", str(file))
    assert result.code == 1
    assert "→" in result.err
    assert (dict(images.all()), images.directory.exists()) == ({}, False)


def test_import_warns_if_controller_has_no_registry(fairlead: Run, beside: ThreadedServer, file: Path) -> None:
    result = fairlead("bundle", "import", str(file))
    assert result.code == 0
    assert "not running" in result.out


def test_import_requires_the_admin_role(fairlead: Run, beside: ThreadedServer, file: Path) -> None:
    from fairlead_wire.security.identity import Role

    beside.context("viewer", Role.VIEWER)
    fairlead("--context", "viewer", "bundle", "import", str(file)).expect_error("viewer", "admin role")


def test_import_resumes_after_a_lost_connection(
    fairlead: Run, beside: ThreadedServer, images: StoredImages, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    proxy = beside.add_proxied_context("cut")
    add_blob = images.add_blob
    cuts: list[int] = []

    async def disconnect_and_add_blob(*arguments: Any) -> None:
        if len(cuts) < 2:
            cuts.append(1)
            await proxy.cut()
        await add_blob(*arguments)

    monkeypatch.setattr(images, "add_blob", disconnect_and_add_blob)
    result = fairlead("--context", "cut", "bundle", "import", str(file))
    assert (result.code, len(cuts)) == (0, 2), result.err
    assert sorted(images.all()) == [FIRST_IMAGE, SECOND_IMAGE]


def test_ls_names_the_seed_of_a_zone(fairlead: Run, beside: ThreadedServer, images: StoredImages) -> None:
    for name in ("lab-1", "lab-2", "lab-3"):
        beside.agent(name)
    beside.do(upload_image(images, REGISTRY_IMAGE, build_small_image(b"program")))
    wait_until(lambda: all(term in fairlead("images", "ls").err for term in ("lab-1", REGISTRY_ENDPOINT)))
    [seed] = json.loads(fairlead("images", "ls", "-o", "json").out)["seeds"]
    assert seed == {"zone": "", "node": "nodes/lab-1", "at": ""}


def test_images_ls_lists_and_rm_removes_an_image(fairlead: Run, beside: ThreadedServer, images: StoredImages) -> None:
    beside.do(upload_image(images, "shop:1", build_small_image(b"one" * 1000)))
    listed = fairlead("images", "ls")
    assert "docker.io/library/shop:1" in listed.out
    assert all(term in listed.err for term in ("1 image", "11 KiB", REGISTRY_ENDPOINT))
    listing = json.loads(fairlead("images", "ls", "-o", "json").out)
    assert [image["reference"] for image in listing["images"]] == ["docker.io/library/shop:1"]
    assert "shop:1" in fairlead("images", "rm", "shop:1", "--dry-run").out
    removed = fairlead("images", "rm", "shop:1")
    assert (removed.code, "docker.io/library/shop:1" in removed.out, "no space freed" in removed.out) == (0, True, True)
    fairlead("images", "rm", "shop:1", "-o", "json").expect_error("docker.io/library/shop:1 not found")
    assert "0 images" in fairlead("images", "ls").err


def test_ls_and_rm_distinguish_platforms_and_builds(
    fairlead: Run, beside: ThreadedServer, images: StoredImages
) -> None:
    old, new = build_small_image(b"old"), build_small_image(b"new")
    for image in (old, new, build_small_image(b"new", architecture="arm64")):
        beside.do(upload_image(images, FIRST_IMAGE, image))

    def list_images(*flags: str) -> list[dict[str, Any]]:
        return list(json.loads(fairlead("images", "ls", *flags, "-o", "json").out)["images"])

    assert [(row["reference"], row["platform"]) for row in list_images()] == [
        (FIRST_IMAGE, AMD64),
        (FIRST_IMAGE, ARM64),
    ]
    assert ARM64 in fairlead("images", "ls").out
    superseded = [row["reference"] for row in list_images("--all") if row["superseded"]]
    assert superseded == [add_build_tag(FIRST_IMAGE, [old.image_id])]
    assert fairlead("images", "rm", FIRST_IMAGE, "--platform", "arm64").code == 0
    assert {row["platform"] for row in list_images("--all")} == {AMD64}
    fairlead("images", "rm", FIRST_IMAGE, "--platform", "arm64").expect_error(ARM64, "not found")


def test_ctrl_c_keeps_complete_blobs_and_drops_partial_ones(
    beside: ThreadedServer, images: StoredImages, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    reached, add_blob, digests = asyncio.Event(), images.add_blob, []

    async def hang_on_second_blob(*arguments: Any) -> None:
        digests.append(arguments[0])
        if len(digests) == 2:
            reached.set()
            await asyncio.Event().wait()
        await add_blob(*arguments)

    monkeypatch.setattr(images, "add_blob", hang_on_second_blob)
    program = "import sys; from fairlead_cli.main import run; sys.exit(run())"
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(path for path in sys.path if path)}
    command = [sys.executable, "-c", program, "bundle", "import", str(file)]
    process = subprocess.Popen(command, stderr=subprocess.PIPE, text=True, env=environment)
    beside.do(reached.wait())
    process.send_signal(signal.SIGINT)
    _, stderr = process.communicate(timeout=20)
    assert process.returncode == 130
    assert "Traceback" not in stderr
    monkeypatch.setattr(images, "add_blob", add_blob)
    assert images.find_missing_blobs(digests[:1]) == ()
    assert images.find_missing_blobs(digests[1:]) == tuple(digests[1:])
    assert not list((images.directory / "incoming").iterdir())
