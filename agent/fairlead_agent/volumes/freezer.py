"""Suspends pods with the cgroup freezer. The kubelet creates a pod's cgroup, so this works with both runtimes.

Three things thaw a pod: the controller's request, a watchdog container, and the agent, after the limit or a restart.
"""

from __future__ import annotations

import asyncio
import logging
import re
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from fairlead.agent.v1 import volumes_pb2
from fairlead_agent.effects import HostFailure
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.runtime.user_port import UserEngine
from fairlead_agent.volumes.containers import remove_container, start_container
from fairlead_wire.protocol.task import Mount
from fairlead_wire.util.atomic_files import read_or_empty

RECORDS_DIRECTORY = "/run/fairlead/frozen"
CGROUPS = "/sys/fs/cgroup"
FREEZE_TIMEOUT_SECONDS = 5.0
MIN_WATCHDOG_SECONDS = 5
"""Docker must start the watchdog before it expires. The agent enforces a shorter limit, such as a liveness probe's."""
_VALUES = {"cgroup.freeze": ("0", "1"), "freezer.state": ("THAWED", "FROZEN")}
"""The thawed and the frozen value of the control file, for cgroup v2 and v1."""
_WATCHDOG = 'trap : TERM; sleep "$1" & wait; for file in /pods/*/"$2"; do echo "$3" >"$file"; done'
_POD_UID = re.compile("[0-9a-f-]{36}")
_log = logging.getLogger(__name__)


@dataclass(frozen=True)
class PodFreezer:
    """Freezes and thaws named groups of pods. `host_root` shows the host's own cgroup mounts."""

    paths: HostPaths
    docker: UserEngine
    host_root: str = "/proc/1/root"
    _timers: dict[str, asyncio.TimerHandle] = field(default_factory=dict)

    async def freeze(self, name: str, image: str, request: volumes_pb2.FreezePods) -> None:
        """Freeze pods for a limited time, and wait until all their processes have stopped."""
        self._thaw_group(name)
        controls = [self._find_control_file(uid) for uid in request.uids]
        # A pod can have several volumes, and the end of one freeze would also end another.
        while any(set(controls) & set(self._read_record(other)) for other in self._list_groups()):  # noqa: ASYNC110
            await asyncio.sleep(0.1)
        self._get_record(name).parent.mkdir(parents=True, exist_ok=True)
        self._get_record(name).write_text("\n".join(map(str, controls)))
        try:
            await self._freeze_group(name, image, controls, request.max_seconds)
        except BaseException:
            self._thaw_group(name)
            raise

    async def _freeze_group(self, name: str, image: str, controls: list[Path], seconds: int) -> None:
        thawed, frozen = _VALUES[controls[0].name]
        watchdog_seconds = max(seconds, MIN_WATCHDOG_SECONDS)
        script = ["/bin/sh", "-c", _WATCHDOG, "watchdog", str(watchdog_seconds), controls[0].name, thawed]
        body = {"Image": image, "Entrypoint": script, "HostConfig": {"CgroupnsMode": "host"}}
        mounts = (
            Mount(str(path.parent).removeprefix(self.host_root), f"/pods/{index}")
            for index, path in enumerate(controls)
        )
        loop = asyncio.get_running_loop()
        latest_start = watchdog_seconds + await start_container(self.docker, f"{name}-thaw", body, mounts)
        if loop.time() > latest_start:
            raise HostFailure(f"Docker took longer than {watchdog_seconds} s to start the watchdog of the freeze")
        # If possible, the watchdog acts first, so that it cannot thaw a pod that the next group has frozen.
        timer_seconds = seconds + 1 if seconds == watchdog_seconds else seconds
        # The deadline precedes the timer, so that no pod is frozen again after its record is deleted.
        deadline = min(latest_start, loop.time() + min(seconds, FREEZE_TIMEOUT_SECONDS))
        self._timers[name] = loop.call_later(timer_seconds, self._thaw_group, name)
        # cgroup v1 can miss a process that is forking, unless the request is repeated.
        while running := [path for path in controls if not _is_frozen(path)]:
            if loop.time() > deadline:
                raise HostFailure("cannot freeze a pod, because one of its processes is waiting for I/O")
            for path in running:
                path.write_text(frozen)
            await asyncio.sleep(0.01)

    async def thaw(self, name: str) -> None:
        """Thaw pods. Raises `HostFailure` if they were running already."""
        was_frozen = self._thaw_group(name)
        await remove_container(self.docker, f"{name}-thaw")
        if not was_frozen:
            raise HostFailure("the freeze ended before the final pass had read all changes")

    def thaw_all(self) -> None:
        """Thaw the pods that an earlier agent process has frozen. A group that fails is logged and skipped."""
        for name in self._list_groups():
            try:
                self._thaw_group(name)
            except OSError as error:
                _log.warning("cannot thaw the pods of volume job %s: %s", name, error)

    def _list_groups(self) -> list[str]:
        return [record.name for record in self.paths.resolve(RECORDS_DIRECTORY).glob("*")]

    def _read_record(self, name: str) -> list[Path]:
        return [Path(line) for line in read_or_empty(self._get_record(name)).decode().splitlines()]

    def _thaw_group(self, name: str) -> bool:
        """Thaw pods, and return whether all were still frozen."""
        if timer := self._timers.pop(name, None):
            timer.cancel()
        controls = self._read_record(name)
        # A process that joins, such as an exec probe, briefly changes the state but not the request.
        was_frozen = [read_or_empty(path).strip() in (b"1", b"FROZEN", b"FREEZING") for path in controls]
        for path in controls:
            with suppress(FileNotFoundError):
                path.write_text(_VALUES[path.name][0])
        self._get_record(name).unlink(missing_ok=True)
        return bool(controls) and all(was_frozen)

    def _get_record(self, name: str) -> Path:
        return self.paths.resolve(RECORDS_DIRECTORY) / name

    def _find_control_file(self, uid: str) -> Path:
        """Return the freezer file of a pod, for any cgroup version, cgroup driver, cgroup root and QoS class."""
        root = Path(f"{self.host_root}{CGROUPS}")
        root, file = (
            (root, "cgroup.freeze") if (root / "cgroup.procs").exists() else (root / "freezer", "freezer.state")
        )
        for parent in ("kubepods*", "kubepods*/*", "*/*kubepods*", "*/*kubepods*/*") if _POD_UID.fullmatch(uid) else ():
            for path in root.glob(f"{parent}/*pod{uid.replace('-', '?')}*/{file}"):
                return path
        raise HostFailure(f"cannot freeze the pod with UID {uid}, because it has no freezer cgroup on this node")


def _is_frozen(control: Path) -> bool:
    return control.read_text() == "FROZEN\n" or b"frozen 1" in read_or_empty(control.with_name("cgroup.events"))
