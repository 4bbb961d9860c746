"""Hatch build hook that adds image recipes, lab files, systemd units and examples to the wheel.

The files keep their repository paths below `fairlead_cli/shipped`, where `system/shipped_files.py` finds them.
An editable installation reads them from the checkout.

The release workflow sets FAIRLEAD_RELEASE_URL to the URL below which it publishes the output directory. The wheel then
also lists the URL and checksum of each bundle in that directory, for `fairlead install`.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

SHIPPED = (
    "deploy/environment.sh",
    "deploy/wheel_files.py",
    "deploy/images",
    "deploy/install",
    "deploy/lab",
    "deploy/monitoring",
    "deploy/systemd",
    "docs/examples/shop",
    "nginx-test-pod.yaml",
    "pyproject.toml",
    "constraints.txt",
    "LICENSE",
    "README.md",
)
BUNDLE_LIST = "released-bundles.json"


def list_bundles(directory: Path, version: str, url: str) -> list[dict[str, str]]:
    """Describe the bundles of a Fairlead version in a directory. Raises FileNotFoundError if there is none."""
    bundles = []
    for path in sorted(directory.iterdir()):
        if match := re.fullmatch(rf"fairlead-{re.escape(version)}-kubernetes-(v[\d.]+)-(\w+)\.tar\.gz", path.name):
            with path.open("rb") as stream:
                checksum = hashlib.file_digest(stream, "sha256").hexdigest()
            location = f"{url.rstrip('/')}/{path.name}"
            bundles.append(
                {"kubernetes": match[1], "platform": f"linux/{match[2]}", "url": location, "sha256": checksum}
            )
    if not bundles:
        raise FileNotFoundError(f"{directory} has no bundle of Fairlead {version}. Create the bundles first.")
    return bundles


class ShippedFiles(BuildHookInterface[Any]):
    """Adds the data files to a wheel build."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Map each source path to its path in the wheel."""
        if version == "editable":
            return
        build_data["force_include"] |= {path: f"fairlead_cli/shipped/{path}" for path in SHIPPED}
        if url := os.environ.get("FAIRLEAD_RELEASE_URL"):
            listing = Path(self.directory, BUNDLE_LIST).absolute()
            listing.write_text(json.dumps(list_bundles(listing.parent, self.metadata.version, url)), encoding="utf-8")
            build_data["force_include"][str(listing)] = f"fairlead_cli/shipped/{BUNDLE_LIST}"

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        """Delete the list of bundles from the output directory."""
        Path(self.directory, BUNDLE_LIST).unlink(missing_ok=True)
