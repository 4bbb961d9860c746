"""Gives the components, the agent and the controller precedence over pods, for the CPU and against the OOM killer.

The agent changes the running processes instead of the containers' settings. That also covers containers that an older
agent, a systemd unit or a user has created, with either cgroup version and either cgroup driver.

A CPU weight counts only among sibling cgroups, so a container's own weight has no effect on pods. The pods' cgroup
competes with the top-level cgroup of all Docker containers: `system.slice` or `docker`. The kubelet raises the pods'
weight with the number of cores, and systemd resets the weight of `system.slice` when it reloads.
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from fairlead_agent.effects import HostFailure
from fairlead_agent.machine.view import PersistentState
from fairlead_agent.runtime.container_spec import OOM_SCORE
from fairlead_agent.runtime.port import RuntimeFailure
from fairlead_agent.runtime.user_port import EngineRequest, UserEngine
from fairlead_wire.protocol.task import get_container_name

RESYNC_INTERVAL_SECONDS = 30.0
MAX_CPU_SHARE = 2 / 3
MAX_CORES = 4
"""The most that Docker's containers get while pods compete. Backups and users' containers must not starve a site."""
_MAX_WEIGHTS = {"cpu.weight": 10_000, "cpu.shares": 262_144}
"""The weight file of cgroup v2 and of v1, with its highest value."""
_PODS_CGROUPS = ("kubepods.slice", "kubepods")
_CONTROLLER = get_container_name("controller")
_log = logging.getLogger(__name__)


def compute_cpu_weight(pods_weight: int, cpus: int) -> int:
    """Return the CPU weight that Docker's containers need beside the pods' cgroup."""
    share = min(MAX_CPU_SHARE, MAX_CORES / cpus)
    return round(pods_weight * share / (1 - share))


@dataclass(frozen=True)
class PriorityReconciler:
    """Maintains the priorities on a node that runs pods. `container_id` is the agent's, or "" outside a container.

    `record_setting` receives a kernel file's host path and value, and the cluster whose removal restores that value.
    """

    docker: UserEngine
    container_id: str
    record_setting: Callable[[str, str, str], Awaitable[None]]
    proc: Path = Path("/proc")
    cpus: int = field(default_factory=lambda: os.cpu_count() or 1)
    _logged: set[str] = field(default_factory=set, init=False)

    async def run(self, get_state: Callable[[], PersistentState]) -> None:
        """Repair the priorities until canceled."""
        time = asyncio.get_running_loop().time
        while True:
            assignment = get_state().assignment
            if self.container_id and assignment.find_task("kubelet"):
                await self.repair(assignment.cluster)
            await asyncio.sleep(RESYNC_INTERVAL_SECONDS - time() % RESYNC_INTERVAL_SECONDS)  # wakes with the probes

    async def repair(self, cluster: str) -> None:
        """Raise the CPU weight of Docker's containers, and protect the agent and any controller on this server."""
        await self._try_to("raise the CPU weight of Docker's containers", self._raise_cpu_weight(cluster))
        await self._try_to("lower the OOM scores", self._protect_processes())

    async def _try_to(self, action: str, work: Awaitable[None]) -> None:
        """Log a failure once. The node works without priorities, and a host can forbid them permanently."""
        try:
            await work
        except (OSError, HostFailure) as error:
            if action not in self._logged:
                _log.warning("cannot %s: %s", action, error)
            self._logged.add(action)

    async def _raise_cpu_weight(self, cluster: str) -> None:
        if change := await asyncio.to_thread(self._find_weight_change):
            file, current, wanted = change
            await self.record_setting(f"/{file.relative_to(self.proc / '1/root')}", str(current), cluster)
            await asyncio.to_thread(file.write_text, str(wanted))

    def _find_weight_change(self) -> tuple[Path, int, int] | None:
        """Return the weight file of Docker's containers with its current and wanted value, if the value is too low."""
        root, file = self._find_cpu_hierarchy()
        cgroup = _find_container_cgroup(root, self.container_id)
        if cgroup is None:
            return None
        own = root / cgroup.relative_to(root).parts[0] / file
        for name in _PODS_CGROUPS:
            with suppress(FileNotFoundError):  # The cgroup driver decides which name exists.
                wanted = min(compute_cpu_weight(int((root / name / file).read_text()), self.cpus), _MAX_WEIGHTS[file])
                if (current := int(own.read_text())) < wanted:
                    return own, current, wanted
        return None

    async def _protect_processes(self) -> None:
        await asyncio.to_thread(self._lower_oom_scores, self.container_id)
        with suppress(RuntimeFailure):  # Most servers have no controller.
            controller = await self.docker.send(EngineRequest("GET", f"/containers/{_CONTROLLER}/json"))
            await asyncio.to_thread(self._lower_oom_scores, controller["Id"])

    def _lower_oom_scores(self, container_id: str) -> None:
        """Protect a container's processes, except those with a score of their own, such as the controller's restic."""
        cgroup = _find_container_cgroup(self._find_cpu_hierarchy()[0], container_id)
        if cgroup is None:
            return
        with suppress(FileNotFoundError):  # The container has just stopped.
            for pid in (cgroup / "cgroup.procs").read_text().split():
                score = self.proc / pid / "oom_score_adj"
                with suppress(FileNotFoundError, ProcessLookupError):  # The process has exited.
                    if int(score.read_text()) == 0:
                        score.write_text(str(OOM_SCORE))

    def _find_cpu_hierarchy(self) -> tuple[Path, str]:
        """Return the host's root cgroup for the CPU, and the name of its weight files."""
        root = self.proc / "1/root/sys/fs/cgroup"
        return (root, "cpu.weight") if (root / "cgroup.procs").exists() else (root / "cpu", "cpu.shares")


def _find_container_cgroup(root: Path, container_id: str) -> Path | None:
    """Return the cgroup of a running container. Docker's `cgroup-parent` setting can add a level."""
    for parent in ("*", "*/*"):
        for name in (f"docker-{container_id}.scope", container_id):
            for cgroup in root.glob(f"{parent}/{name}"):
                return cgroup
    return None
