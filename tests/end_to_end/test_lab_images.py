"""The fleet's registry runs in a lab, and a bundle is uploaded to it only once."""

from __future__ import annotations

import secrets
from pathlib import Path

from fairlead_cli.bundle import create
from fairlead_cli.lab import network
from fairlead_cli.lab.controller import process
from fairlead_testing.images import small_bundle
from fairlead_testing.lab.cluster import LabCluster

IMAGE = "example.com/one:1"


def create_unique_bundle(directory: Path) -> Path:
    """Create a bundle with one single-layer image. Its content is random because deleted blobs stay for an hour."""
    image = small_bundle.build_image(directory / "blobs", "one", {"/one": secrets.token_bytes(16)})
    create.write_bundle(
        small_bundle.build_bundle_contents([image], {}), directory / "new.tar", small_bundle.build_silent_step()
    )
    return directory / "new.tar"


def test_bundle_is_uploaded_only_once(lab: LabCluster, tmp_path: Path) -> None:
    file = str(create_unique_bundle(tmp_path))
    registry = f"{network.require_addresses(lab.lab).host}:{process.REGISTRY_PORT}"
    try:
        first = lab.run_json("bundle", "import", file)
        assert (first["registry"], first["sent_blobs"]) == (registry, 2)
        second = lab.run_json("bundle", "import", file)
        assert (second["sent_blobs"], second["sent_bytes"]) == (0, 0)
        assert IMAGE in [image["reference"] for image in lab.run_json("images", "ls")["images"]]
    finally:
        lab.run("images", "rm", IMAGE)
