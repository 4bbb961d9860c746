"""Provides kubectl for the lab."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from fairlead_cli.bringup.kubectl import find_kubectl, install_kubectl
from fairlead_cli.bringup.processes import StepError
from fairlead_cli.bringup.steps import ReportStatus
from fairlead_cli.lab import product_cli
from fairlead_cli.lab.names import Lab


def require_kubectl(lab: Lab) -> Path:
    """Return the path of the kubectl for the lab. Raises StepError if there is none."""
    path = find_kubectl()
    if path is None:
        raise StepError(
            "no compatible kubectl found",
            f"Run `{lab.format_command('up')}` to install kubectl",
        )
    return path


def ensure_kubectl(lab: Lab, source: Callable[[str, ReportStatus], Path], report: ReportStatus) -> str:
    """Install kubectl from `source` if the machine has no compatible one, and return its path."""
    if find_kubectl() is None:
        install_kubectl(source("kubectl", report).read_bytes())
    return product_cli.shorten_path(require_kubectl(lab))
