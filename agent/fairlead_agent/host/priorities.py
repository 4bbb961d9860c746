"""Gives the components, the agent and the controller precedence over pods, for the CPU and against the OOM killer.

The agent changes the running processes instead of the containers' settings. That also covers containers that an older
agent, a systemd unit or a user has created, with either cgroup version and either cgroup driver.

A CPU weight counts only among sibling cgroups, so a container's own weight has no effect on pods. The pods' cgroup
competes with the top-level cgroup of all Docker containers: `system.slice` or `docker`. The kubelet raises the pods'
weight with the number of cores, and systemd resets the weight of `system.slice` when it reloads.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from fairlead_agent.machine.view import PersistentState
from fairlead_agent.runtime.container_spec import OOM_SCORE
from fairlead_agent.runtime.port import RuntimeFailure
from fairlead_agent.runtime.user_port import EngineRequest, UserEngine
from fairlead_wire.protocol.task import get_container_name

RESYNC_INTERVAL_SECONDS = 30.0
CPU_WEIGHT_FACTOR = 2
"""The weight of Docker's containers relative to all pods. Backups share that weight, so more could starve a site."""
_MAX_WEIGHTS = {"cpu.weight": 10_000, "cpu.shares": 262_144}
"""The weight file of cgroup v2 and of v1, with its highest value."""
_PODS_CGROUPS = ("kubepods.slice", "kubepods")
_CONTROLLER = get_container_name("controller")


@dataclass(frozen=True)
class PriorityReconciler:
    """Maintains the priorities on a node that runs pods. `container_id` is the agent's, or "" outside a container."""

    docker: UserEngine
    container_id: str
    proc: Path = Path("/proc")

    async def run(self, get_state: Callable[[], PersistentState]) -> None:
        """Repair the priorities until canceled."""
        time = asyncio.get_running_loop().time
        while True:
            if self.container_id and get_state().assignment.find_task("kubelet"):
                await self.repair()
            await asyncio.sleep(RESYNC_INTERVAL_SECONDS - time() % RESYNC_INTERVAL_SECONDS)  # wakes with the probes

    async def repair(self) -> None:
        """Raise the CPU weight of Docker's containers, and protect the agent and any controller on this server."""
        await asyncio.to_thread(self._raise_cpu_weight)
        await asyncio.to_thread(self._lower_oom_scores, self.container_id)
        with suppress(RuntimeFailure):  # Most servers have no controller.
            controller = await self.docker.send(EngineRequest("GET", f"/containers/{_CONTROLLER}/json"))
            await asyncio.to_thread(self._lower_oom_scores, controller["Id"])

    def _raise_cpu_weight(self) -> None:
        root, file = self._find_cpu_hierarchy()
        cgroup = _find_container_cgroup(root, self.container_id)
        if cgroup is None:
            return
        own = root / cgroup.relative_to(root).parts[0] / file
        for name in _PODS_CGROUPS:
            with suppress(FileNotFoundError):  # The cgroup driver decides which name exists.
                wanted = min(CPU_WEIGHT_FACTOR * int((root / name / file).read_text()), _MAX_WEIGHTS[file])
                if int(own.read_text()) < wanted:
                    own.write_text(str(wanted))

    def _lower_oom_scores(self, container_id: str) -> None:
        """Protect a container's processes, except those with a score of their own, such as the controller's restic."""
        cgroup = _find_container_cgroup(self._find_cpu_hierarchy()[0], container_id)
        if cgroup is None:
            return
        with suppress(FileNotFoundError):  # The container has just stopped.
            for pid in (cgroup / "cgroup.procs").read_text().split():
                score = self.proc / pid / "oom_score_adj"
                # The process can have exited, and a server that is itself a container may not lower a score.
                with suppress(OSError):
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
