"""Puts into a wheel what the commands need beside the code: recipes of images, the lab, units, an example pod.

They lie there as in a checkout, below `fairlead_cli/shipped`, where `fairlead_cli/shipped_files.py` looks. An editable
installation has the checkout itself.
"""

from __future__ import annotations

from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

SHIPPED = (
    "deploy/images",
    "deploy/lab",
    "deploy/monitoring",
    "deploy/systemd",
    "nginx-test-pod.yaml",
    "pyproject.toml",
    "constraints.txt",
    "LICENSE",
)


class ShippedFiles(BuildHookInterface[Any]):
    """hatchling calls it before it builds a wheel."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Names the files, by where they are and where they go."""
        if version != "editable":
            build_data["force_include"] |= {path: f"fairlead_cli/shipped/{path}" for path in SHIPPED}
