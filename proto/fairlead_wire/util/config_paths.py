"""Locates the user's configuration, for the CLI, the Python client and `fairlead-controller`."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from pathlib import Path

CREDENTIAL_VARIABLE = "FAIRLEAD_CREDENTIAL"
"""The environment variable that contains a whole context, for a CI job."""


def get_home() -> Path:
    """Return the home directory. Like container runtimes, it uses "/" for a user ID that has none."""
    try:
        return Path.home()
    except RuntimeError:
        return Path("/")


def list_config_directories(environment: Mapping[str, str] = os.environ) -> tuple[Path, ...]:
    """Return the configuration directories in search order. New files go into the first.

    FAIRLEAD_CONFIG overrides all others. ~/.config/fairlead is searched after XDG_CONFIG_HOME, because version 0.1.0
    always stored its contexts there.
    """
    if configured := environment.get("FAIRLEAD_CONFIG"):
        return (Path(configured),)
    default = get_home() / ".config" / "fairlead"
    xdg_directory = Path(environment.get("XDG_CONFIG_HOME", "")) / "fairlead"
    # The XDG Base Directory Specification requires that a relative path is ignored.
    return (xdg_directory, default) if xdg_directory.is_absolute() and xdg_directory != default else (default,)


def find_config_file(relative_path: str, directories: Sequence[Path]) -> Path:
    """Return the file in the first directory that has it, or else the path at which to create it."""
    candidates = [directory / relative_path for directory in directories]
    return next(filter(os.path.exists, candidates), candidates[0])


def get_state_home() -> Path:
    """Return Fairlead's state directory according to the XDG Base Directory Specification."""
    return Path(os.environ.get("XDG_STATE_HOME") or get_home() / ".local" / "state") / "fairlead"
