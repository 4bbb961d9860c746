"""Paths of the data files that ship with Fairlead: image recipes, lab files, systemd units and examples.

In a checkout, the paths point into the checkout. A wheel contains the same directories inside this package (see
`deploy/wheel_files.py`).
"""

from __future__ import annotations

from pathlib import Path

PACKAGE_DIR = Path(__file__).resolve().parents[1]
WHEEL_DATA_DIR = PACKAGE_DIR / "shipped"
IS_INSTALLED = WHEEL_DATA_DIR.is_dir()
ROOT = WHEEL_DATA_DIR if IS_INSTALLED else PACKAGE_DIR.parents[1]

RECIPES = Path("deploy/images")
SPEC = ROOT / "deploy" / "lab" / "cluster.yaml"
RUNTIME = ROOT / "deploy" / "lab" / "oci-runtime"
MONITORING = ROOT / "deploy" / "monitoring"
INSTALL = ROOT / "deploy" / "install"
UNITS = ROOT / "deploy" / "systemd"
JOIN = UNITS / "join.sh"
FIRST_BOOT = UNITS / "first-boot.sh"
POD = ROOT / "nginx-test-pod.yaml"
COMPOSE_FILE = ROOT / "docs" / "examples" / "shop" / "compose.yaml"

SOURCES = {
    "fairlead": "proto",
    "fairlead_wire": "proto",
    "fairlead_controller": "controller",
    "fairlead_agent": "agent",
    "fairlead_cli": "cli",
}
"""Maps each Fairlead package to its parent directory in a checkout. pip installs them side by side."""


def find_package_dirs() -> dict[str, Path]:
    """Return the source directory of each Fairlead package, by package name."""
    return {
        name: (PACKAGE_DIR.parent if IS_INSTALLED else ROOT / directory) / name for name, directory in SOURCES.items()
    }
