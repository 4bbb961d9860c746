"""Detection of an image in a server's Docker, with either image store."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from fairlead_cli.bringup.processes import CommandResult
from fairlead_cli.builder.builder import BuiltImage
from fairlead_cli.lab.images.image_source import filter_missing

CONFIG_DIGEST, MANIFEST_DIGEST = "sha256:c", "sha256:m"


@pytest.mark.parametrize(("known", "there"), [(CONFIG_DIGEST, True), (MANIFEST_DIGEST, True), ("sha256:other", False)])
def test_image_is_recognized_by_config_or_manifest_digest(known: str, there: bool) -> None:
    image = BuiltImage("etcd", ("etcd:3",), Path("etcd.tar"), CONFIG_DIGEST, MANIFEST_DIGEST, "cached", 0.0)
    missing = filter_missing([image], CommandResult(0, json.dumps([{"Id": known}]), ""))
    assert missing == ([] if there else [image])
