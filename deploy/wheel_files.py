"""Hatch build hook that adds image recipes, lab files, systemd units and an example pod to the wheel.

The files keep their repository paths below `fairlead_cli/shipped`, where `fairlead_cli/shipped_files.py` finds them.
An editable installation reads them from the checkout.
"""

from __future__ import annotations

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
    "nginx-test-pod.yaml",
    "pyproject.toml",
    "constraints.txt",
    "LICENSE",
    "README.md",
)


class ShippedFiles(BuildHookInterface[Any]):
    """Adds the data files to a wheel build."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Map each source path to its path in the wheel."""
        if version != "editable":
            build_data["force_include"] |= {path: f"fairlead_cli/shipped/{path}" for path in SHIPPED}
