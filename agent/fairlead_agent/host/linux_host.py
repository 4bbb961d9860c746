"""Implements `effects.Host` for Linux. Each change is recorded in a ledger first, so that it can be undone exactly."""

from __future__ import annotations

import asyncio
import errno
import os
import secrets
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TypeVar

from fairlead_agent.effects import HostFailure
from fairlead_agent.host import disk_errors, kernel_settings
from fairlead_agent.host.batched_writes import BatchWriter, WriteRequest
from fairlead_agent.host.cni_files import merge_chained_plugins
from fairlead_agent.host.facts import FactsReader
from fairlead_agent.host.file_watch import FileWatcher
from fairlead_agent.host.files import hash_file, read_ctime_ms, read_file_mode
from fairlead_agent.host.footprint import FootprintCleaner
from fairlead_agent.host.ledger import EntryKind, Ledger, LedgerEntry, list_ledgers
from fairlead_agent.host.mounts import HostMounts
from fairlead_agent.host.paths import HostPaths, is_within
from fairlead_agent.host.removal import remove_file
from fairlead_agent.runtime.port import Runtime
from fairlead_wire.protocol.assignment import CertificateSpec, FileSpec
from fairlead_wire.protocol.cni import CONFLIST
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.task import Footprint
from fairlead_wire.util.atomic_files import read_or_empty, replace_file, sync_directory

STATE_DIRECTORY = Path("/var/lib/fairlead")
BOOT_MARKER = "/run/fairlead/boot"
LOGIND_DIRECTORY = "/etc/systemd/logind.conf.d"
"""The kubelet creates this directory. Other programs share it, so it cannot be part of a footprint."""
PROPAGATION, PRIVATE_MODE = "rshared", "0700"
"""The suffixes that a directory of a task can have."""
CERTIFICATE_MODE = 0o644
KEY_MODE = 0o600

Result = TypeVar("Result")


class LinuxHost:
    """Manages files, directories and mounts on a Linux host and can undo its changes per cluster.

    - `paths` locates the host's `/`, and `mounts` accesses the host's mount namespace.
    - `guard` returns the reason why a path must not be removed, or "".
    - `state` is the directory that contains the ledgers.
    - `prefix` is the command prefix that enters the host's network namespace, if the agent is not already in it.
    - `proc_sys` overrides the location of the host's /proc/sys.
    """

    def __init__(
        self,
        *,
        facts: FactsReader,
        guard: Callable[[str], str],
        paths: HostPaths | None = None,
        mounts: HostMounts | None = None,
        state: Path = STATE_DIRECTORY,
        prefix: tuple[str, ...] = (),
        generate_marker: Callable[[], str] = lambda: secrets.token_hex(8),
        proc_sys: Path | None = None,
    ) -> None:
        self._facts = facts
        self._paths = paths or HostPaths()
        self._mounts = mounts or HostMounts()
        self._state = state
        self._generate_marker = generate_marker
        self._proc_sys = proc_sys or Path(f"{self._paths.root}/proc/sys")
        self._cleaner = FootprintCleaner(self._paths, self._mounts, guard, prefix)
        self._ledgers: dict[str, Ledger] = {}
        self._conflist: FileSpec | None = None
        self._change_lock = asyncio.Lock()
        self._watcher = FileWatcher()
        self._writer = BatchWriter(self._paths, self._watcher, self._change_lock, self._get_ledger)

    async def read_facts(self, runtime: Runtime) -> Facts:
        return await self._facts.read(runtime)

    def read_boot_id(self) -> str:
        """Return an ID that changes with every boot.

        It includes a random marker in /run, because the kernel's boot ID stays the same when a container restarts.
        """
        marker = self._paths.locate(BOOT_MARKER)
        with _explain_failures(BOOT_MARKER):
            if not marker.exists():
                marker.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
                replace_file(marker, self._generate_marker().encode(), 0o644)
            kernel_boot_id = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
            return f"{kernel_boot_id}/{marker.read_text().strip()}"

    async def make_directory(self, spec: str, cluster: str) -> None:
        path, _, suffix = spec.partition(":")
        if suffix not in ("", PROPAGATION, PRIVATE_MODE):
            raise HostFailure(f"unsupported mount propagation {suffix!r} in {spec!r} (only {PROPAGATION} is supported)")
        async with self._change_lock:
            await self._run_with_ledger(
                path, lambda ledger: self._make_directories(self._paths.canonicalize(path), ledger), cluster
            )
            if suffix == PRIVATE_MODE:
                await self._run_in_thread(path, lambda: self._paths.resolve(path).chmod(int(PRIVATE_MODE, 8)))
            if suffix == PROPAGATION:
                await self._ensure_shared_mount(self._paths.canonicalize(path), cluster)

    async def watch_changes(self) -> AsyncIterator[str]:
        """Yield the paths of managed files that changed. Implements `effects.FileChangeSource`.

        Without inotify nothing is yielded, and the periodic resync finds the changes.
        """
        with suppress(OSError):
            async for path in self._watcher.watch_changes():
                yield path

    async def read_file_digest(self, path: str) -> str:
        local_path = self._paths.locate(path)
        self._watcher.watch(local_path, path)
        if path == CONFLIST and (assigned := self._conflist):
            live = await self._read_conflist()
            if merge_chained_plugins(assigned.content, live) == live:
                return assigned.digest
        return await self._run_in_thread(path, lambda: hash_file(self._paths.resolve(path)))

    async def read_file_mode(self, path: str) -> int:
        return await self._run_in_thread(path, lambda: read_file_mode(self._paths.resolve(path)))

    async def read_file_ctime(self, path: str) -> int:
        return await self._run_in_thread(path, lambda: read_ctime_ms(self._paths.resolve(path)))

    async def read_file(self, path: str) -> bytes:
        return await self._run_in_thread(path, lambda: self._paths.resolve(path).read_bytes())

    async def write_file(self, file: FileSpec, cluster: str) -> None:
        content = file.content
        if file.path == CONFLIST:
            content = merge_chained_plugins(content, await self._read_conflist())
            self._conflist = file
        await self._write_files(WriteRequest(file.path, content, file.mode, cluster))

    async def write_key_and_certificate(
        self, spec: CertificateSpec, key_pem: bytes, certificate_pem: bytes, cluster: str
    ) -> None:
        owner = (spec.owner, spec.owner) if spec.owner else None
        key = WriteRequest(spec.key_path, key_pem, KEY_MODE, cluster, owner)
        await self._write_files(key, WriteRequest(spec.path, certificate_pem, CERTIFICATE_MODE, cluster, owner))

    async def clean_footprint(self, footprint: Footprint, destroy_data: bool, runtime: Runtime) -> tuple[str, ...]:
        with _explain_failures("the component's files"):
            return await self._cleaner.clean(footprint, destroy_data, runtime)

    async def record_setting(self, path: str, value: str, cluster: str) -> None:
        """Record the value of a cgroup file before it is changed. Only the first value counts."""
        async with self._change_lock:
            await self._run_with_ledger(path, lambda ledger: ledger.record_settings({path: value}), cluster)

    async def list_ledgers(self) -> tuple[str, ...]:
        return await self._run_in_thread("/", lambda: list_ledgers(self._state))

    async def undo_ledger(self, cluster: str) -> tuple[str, ...]:
        """Undo a cluster's changes to kernel settings, files, mounts and directories, in that order.

        Nested mounts and directories go before their parents. The operation is idempotent.
        """
        async with self._change_lock:
            ledger = self._get_ledger(cluster)
            entries = ledger.read_entries()
            settings = {entry.path: entry.saved for entry in entries if entry.kind is EntryKind.SETTING}
            await self._run_in_thread("/", lambda: kernel_settings.restore_settings(settings, self._proc_sys))
            await self._run_in_thread("/", lambda: kernel_settings.restore_cgroup_settings(settings, self._paths.root))
            for entry in (entry for entry in entries if entry.kind is EntryKind.FILE):
                await self._run_in_thread(entry.path, lambda entry=entry: self._restore_file(entry, ledger))  # type: ignore[misc]
            mounted = sorted((entry.path for entry in entries if entry.kind is EntryKind.MOUNT), key=len, reverse=True)
            for path in mounted:
                await self._unmount_tree(path)
            created_directories = sorted(
                (entry.path for entry in entries if entry.kind is EntryKind.DIRECTORY), key=len, reverse=True
            )
            leftover_notes = await self._run_in_thread(
                "/", lambda: self._remove_created_directories(created_directories)
            )
            await self._run_in_thread("/", ledger.delete)
            del self._ledgers[cluster]
            return leftover_notes

    async def _read_conflist(self) -> bytes:
        return await self._run_in_thread(CONFLIST, lambda: read_or_empty(self._paths.resolve(CONFLIST)))

    def _get_ledger(self, cluster: str) -> Ledger:
        """Return a cluster's ledger, recording the host state that components change if the ledger is new."""
        if cluster not in self._ledgers:
            ledger = self._ledgers[cluster] = Ledger(self._state, cluster)
            # An empty ledger means that no component has run yet. A name with a dot is not a cluster.
            if "." not in cluster and not ledger.read_entries():
                ledger.record_settings(kernel_settings.read_settings(self._proc_sys))
                logind_directory = self._paths.locate(LOGIND_DIRECTORY)
                if os.access(logind_directory.parent, os.W_OK) and not logind_directory.exists():
                    ledger.record_directory(LOGIND_DIRECTORY)
        return self._ledgers[cluster]

    async def _run_in_thread(self, path: str, function: Callable[[], Result]) -> Result:
        """Run a file system operation on a thread, since disks can be slow, and convert OSError to HostFailure."""
        with _explain_failures(path):
            return await asyncio.to_thread(function)

    async def _write_files(self, *requests: WriteRequest) -> None:
        with _explain_failures(requests[0].path):
            await self._writer.write(requests)

    async def _run_with_ledger(self, path: str, function: Callable[[Ledger], None], cluster: str) -> None:
        """Call `function` on a thread with the ledger (undo log) of a cluster's changes to the host."""
        await self._run_in_thread(path, lambda: function(self._get_ledger(cluster)))

    def _make_directories(self, path: str, ledger: Ledger) -> None:
        """Create a directory and its missing parents, recording each in the ledger first."""
        local_path = Path(f"{self._paths.root}{path}")
        missing = [directory for directory in (local_path, *local_path.parents) if not directory.exists()]
        for directory in reversed(missing):
            ledger.record_directory(str(directory)[len(self._paths.root) :])
            directory.mkdir(mode=0o755)
            sync_directory(directory.parent)
        if not local_path.is_dir():
            raise HostFailure(f"{path} exists but is not a directory (move or delete it and the agent will retry)")

    async def _ensure_shared_mount(self, path: str, cluster: str) -> None:
        """Make a directory a shared mount unless it is already on one, and record that in the ledger."""
        if not self._mounts.is_shared(path):
            await self._run_with_ledger(path, lambda ledger: ledger.record_mount(path), cluster)
            await self._mounts.make_shared(path)

    async def _unmount_tree(self, path: str) -> None:
        """Unmount `path` and everything below it, if it is a mount point."""
        if self._mounts.is_mounted(path):
            await self._mounts.unmount_below(path)
            await self._mounts.unmount(path)

    def _restore_file(self, entry: LedgerEntry, ledger: Ledger) -> None:
        """Restore the original file or symlink, or delete the file if there was none."""
        local_path = self._paths.locate(entry.path)
        if entry.saved:
            local_path.parent.mkdir(parents=True, exist_ok=True)
            replace_file(local_path, ledger.read_backup(entry), entry.mode, (entry.uid, entry.gid))
        elif entry.link:
            remove_file(local_path)
            local_path.parent.mkdir(parents=True, exist_ok=True)
            local_path.symlink_to(entry.link)
        else:
            remove_file(local_path)

    def _remove_created_directories(self, created_directories: list[str]) -> tuple[str, ...]:
        """Remove the empty directories that the agent created, and return a message per topmost non-empty one."""
        remaining: list[str] = []
        for path in created_directories:
            try:
                self._paths.locate(path).rmdir()
            except (FileNotFoundError, NotADirectoryError):
                continue
            except OSError as failure:
                if failure.errno not in (errno.ENOTEMPTY, errno.EBUSY):
                    raise
                remaining = [other for other in remaining if not is_within(other, path)] + [path]
        return tuple(
            f"{path} was kept because it contains files that Fairlead did not create." for path in sorted(remaining)
        )


@contextmanager
def _explain_failures(path: str) -> Iterator[None]:
    """Convert an OSError in the block to a HostFailure with a suggested fix."""
    try:
        yield
    except FileNotFoundError as failure:
        raise HostFailure(f"{failure.filename or path}: No such file or directory") from None
    except OSError as failure:
        raise HostFailure(disk_errors.format_disk_error(failure, path)) from None
