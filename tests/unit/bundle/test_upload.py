"""The decisions of a bundle import: what an older controller can store, and which clusters are affected."""

from __future__ import annotations

from pathlib import Path

import pytest

from fairlead.api.v1.clusters_pb2 import Cluster
from fairlead.api.v1.images_pb2 import FleetImage
from fairlead_cli.bundle.document import ImageEntry
from fairlead_cli.bundle.upload import check_single_platform, list_affected_clusters
from fairlead_testing.images import small_bundle
from fairlead_wire.errors import Refused


@pytest.fixture
def entry(tmp_path: Path) -> ImageEntry:
    image = small_bundle.build_image(tmp_path, "one", small_bundle.BASE, architecture="arm64")
    return small_bundle.build_bundle_contents([image]).document.images[0]


def test_older_controller_keeps_the_images_of_its_nodes(entry: ImageEntry) -> None:
    stored = [FleetImage(reference="example.com/one:1", digest="sha256:other")]
    with pytest.raises(Refused, match="linux/amd64 nodes"):
        check_single_platform([entry], stored, ["aarch64", "x86_64"])
    check_single_platform([entry], stored, ["arm64", ""])
    check_single_platform([entry], [], ["amd64"])
    check_single_platform([entry], [FleetImage(reference="example.com/one:1", digest=entry.manifest)], ["amd64"])


def test_older_controller_gets_only_one_platform(entry: ImageEntry) -> None:
    with pytest.raises(Refused) as caught:
        check_single_platform([entry, entry.model_copy(update={"platform": "linux/amd64"})], [], ["arm64"])
    assert "--platform linux/arm64" in caught.value.next_step


@pytest.mark.parametrize(
    ("name", "tag", "expected"), [("kubelet", "v1.37.3", ("new",)), ("etcd", "3", ("new", "old")), ("agent", "1", ())]
)
def test_affected_clusters(entry: ImageEntry, name: str, tag: str, expected: tuple[str, ...]) -> None:
    clusters = [
        Cluster(name="clusters/new", kubernetes_version="v1.37.3"),
        Cluster(name="clusters/old", kubernetes_version="v1.37.2"),
    ]
    changed = entry.model_copy(update={"name": name, "references": (f"example.com/{name}:{tag}",)})
    assert list_affected_clusters(clusters, [changed], "v1.37.3") == expected
