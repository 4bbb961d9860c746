"""Notices that etcd has gone back in time, even if it was restored manually or without a reconciliation.

The agent remembers the last run that it has seen for each release, outside etcd. Only this check needs the file.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Collection
from pathlib import Path
from typing import Any

from fairlead_agent.helm_releases.records import Run
from fairlead_agent.http_client import decode_object
from fairlead_wire.kubernetes.helm_releases import HelmRelease
from fairlead_wire.kubernetes.object_fields import get_map
from fairlead_wire.util.atomic_files import write_private

_log = logging.getLogger(__name__)


class RunMemory:
    """The assigned changes that this agent has seen in the cluster's records. `file` survives a restart."""

    def __init__(self, file: Path | None = None) -> None:
        self._file = file
        content = _read_file(file) if file is not None else {}
        self._cluster_id = content.get("cluster_id", "")
        self._has_ended: dict[str, bool] = dict(get_map(content, "has_ended"))
        """Whether the run had ended, by change ID."""

    def is_behind(self, cluster_id: str, release: HelmRelease, run: Run | None) -> bool:
        """Return whether the cluster's record is older than one that the agent has seen for the assigned change."""
        if cluster_id != self._cluster_id or release.change_id not in self._has_ended:
            return False
        if run is None or run.change_id != release.change_id:
            return run is None or release.change_id not in run.earlier_ids
        return self._has_ended[release.change_id] and not run.has_ended

    def remember(self, cluster_id: str, run: Run, assigned_ids: Collection[str]) -> None:
        """Note the phase of a run, and forget the changes that are no longer assigned."""
        previous = self._has_ended if cluster_id == self._cluster_id else {}
        latest = {**previous, run.change_id: run.has_ended or previous.get(run.change_id, False)}
        has_ended = {change_id: value for change_id, value in latest.items() if change_id in assigned_ids}
        if (cluster_id, has_ended) == (self._cluster_id, self._has_ended):
            return
        self._cluster_id, self._has_ended = cluster_id, has_ended
        try:
            if self._file is not None:
                write_private(self._file, json.dumps({"cluster_id": cluster_id, "has_ended": has_ended}).encode())
        except OSError as error:
            _log.warning("cannot save %s: %s", self._file, error.strerror)


def _read_file(file: Path) -> dict[str, Any]:
    try:
        content = decode_object(file.read_text(errors="replace"))
    except FileNotFoundError:
        return {}
    except OSError:
        content = None
    if content is None:
        _log.warning("cannot read %s, so releases will not notice an earlier manual restore of etcd", file)
    return content or {}
