"""`fairlead images push` uploads an image from a real Docker Engine."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import Run
from fairlead_testing.images.engine_image import import_test_image

pytestmark = pytest.mark.engine

REGISTRY_ENDPOINT = "192.0.2.10:7072"


@pytest.fixture
def image(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[str]:
    monkeypatch.setenv("FAIRLEAD_CACHE", str(tmp_path / "cache"))
    with import_test_image() as reference:
        yield reference


@pytest.fixture(autouse=True)
def _registry(beside: ThreadedServer) -> None:
    async def enable_registry() -> None:
        beside.server.images.set_registry_endpoint(REGISTRY_ENDPOINT)

    beside.do(enable_registry())


def test_push_prints_the_name_that_pods_use_and_sends_layers_once(
    fairlead: Run, beside: ThreadedServer, image: str, tmp_path: Path
) -> None:
    pushed = fairlead("images", "push", image)
    assert (pushed.code, pushed.out) == (0, f"{REGISTRY_ENDPOINT}/docker.io/{image}\n"), pushed.err
    assert "2 blobs" in pushed.err
    assert "every cluster" in pushed.err
    [[stored]] = (tag.values() for tag in beside.server.images.all().values())
    inspected = subprocess.run(["docker", "image", "inspect", image], capture_output=True, check=True, timeout=20)
    [local_image] = json.loads(inspected.stdout)
    assert stored.image_id == local_image["Id"] or local_image["Id"] in stored.digest
    again = fairlead("images", "push", image, "-o", "json")
    assert json.loads(again.out)["sent_blobs"] == 0
    renamed = fairlead("images", "push", image, "--as", "example.com/shop:1", "-o", "json")
    assert json.loads(renamed.out)["sent_blobs"] == 0
    assert sorted(beside.server.images.all()) == [f"docker.io/{image}", "example.com/shop:1"]
    assert not [path for path in (tmp_path / "cache").rglob("*") if path.is_file() and path.parent.name != "locks"]


@pytest.mark.parametrize(
    ("words", "term"),
    [
        (["img-none:1"], "img-none:1 not found"),
        (["img-none@sha256:0"], "digests are not supported"),
        (["img-none:1", "--as", "example.com:5000/x"], "(example.com:5000)"),
    ],
)
def test_push_errors_are_reported_with_a_next_step(fairlead: Run, words: list[str], term: str) -> None:
    fairlead("images", "push", *words).expect_error(term, "→")
