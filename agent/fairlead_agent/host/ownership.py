"""Makes the user of a non-root container the owner of its directories. The user needs no entry in /etc/passwd.

The ownership is set before each start, and also periodically. Docker restarts a container without the agent, and root
may have written to the directories since: a manual restore, or a root container whose update was rolled back.
"""

from __future__ import annotations

import asyncio
import os
import stat
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

from fairlead_agent.effects import HostFailure, Policy
from fairlead_agent.host import disk_errors
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.machine.view import PersistentState
from fairlead_wire.protocol.task import TaskSpec

RESYNC_INTERVAL_SECONDS = 5.0
PRIVATE_MODE = 0o700
_SEARCH_BITS = stat.S_IXGRP | stat.S_IXOTH


def list_non_root_tasks(state: PersistentState) -> Iterator[TaskSpec]:
    """Yield the non-root tasks whose containers may run: the assigned ones, and those that a rollback restores."""
    for task in state.assignment.tasks:
        fallback = state.fallbacks.get(task.component)
        if task.user:
            yield task
        elif fallback is not None and fallback.task.user:
            yield fallback.task


class OwnershipReconciler:
    """Maintains the owner and mode of the `owned_directories` of tasks."""

    def __init__(self, paths: HostPaths, policy: Policy, get_state: Callable[[], PersistentState]) -> None:
        self._paths = paths
        self._policy = policy
        self._get_state = get_state

    async def prepare(self, task: TaskSpec) -> None:
        """Create a task's owned directories and transfer them to its user. Raises `HostFailure`."""
        if task.user:
            await asyncio.to_thread(self._transfer_directories, task, create=True)

    async def run(self) -> None:
        """Repair the ownership until canceled."""
        time = asyncio.get_running_loop().time
        while True:
            await self.repair()
            # Wake at the same ticks as the probes, so that an idle agent sleeps in between.
            await asyncio.sleep(RESYNC_INTERVAL_SECONDS - time() % RESYNC_INTERVAL_SECONDS)

    async def repair(self) -> None:
        """Transfer the directories that exist. A missing one may be in the middle of a restore's renames."""
        for task in list_non_root_tasks(self._get_state()):
            if not self._policy.find_task_refusal(task):
                await asyncio.to_thread(self._transfer_directories, task, create=False)

    def _transfer_directories(self, task: TaskSpec, create: bool) -> None:
        for path in task.owned_directories:
            try:
                directory = self._paths.resolve(path)
                parent = path.rpartition("/")[0]
                if create:
                    directory.mkdir(mode=PRIVATE_MODE, exist_ok=True)
                with suppress(FileNotFoundError):
                    if parent in task.directories:
                        _allow_search(self._paths.resolve(parent))
                    transfer_tree(directory, task.user)
            except OSError as error:
                raise HostFailure(disk_errors.format_disk_error(error, path)) from None


def transfer_tree(directory: Path, user: int) -> None:
    """Make `user` the owner and group of a directory and its content, and close the directory to all other users.

    The user can change the tree at any time, so symlinks are never followed. Raises `OSError`.
    """
    for _, directories, files, directory_fd in os.fwalk(directory):
        for name in (".", *directories, *files):
            with suppress(FileNotFoundError):
                status = os.stat(name, dir_fd=directory_fd, follow_symlinks=False)
                if (status.st_uid, status.st_gid) != (user, user):
                    os.chown(name, user, user, dir_fd=directory_fd, follow_symlinks=False)
    if stat.S_IMODE(directory.stat().st_mode) != PRIVATE_MODE:
        directory.chmod(PRIVATE_MODE)


def _allow_search(directory: Path) -> None:
    """Let every user pass through a directory. Some hosts create /var/lib/etcd with mode 0700 for their own etcd."""
    mode = stat.S_IMODE(directory.stat().st_mode)
    if mode & _SEARCH_BITS != _SEARCH_BITS:
        directory.chmod(mode | _SEARCH_BITS)
