"""Finds or installs kubectl for the lab.

It prefers the kubectl next to the Python interpreter, then a compatible one on PATH. Otherwise it installs the kubectl
that is built with Fairlead's images.
"""

from __future__ import annotations

import json
import os
import shutil
import sys
from collections.abc import Callable
from functools import cache
from pathlib import Path

from fairlead_cli.lab import product_cli
from fairlead_cli.lab.host import machine
from fairlead_cli.lab.host.processes import LabError, try_command
from fairlead_cli.lab.names import Lab
from fairlead_cli.lab.spec import parse_kubernetes_minor
from fairlead_cli.lab.steps import ReportStatus
from fairlead_cli.shipped_files import SPEC

LOCAL_KUBECTL = Path(sys.executable).parent / "kubectl"
MAX_MINOR_SKEW = 1  # between kubectl and the API server, according to the Kubernetes version skew policy


def find_kubectl() -> Path | None:
    """Return the path of the kubectl for the lab, or None if there is none yet."""
    installed = next((path for path in (LOCAL_KUBECTL, get_user_kubectl()) if path.exists()), None)
    return installed or accept_if_compatible(shutil.which("kubectl"))


def get_user_kubectl() -> Path:
    """Return where kubectl is installed for a user who cannot write to the directory of `fairlead`."""
    return machine.get_state_home() / "bin" / "kubectl"


@cache
def accept_if_compatible(path: str | None) -> Path | None:
    """Return the path of a kubectl if its version is within the supported skew from the cluster's, otherwise None."""
    if path is None:
        return None
    result = try_command([path, "version", "--client", "--output", "json"], timeout=15)
    cluster_minor = parse_kubernetes_minor(SPEC.read_text(encoding="utf-8"))
    return (
        Path(path) if result.ok and abs(parse_minor_version(result.output) - cluster_minor) <= MAX_MINOR_SKEW else None
    )


def parse_minor_version(version: str) -> int:
    """Return the minor version from the output of `kubectl version --client -o json`, or -1 if it has none."""
    minor = str(json.loads(version).get("clientVersion", {}).get("minor", "")).rstrip("+")
    return int(minor) if minor.isdigit() else -1


def require_kubectl(lab: Lab) -> Path:
    """Return the path of the kubectl for the lab. Raises LabError if there is none."""
    path = find_kubectl()
    if path is None:
        raise LabError(
            "no compatible kubectl found",
            f"Run `{lab.format_command('up')}` to install kubectl",
        )
    return path


def ensure_kubectl(lab: Lab, source: Callable[[str, ReportStatus], Path], report: ReportStatus) -> str:
    """Install kubectl from `source` if the machine has no compatible one, and return its path."""
    if find_kubectl() is None:
        target = LOCAL_KUBECTL if os.access(LOCAL_KUBECTL.parent, os.W_OK) else get_user_kubectl()
        target.parent.mkdir(parents=True, exist_ok=True)
        temporary = target.with_suffix(".new")
        shutil.copy(source("kubectl", report), temporary)
        temporary.chmod(0o755)
        temporary.replace(target)
    return product_cli.shorten_path(require_kubectl(lab))
