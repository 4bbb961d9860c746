"""Restarts a kubelet whose container metrics have no names.

The kubelet's cAdvisor connects to containerd once, and a busy node can miss its deadline. Only the log shows this.
"""

from __future__ import annotations

import asyncio
import logging
import os
import signal
import time
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime

from fairlead_agent.machine.view import PersistentState
from fairlead_agent.runtime.port import RuntimeFailure
from fairlead_agent.runtime.user_port import EngineRequest, UserEngine
from fairlead_wire.protocol.pod_runtimes import CONTAINERD
from fairlead_wire.protocol.task import get_container_name
from fairlead_wire.util.supervisor import delay_first_round

CHECK_INTERVAL_SECONDS = 60.0
MIN_UPTIME_SECONDS = 330
"""Longer than the kubelet's start timeout, so that the restart cannot fail a rollout."""
MAX_RESTARTS = 3
_FAILURE = b"Registration of the containerd container factory failed"
_KUBELET = f"/containers/{get_container_name('kubelet')}"
_log = logging.getLogger(__name__)


class ContainerMetricsRepair:
    """Reads the start of each kubelet process's log once. A restart of the kubelet does not affect pods."""

    def __init__(self, docker: UserEngine) -> None:
        self._docker = docker
        self._checked_start = 0
        self._restarts = 0

    async def run(self, get_state: Callable[[], PersistentState]) -> None:
        """Check the kubelet of a containerd node periodically, forever."""
        await delay_first_round(CHECK_INTERVAL_SECONDS)
        while True:
            if get_state().assignment.find_task(CONTAINERD):
                with suppress(RuntimeFailure, OSError):
                    async with asyncio.timeout(CHECK_INTERVAL_SECONDS):
                        await self.check_kubelet(time.time())
            await asyncio.sleep(CHECK_INTERVAL_SECONDS)

    async def check_kubelet(self, now: float) -> None:
        """Terminate the kubelet if cAdvisor has failed to connect. Docker's restart policy starts it again."""
        state = (await self._docker.send(EngineRequest("GET", f"{_KUBELET}/json")))["State"]
        started = int(datetime.fromisoformat(state["StartedAt"]).timestamp())
        if state["Pid"] <= 0 or started == self._checked_start or now - started < MIN_UPTIME_SECONDS:
            return
        has_failed = await self._has_logged_failure(started)
        self._checked_start = started
        self._restarts = self._restarts + 1 if has_failed else 0
        if has_failed and self._restarts <= MAX_RESTARTS:
            _log.warning("restarting the kubelet, because its cAdvisor could not connect to containerd")
            os.kill(state["Pid"], signal.SIGTERM)

    async def _has_logged_failure(self, started: int) -> bool:
        query = {"stderr": "1", "since": str(started), "until": str(started + MIN_UPTIME_SECONDS)}
        text = b""
        async with await self._docker.open(EngineRequest("GET", f"{_KUBELET}/logs", query)) as log:
            while _FAILURE not in text and (chunk := await log.read()):
                text = text[-len(_FAILURE) :] + chunk
        return _FAILURE in text
