"""`fairlead images push` names the nodes on which the image is not in effect. The fleet already has the layers."""

from __future__ import annotations

import json

import pytest

from fairlead_cli.images.engine import EngineImages
from fairlead_controller.model.node import Claim, NodeRole
from fairlead_testing.controller.api_server import ThreadedServer, add_ready_node
from fairlead_testing.controller.cli_runner import Run
from fairlead_testing.controller.lab_cluster import build_lab_spec
from fairlead_testing.images.fleet_images import build_small_image, upload_image

SHOP = "docker.io/library/shop:1"


def prepare_push(beside: ThreadedServer, monkeypatch: pytest.MonkeyPatch, *architectures: str) -> None:
    """Store an image for each architecture. The local Docker has the last one."""
    for architecture in architectures:
        image = build_small_image(b"shop", architecture=architecture)
        beside.do(upload_image(beside.server.images, SHOP, image))
    monkeypatch.setattr(EngineImages, "get_image_id", lambda self, name: image.image_id)


@pytest.mark.parametrize(
    ("nodes", "stored", "wanted"),
    [
        (["amd64"], ["amd64"], []),
        (["amd64"], ["arm64"], ["amd64"]),
        (["amd64"], ["amd64", "arm64"], ["amd64"]),
        (["amd64", "arm64"], ["amd64"], ["arm64"]),
        (["amd64", "arm64"], ["amd64", "arm64"], []),
    ],
)
def test_push_warns_about_nodes_that_cannot_run_the_image(
    fairlead: Run, beside: ThreadedServer, monkeypatch: pytest.MonkeyPatch, nodes, stored, wanted
) -> None:
    for architecture in nodes:
        add_ready_node(beside.server, architecture, architecture=architecture)
    prepare_push(beside, monkeypatch, *stored)
    pushed = fairlead("images", "push", "shop:1")
    assert pushed.code == 0, pushed.err
    assert [name for name in ("amd64", "arm64") if f"--platform linux/{name}" in pushed.err] == wanted


def test_push_names_a_disconnected_member(
    fairlead: Run, beside: ThreadedServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    member, _ = add_ready_node(beside.server, "web-1")
    add_ready_node(beside.server, "free-1")
    beside.store(lambda repositories: repositories.clusters.add_revision(build_lab_spec(), "", {}, 0))
    beside.store(lambda repositories: repositories.claims.add(Claim(member.id, "lab", NodeRole.WORKER, 0)))
    prepare_push(beside, monkeypatch, "amd64")
    pushed = fairlead("images", "push", "shop:1", "-o", "json")
    assert [item["node"] for item in json.loads(pushed.out)["unconfirmed_nodes"]] == ["web-1"]
    assert (pushed.code, "web-1" in pushed.err) == (0, True)
