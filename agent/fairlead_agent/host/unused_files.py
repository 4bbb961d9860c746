"""Deletes the files of `components.NAME.files` that a component no longer has.

A file is deleted only after the controller has replaced or removed the container that used it, and only if the ledger
shows that the agent created it. Until then, a rollback may need the file.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from fairlead_agent.host.ledger import EntryKind, Ledger
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.host.removal import remove_file
from fairlead_agent.machine.task_phase import TaskPhase, get_task_phase
from fairlead_agent.machine.view import View
from fairlead_wire.protocol.component_files import COMPONENT_FILES_DIRECTORY, is_component_file

CHECK_INTERVAL_SECONDS = 10.0
_log = logging.getLogger(__name__)


def is_file_unused(view: View, path: str) -> bool:
    """Return whether a component's file is in neither the current assignment nor any container's task."""
    assignment = view.assignment
    is_current = view.online and assignment.revision >= view.announced_revision and view.docker_up and view.listed
    if not is_current or not is_component_file(path) or any(file.path == path for file in assignment.files):
        return False
    component = path.removeprefix(f"{COMPONENT_FILES_DIRECTORY}/").partition("/")[0]
    task = assignment.find_task(component)
    if task is None:
        return all(container.component != component for container in view.containers.values())
    return get_task_phase(view, task) is TaskPhase.CURRENT and all(item.path != path for item in task.inputs)


@dataclass(frozen=True)
class UnusedFileCleaner:
    """Deletes unused component files. `guard` returns why the node policy forbids removing a path, or ""."""

    paths: HostPaths
    state: Path
    get_view: Callable[[], View]
    guard: Callable[[str], str]

    async def run(self) -> None:
        """Delete unused files periodically, forever."""
        while True:
            await asyncio.sleep(CHECK_INTERVAL_SECONDS)
            await self.delete_unused_files()

    async def delete_unused_files(self) -> None:
        """Delete the files that are unused now. Raises `OSError` or `HostFailure`."""
        for path in await asyncio.to_thread(self._list_created_files, self.get_view().assignment.cluster):
            # Nothing is awaited here, so no new assignment can arrive between the decision and the deletion.
            if is_file_unused(self.get_view(), path) and not self.guard(path):
                remove_file(self.paths.locate(path))
                _log.info("deleted %s, which its component no longer uses", path)

    def _list_created_files(self, cluster: str) -> list[str]:
        """Return the component files that the agent created for a cluster and that still exist."""
        if not cluster or not self.paths.resolve(COMPONENT_FILES_DIRECTORY).is_dir():
            return []
        entries = (entry for entry in Ledger(self.state, cluster).read_entries() if entry.kind is EntryKind.FILE)
        created = (entry.path for entry in entries if not entry.saved and not entry.link)
        return [path for path in created if is_component_file(path) and self.paths.locate(path).exists()]
