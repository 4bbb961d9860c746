"""Performs the actions of a restore on this node's etcd data. The state machine decides when each may run."""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from fairlead_agent.components.etcd_disk import (
    FULL_DISK_ERROR,
    RESERVED_BYTES,
    build_full_disk_failure,
    explain_disk_errors,
    require_free_space,
)
from fairlead_agent.components.etcd_snapshots import EtcdSnapshots
from fairlead_agent.components.etcd_tools import get_last_line, parse_snapshot_status
from fairlead_agent.components.restore.directories import BEFORE, LOST, PARTIAL, STAGED, DataDirectories
from fairlead_agent.components.restore.etcdutl import Etcdutl
from fairlead_agent.config import ETCD_DATABASE, ETCD_DIRECTORY
from fairlead_agent.effects import HostFailure, PermanentFailure, SnapshotDamaged
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.timeouts import scale_timeout
from fairlead_wire.protocol.actions import Action, ActionKind
from fairlead_wire.protocol.snapshots import Snapshot

TOOL_TIMEOUT_SECONDS = 900.0
"""An etcd database has at most 8 GiB, which etcdutl reads twice and writes once."""
_OPERATION_ID = re.compile("[A-Za-z0-9][A-Za-z0-9_-]{0,63}")
_DATA_ERROR_CODES = (1, 2)
"""The exit codes of etcdutl for an error and for a panic. With other codes, it was killed or did not run."""
_LOG_BYTES = RESERVED_BYTES
"""The size of a new write-ahead log, with the spare file that etcd allocates."""
_log = logging.getLogger(__name__)

Snapshots = tuple[Snapshot, ...]


class HostEtcdData:
    """Implements `effects.EtcdData` on the host. `guard` returns the reason why a path must not be removed, or ""."""

    def __init__(
        self,
        paths: HostPaths,
        snapshots: EtcdSnapshots,
        etcdutl: Etcdutl,
        guard: Callable[[str], str] = lambda path: "",
    ) -> None:
        self._paths, self._snapshots, self._etcdutl, self._guard = paths, snapshots, etcdutl, guard
        self._action_lock = asyncio.Lock()
        # Separate from the action lock, so that the start of etcd does not wait for a download.
        self._switch_lock = asyncio.Lock()

    async def perform(self, action: Action, node: str) -> Snapshots:
        """Perform an action for the etcd member named `node`, and return the snapshots to report."""
        if not _OPERATION_ID.fullmatch(action.operation_id):
            raise PermanentFailure(f"invalid operation ID {action.operation_id[:80]!r}")
        handlers: Mapping[ActionKind, Callable[[Action], Awaitable[Snapshots | None]]] = {
            ActionKind.INSPECT_ETCD_DATA: self._inspect,
            ActionKind.SAVE_ETCD_DATA: self._save,
            ActionKind.STAGE_ETCD_DATA: lambda action: self._stage(action, node),
            ActionKind.SWITCH_ETCD_DATA: self._switch,
            ActionKind.SET_ASIDE_ETCD_DATA: self._set_aside,
            ActionKind.DISCARD_STAGED_ETCD_DATA: lambda _: self._discard(PARTIAL, STAGED),
            ActionKind.DISCARD_PREVIOUS_ETCD_DATA: lambda _: self._discard(PARTIAL, STAGED, BEFORE),
        }
        async with self._action_lock:
            await self.finish_switch()
            with explain_disk_errors(ETCD_DIRECTORY):
                snapshots = await handlers[action.kind](action)
        _log.info("completed action %s of operation %s", action.kind.value, action.operation_id)
        return snapshots or ()

    async def finish_switch(self) -> None:
        """Complete a switch of data directories that was interrupted, if any."""
        async with self._switch_lock:
            with explain_disk_errors(ETCD_DIRECTORY):
                await asyncio.to_thread(self._directories.finish_switch)

    async def delete_copies(self) -> None:
        """Delete the staged data, and the previous data that restores have kept."""
        async with self._action_lock:
            with explain_disk_errors(ETCD_DIRECTORY):
                await self._discard(PARTIAL, STAGED, BEFORE)

    @property
    def _directories(self) -> DataDirectories:
        """The data directories, as seen from the agent's container."""
        return DataDirectories(self._paths.resolve(ETCD_DIRECTORY))

    async def _inspect(self, action: Action) -> Snapshots:
        """Return the revision of the member's data, or nothing if the data is missing or damaged."""
        if not await asyncio.to_thread(self._paths.resolve(ETCD_DATABASE).is_file):
            return ()
        try:
            status = await self._read_status(action, ETCD_DATABASE, "the etcd data")
        except SnapshotDamaged as failure:
            _log.warning("%s", failure)
            return ()
        return (Snapshot("", "", 0, int(status["revision"]), 0, 0, 0),)

    async def _save(self, action: Action) -> Snapshots:
        """Save the member's data as a snapshot, and return the snapshot."""
        snapshot = await self._snapshots.create_from_data(
            action.etcd.snapshot, lambda path: self._read_status(action, path, "the etcd data")
        )
        return (snapshot,)

    async def _stage(self, action: Action, node: str) -> None:
        """Restore a snapshot into a new directory next to the member's data."""
        directories, operation_id = self._directories, action.operation_id
        if await asyncio.to_thread(
            lambda: directories.is_switched(operation_id) or directories.is_staged(operation_id, action.digest)
        ):
            return
        peer_url = find_peer_url(action.etcd.initial_cluster, node)
        await asyncio.to_thread(directories.require_renamable_data)
        path = await self._snapshots.ensure_local(action.etcd.snapshot, action.etcd.sha256)
        subject = f"snapshot {action.etcd.snapshot}"
        revision = int((await self._read_status(action, path, subject))["revision"])
        await asyncio.to_thread(self._prepare_staging, path)
        try:
            await self._run_etcdutl(action, build_restore_arguments(action, path, node, peer_url, revision), subject)
            await asyncio.to_thread(directories.commit_staged, operation_id, action.digest)
        except (HostFailure, OSError):
            await asyncio.to_thread(directories.delete, PARTIAL)
            raise

    def _prepare_staging(self, snapshot_path: str) -> None:
        """Delete the staged data of earlier attempts and operations, and check that the new data fits on the disk."""
        directories = self._directories
        directories.delete(PARTIAL, STAGED)
        size = self._paths.resolve(snapshot_path).stat().st_size
        require_free_space(directories.root, size + _LOG_BYTES, "restore the snapshot")

    async def _switch(self, action: Action) -> None:
        """Replace the member's data with the staged data."""
        async with self._switch_lock:
            await asyncio.to_thread(self._directories.switch, action.operation_id)

    async def _set_aside(self, action: Action) -> None:
        """Rename a former member's data, so that etcd cannot start with it, and delete the data that it staged."""
        await asyncio.to_thread(self._directories.move_data_aside, LOST, action.operation_id)
        await self._discard(PARTIAL, STAGED)

    async def _discard(self, *stages: str) -> None:
        """Delete the directories in these stages. Deleting previous data requires the node policy's permission."""
        directories = self._directories
        paths = await asyncio.to_thread(directories.list_paths, *stages)
        for path in paths:
            if path.name.startswith(f"data.{BEFORE}-") and (refusal := self._guard(f"{ETCD_DIRECTORY}/{path.name}")):
                raise PermanentFailure(refusal)
        await self._etcdutl.cancel()
        await asyncio.to_thread(directories.delete, *stages)

    async def _read_status(self, action: Action, path: str, subject: str) -> dict[str, Any]:
        """Check a database file and return its status. `subject` names the file in errors."""
        output = await self._run_etcdutl(action, ("snapshot", "status", path, "-w", "json"), subject)
        status = parse_snapshot_status(output)
        if status is None:
            raise HostFailure(f"etcdutl reported no status for {subject}: {get_last_line(output)}")
        return status

    async def _run_etcdutl(self, action: Action, arguments: tuple[str, ...], subject: str) -> str:
        """Run etcdutl and return its output. Raises `SnapshotDamaged`, `DiskFull` or another `HostFailure`."""
        code, output = await self._etcdutl.run(action.etcd.image, arguments, scale_timeout(TOOL_TIMEOUT_SECONDS))
        if code == 0:
            return output
        error = _find_error_line(output) or f"exit code {code}"
        if FULL_DISK_ERROR in output:
            raise build_full_disk_failure(f"cannot restore {subject}: {FULL_DISK_ERROR}")
        if code in _DATA_ERROR_CODES:
            raise SnapshotDamaged(f"etcdutl cannot use {subject}: {error}")
        raise HostFailure(f"etcdutl exited with code {code} while it read {subject}: {error}")


def find_peer_url(initial_cluster: str, node: str) -> str:
    """Return a member's peer URLs in the value of `--initial-cluster`. Raises `PermanentFailure` if it has none."""
    members = (member.partition("=") for member in initial_cluster.split(","))
    urls = [url for name, _, url in members if name == node and url]
    if not urls:
        raise PermanentFailure(f"node {node} is not in the member list of the restored etcd cluster")
    return ",".join(urls)


def build_restore_arguments(action: Action, path: str, node: str, peer_url: str, revision: int) -> tuple[str, ...]:
    """Return the etcdutl arguments that restore the snapshot at `path`, whose own revision is `revision`."""
    return (
        "snapshot",
        "restore",
        path,
        f"--data-dir={ETCD_DIRECTORY}/data.{PARTIAL}-{action.operation_id}",
        f"--name={node}",
        f"--initial-advertise-peer-urls={peer_url}",
        f"--initial-cluster={action.etcd.initial_cluster}",
        f"--initial-cluster-token=restore-{action.operation_id}",
        f"--bump-revision={max(1, action.etcd.revision - revision)}",  # --mark-compacted requires at least 1
        "--mark-compacted",
    )


def _find_error_line(output: str) -> str:
    """Return the line with etcdutl's error. A stack trace follows the line of a panic."""
    errors = (line for line in output.splitlines() if line.startswith(("Error:", "panic:", "fatal error:")))
    return get_last_line(next(errors, output)).removeprefix("Error: ")
