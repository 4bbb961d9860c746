"""Where the files lie that come with Fairlead beside its code: recipes of images, the lab, units, an example pod.

In a checkout that is the checkout; a wheel has them inside this package, in the same folders (`deploy/wheel_files.py`).
"""

from __future__ import annotations

from pathlib import Path

HERE = Path(__file__).resolve().parent
IN_A_WHEEL = HERE / "shipped"
IS_INSTALLED = IN_A_WHEEL.is_dir()
ROOT = IN_A_WHEEL if IS_INSTALLED else HERE.parents[1]

RECIPES = Path("deploy/images")
SPEC = ROOT / "deploy" / "lab" / "cluster.yaml"
RUNTIME = ROOT / "deploy" / "lab" / "oci-runtime"
MONITORING = ROOT / "deploy" / "monitoring"
UNITS = ROOT / "deploy" / "systemd"
JOIN = UNITS / "join.sh"
FIRST_BOOT = UNITS / "first-boot.sh"
POD = ROOT / "nginx-test-pod.yaml"

SOURCES = {
    "fairlead": "proto",
    "fairlead_wire": "proto",
    "fairlead_controller": "controller",
    "fairlead_agent": "agent",
    "fairlead_cli": "cli",
}
"""Our packages, each with the folder of a checkout that it is in; pip puts them side by side."""


def packages() -> dict[str, Path]:
    """Our packages by name, each with the folder of its code."""
    return {name: (HERE.parent if IS_INSTALLED else ROOT / folder) / name for name, folder in SOURCES.items()}
