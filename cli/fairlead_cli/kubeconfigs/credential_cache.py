"""Caches the results of `fairlead credential`, which kubectl runs for every command.

A cache hit must be fast, so this module imports almost nothing. Each entry is one file that is replaced atomically.
Parallel kubectl commands therefore need no lock, and one slow command cannot block the others.
"""

from __future__ import annotations

import hashlib
import json
import os
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from fairlead_wire.util.config_paths import CREDENTIAL_VARIABLE, list_config_directories

COMMAND = "credential"


class CacheEntry(NamedTuple):
    """An ExecCredential document (`output`) or a recent `error` message. Times are Unix times on the local clock.

    The entry is used without contacting the controller until `refresh_at`. If the controller is unreachable, it is
    used until `expires_at`. `context_version` is from `read_file_version`. An entry with the emergency certificate has
    a `warning`, and its `created_at` is the start of the outage.
    """

    context_file: str
    context_version: str
    created_at: float
    refresh_at: float
    expires_at: float
    output: str = ""
    error: str = ""
    warning: str = ""


def get_plugin_directory() -> Path:
    """Return the directory with the credential plugin's cache and CA files."""
    return list_config_directories()[0] / "kube"


def get_entry_path(directory: Path, arguments: Sequence[str]) -> Path:
    """Return the cache file for the plugin's command line, which specifies the context, cluster and access."""
    return directory / "cache" / f"{hashlib.sha256(json.dumps(list(arguments)).encode()).hexdigest()[:32]}.json"


def read_file_version(path: str) -> str:
    """Return a value that changes when a context file is replaced, for example by a new login. Raises `OSError`.

    An empty path stands for the context in the environment variable.
    """
    if not path:
        return hashlib.sha256(os.fsencode(os.environ.get(CREDENTIAL_VARIABLE, ""))).hexdigest()
    status = Path(path).stat()
    return f"{status.st_ino}-{status.st_mtime_ns}"


def read_entry(path: Path, now: float) -> CacheEntry | None:
    """Return a cache entry, or None if it is missing, damaged or expired, or if its context has changed."""
    try:
        entry = CacheEntry(**json.loads(path.read_bytes()))
        is_current = read_file_version(entry.context_file) == entry.context_version
        return entry if is_current and entry.created_at <= now < entry.expires_at else None
    except (OSError, ValueError, TypeError):
        return None


def write_entry(path: Path, entry: CacheEntry) -> None:
    """Store a cache entry with mode 0600. A failure is ignored, because kubectl also works without the cache."""
    from fairlead_wire.util.atomic_files import write_private

    with suppress(OSError):
        write_private(path, json.dumps(entry._asdict()).encode())


def delete_fallback_entries() -> None:
    """Delete the usable entries that have an emergency certificate. Raises `OSError`."""
    for path in get_plugin_directory().glob("cache/*.json"):
        if (entry := read_entry(path, time.time())) and entry.warning:
            path.unlink(missing_ok=True)


def replay_entry(arguments: Sequence[str]) -> int | None:
    """Print the cached result of a plugin command line and return its exit code, or None if a refresh is due."""
    now = time.time()
    entry = read_entry(get_entry_path(get_plugin_directory(), arguments), now)
    if entry is None or now >= entry.refresh_at:
        return None
    sys.stdout.write(entry.output)
    sys.stderr.write(entry.warning + entry.error)
    return 1 if entry.error else 0
