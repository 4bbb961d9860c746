"""Compares the proxy settings that the agent installed with those that the running Docker loaded."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from fairlead_agent.host.paths import HostPaths
from fairlead_agent.inspection.settings import PROC, read_dockerd_environment
from fairlead_agent.runtime.port import EngineInfo
from fairlead_wire.images.proxy import ENVIRONMENT_FILE, MARKER_VARIABLE
from fairlead_wire.protocol.inspection import EngineDetails


def add_proxy_details(details: EngineDetails, info: EngineInfo, paths: HostPaths, proc: Path = PROC) -> EngineDetails:
    """Add Docker's proxy settings to its details.

    Docker's API hides the proxy's credentials, so only the process environment shows whether a new password is loaded.
    """
    try:
        installed = set(paths.resolve(ENVIRONMENT_FILE).read_bytes().splitlines())
    except OSError:
        installed = set()
    loaded = read_dockerd_environment(paths, proc)
    if loaded is None:  # only the reported settings are known
        is_pending = bool(installed) and f"NO_PROXY={info.no_proxy}".encode() not in installed
    else:
        is_pending = not installed <= loaded if installed else f"{MARKER_VARIABLE}=1".encode() in loaded
    return replace(
        details,
        https_proxy=info.https_proxy,
        no_proxy=info.no_proxy,
        proxy_installed=bool(installed),
        proxy_restart_pending=is_pending,
    )
