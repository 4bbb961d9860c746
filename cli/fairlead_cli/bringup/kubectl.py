"""Finds or installs kubectl.

It prefers the kubectl next to the Python interpreter, then a compatible one on PATH. Otherwise it installs the kubectl
that is built with Fairlead's images.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import sys
from functools import cache
from pathlib import Path

from fairlead_cli.bringup.processes import try_command
from fairlead_cli.system.shipped_files import SPEC
from fairlead_wire.util.atomic_files import replace_file
from fairlead_wire.util.config_paths import get_state_home

LOCAL_KUBECTL = Path(sys.executable).parent / "kubectl"
MAX_MINOR_SKEW = 1  # between kubectl and the API server, according to the Kubernetes version skew policy


def find_kubectl() -> Path | None:
    """Return the path of a usable kubectl, or None if there is none yet."""
    installed = next((path for path in (LOCAL_KUBECTL, get_user_kubectl()) if path.exists()), None)
    return installed or accept_if_compatible(shutil.which("kubectl"))


def get_user_kubectl() -> Path:
    """Return where kubectl is installed for a user who cannot write to the directory of `fairlead`."""
    return get_state_home() / "bin" / "kubectl"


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


def install_kubectl(content: bytes) -> Path:
    """Write kubectl next to `fairlead` if possible, or else to the user's state directory, and return its path."""
    target = LOCAL_KUBECTL if os.access(LOCAL_KUBECTL.parent, os.W_OK) else get_user_kubectl()
    target.parent.mkdir(parents=True, exist_ok=True)
    replace_file(target, content, 0o755)
    return target


def parse_kubernetes_minor(text: str) -> int:
    """Return the Kubernetes minor version of a spec, such as 37 for "kubernetes: v1.37.2"."""
    match = re.search(r"^\s*kubernetes:\s*v?1\.(\d+)", text, re.MULTILINE)
    assert match is not None, f"{SPEC} does not specify a Kubernetes version"
    return int(match[1])
