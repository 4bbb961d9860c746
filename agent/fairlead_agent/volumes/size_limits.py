"""Enforces the sizes of local volumes with project quotas. Only the thread of the `VolumeMeter` uses this module.

Each limited directory has its own project. The file `.fairlead/projects.json` records it, because the owner of a file
can change that file's project, unless the owner is in a user namespace. The kernel stores the limits, so they outlast
the agent and a reboot. A limit stays until the controller sends another, or until the directory leaves its place.

A restore or a move renames directories. Their parents belong to no project, so the kernel allows that. The replaced
directory keeps its project until it is deleted, and therefore does not count against the limit of the new directory.
"""

from __future__ import annotations

import json
import logging
import os
import re
import secrets
import stat
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass, replace
from functools import partial
from pathlib import Path

from fairlead_agent.effects import HostFailure
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.host.project_quotas import ProjectQuota, ProjectQuotas
from fairlead_agent.volumes.tree_size import TreeSizer, open_directory
from fairlead_wire.protocol.volumes import COPIES_DIRECTORY, VOLUME_DIRECTORY
from fairlead_wire.util.atomic_files import read_or_empty, write_private

PROJECT_IDS = range(2**30, 2**31)
"""Far above the IDs of the kubelet, which counts up from 1048577."""
RECORDS_FILE = f"{COPIES_DIRECTORY}/projects.json"
UNCOUNTED_BYTES = 16 * 2**20
"""A volume's files are assigned again if they use this much more space than its project."""
_LIMIT_UNIT_BYTES = 2**16
"""XFS rounds a limit to its block size, which is at most this."""
_ID_ATTEMPTS = 100
_log = logging.getLogger(__name__)


@dataclass(frozen=True)
class _Project:
    """The project of one directory. `is_assigned` is set when the directory's existing files have joined it."""

    id: int
    name: str
    inode: int
    is_assigned: bool = False


class SizeLimits:
    """Sets and removes the project quotas of the volumes."""

    def __init__(self, paths: HostPaths, quotas: ProjectQuotas) -> None:
        self._paths = paths
        self._quotas = quotas
        # Without pauses, because a rename can fail while only a part of a tree is in its project.
        self._walker = TreeSizer(lambda: None)
        self._failures: dict[Path, str] = {}

    def enforce(self, root: str, limits: Mapping[str, int], measured_bytes: Mapping[str, int]) -> set[str]:
        """Apply the limits to the volumes in a host directory, and return the names of all that have a limit.

        `measured_bytes` has the sizes that were measured since the last call. This method blocks.
        """
        limited: set[str] = set()
        with suppress(HostFailure):
            directory = self._paths.resolve(root)
            with self._log_failure(directory), open_directory(directory, os.O_RDONLY) as fd:
                # If the directory is in an admin's project, a volume in another project could not be renamed.
                if self._quotas.are_enforced(fd) and not self._quotas.read_inherited_project(fd):
                    limited.update(self._enforce_all(directory, fd, limits, measured_bytes))
        return limited

    def _enforce_all(
        self, root: Path, fd: int, limits: Mapping[str, int], measured_bytes: Mapping[str, int]
    ) -> Iterator[str]:
        inodes = _list_inodes(root)
        stored = _read_projects(root)
        projects = [item for item in stored if inodes.get(item.name) == item.inode or not self._release(fd, item)]
        known = {(item.name, item.inode) for item in projects}
        for name, inode in inodes.items():
            if limits.get(name, 0) > 0 and (name, inode) not in known:
                projects.append(_Project(self._choose_id(fd, projects), name, inode))
        if projects != stored:
            _write_projects(root, projects)

        for index, project in enumerate(projects):
            if inodes.get(project.name) != project.inode:
                continue
            with self._log_failure(root / project.name):
                quota = self._update_limit(fd, project, limits.get(project.name))
                if not quota.limit_bytes:
                    continue
                has_uncounted_files = measured_bytes.get(project.name, 0) > quota.used_bytes + UNCOUNTED_BYTES
                if has_uncounted_files or not self._is_assigned(fd, project):
                    self._assign_tree(root, project)
                if not project.is_assigned:
                    projects[index] = replace(project, is_assigned=True)
                    _write_projects(root, projects)
                yield project.name

    def _release(self, fd: int, project: _Project) -> bool:
        """Remove the limit of a deleted or replaced directory. Return whether its project has no files left."""
        return not self._update_limit(fd, project, 0).inodes

    def _choose_id(self, fd: int, projects: list[_Project]) -> int:
        """Return an unused ID. It is random, so that a pod cannot derive the ID of a neighbor from its own."""
        taken = {item.id for item in projects}
        for path in ("/etc/projects", "/etc/projid"):
            taken.update(map(int, re.findall(rb"\b\d{1,10}\b", read_or_empty(self._paths.resolve(path)))))
        for _ in range(_ID_ATTEMPTS):
            candidate = secrets.choice(PROJECT_IDS)
            if candidate not in taken and self._quotas.read_quota(fd, candidate) == ProjectQuota():
                return candidate
        raise OSError("found no unused project ID")

    def _update_limit(self, fd: int, project: _Project, limit_bytes: int | None) -> ProjectQuota:
        """Set a project's limit unless it is None, and return its quota."""
        quota = self._quotas.read_quota(fd, project.id)
        if limit_bytes is None:
            return quota
        rounded = -(-max(limit_bytes, 0) // _LIMIT_UNIT_BYTES) * _LIMIT_UNIT_BYTES
        if rounded != quota.limit_bytes:
            self._quotas.set_limit(fd, project.id, rounded)
        return replace(quota, limit_bytes=rounded)

    def _is_assigned(self, root_fd: int, project: _Project) -> bool:
        with open_directory(project.name, os.O_RDONLY, root_fd) as fd:
            return project.is_assigned and self._quotas.read_inherited_project(fd) == project.id

    def _assign_tree(self, root: Path, project: _Project) -> None:
        """Move a volume's files into its project.

        A directory that passes on its project rejects the rename of a file from another project with EXDEV. So the
        first walk only assigns the files, and the second enables inheritance and assigns the files that are new.
        """
        directory = root / project.name
        with open_directory(directory, os.O_RDONLY) as fd:
            status = os.fstat(fd)
            if status.st_ino != project.inode:
                raise FileNotFoundError(directory)  # a restore has just replaced the directory
            for is_inherited in (False, True):
                visit = partial(self._assign_entry, project.id, status.st_dev, is_inherited)
                size = self._walker.visit(fd, visit)
        if size.is_partial:
            _log.warning("the size limit of %s does not count some files, which are too many or unreadable", directory)

    def _assign_entry(self, project: int, device: int, is_inherited: bool, name: str, parent_fd: int) -> None:
        """Assign a regular file or a directory. A pod can replace it, so its type is checked before it is opened."""
        path_fd = os.open(name, os.O_PATH | os.O_NOFOLLOW, dir_fd=parent_fd)
        try:
            status = os.fstat(path_fd)
            is_directory = stat.S_ISDIR(status.st_mode)
            if status.st_dev != device or not (is_directory or stat.S_ISREG(status.st_mode)):
                return
            fd = os.open(f"/proc/self/fd/{path_fd}", os.O_RDONLY | os.O_NONBLOCK)
            try:
                self._quotas.assign(fd, project, is_inherited and is_directory)
            finally:
                os.close(fd)
        finally:
            os.close(path_fd)

    @contextmanager
    def _log_failure(self, directory: Path) -> Iterator[None]:
        """Log an error once, and continue with the next directory. The next pass tries again."""
        previous = self._failures.pop(directory, "")
        try:
            yield
        except FileNotFoundError:  # the first volume creates the root, and a volume can be deleted at any time
            return
        except (OSError, ValueError, TypeError) as error:
            self._failures[directory] = str(error)
            if str(error) != previous:
                _log.warning("cannot enforce the volume size in %s: %s", directory, error)


def _list_inodes(root: Path) -> dict[str, int]:
    """Return the inode number of each volume's directory. A volume that is a mount point has its own size."""
    device = root.stat().st_dev
    inodes = {}
    for path in root.iterdir():
        if VOLUME_DIRECTORY.fullmatch(path.name):
            with suppress(FileNotFoundError):
                status = path.lstat()
                if stat.S_ISDIR(status.st_mode) and status.st_dev == device:
                    inodes[path.name] = status.st_ino
    return inodes


def _read_projects(root: Path) -> list[_Project]:
    return [_Project(**item) for item in json.loads(read_or_empty(root / RECORDS_FILE) or b"[]")]


def _write_projects(root: Path, projects: list[_Project]) -> None:
    write_private(root / RECORDS_FILE, json.dumps([asdict(item) for item in projects]).encode())
