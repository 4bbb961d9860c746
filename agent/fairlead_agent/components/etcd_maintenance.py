"""Keeps this node's etcd member writable by defragmenting it and recovering it from a full database.

A member does not respond while it is defragmented, so two members at once could cost the quorum. The agents cannot
coordinate through etcd, which may be refusing writes, or through the controller, which may be down. Each period is
therefore divided into one time slot per member, by the wall clock and the sorted member names. A slot limits only the
start of a run, and the slots of different nodes match only if their clocks do.

The period is an hour while the member is healthy, and a minute while it refuses writes. Each run decides from the
database's current status, so an interrupted run needs no recovery.
"""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import Callable, Sequence

from fairlead_agent.components.etcd_maintenance_policy import (
    EtcdDatabaseStatus,
    MaintenanceStep,
    can_disarm_alarm,
    choose_steps,
    describe_size,
    is_nearly_full,
    parse_endpoint_status,
)
from fairlead_agent.components.etcd_tools import ETCD, find_etcd, run_etcdctl
from fairlead_agent.effects import HostFailure, Prober
from fairlead_agent.machine.view import PersistentState
from fairlead_agent.runtime.port import Container, Runtime, RuntimeFailure
from fairlead_wire.protocol.task import Probe, ProbeKind, TaskSpec

WRITE_HEALTH_PROBE = Probe(ProbeKind.HTTP, "127.0.0.1", 2381, "/health")
"""Unlike /readyz, which is the component's probe, this endpoint fails while etcd refuses writes."""
CHECK_INTERVAL_SECONDS = 10.0
MAINTENANCE_INTERVAL_SECONDS, RECOVERY_INTERVAL_SECONDS = 3600.0, 60.0
"""The interval between maintenance runs while the member is healthy, and while it refuses writes."""
STATUS_TIMEOUT_SECONDS = 20.0
STEP_TIMEOUT_SECONDS = 300.0
_MEMBER_NAME = re.compile(r"(?:^|,)([^=,]+)=")
_log = logging.getLogger(__name__)


class EtcdMaintainer:
    """Periodically compacts and defragments the local etcd member, and clears its NOSPACE alarm.

    `wall` returns Unix time. `emit_event` receives the kind and message of an event. `members` returns the names of all
    members, or none while they are unknown.
    """

    def __init__(
        self,
        runtime: Runtime,
        prober: Prober,
        get_state: Callable[[], PersistentState],
        wall: Callable[[], float],
        emit_event: Callable[[str, str], None],
        members: Callable[[], Sequence[str]] = tuple,
    ) -> None:
        self._runtime = runtime
        self._prober = prober
        self._get_state = get_state
        self._wall = wall
        self._emit_event = emit_event
        self._members = members
        self._maintained_at = wall()
        self._last_event_kind = ""

    async def run(self) -> None:
        """Check etcd periodically until canceled. On a node without etcd, the checks do nothing."""
        while True:
            try:
                await self.maintain_if_due()
            except (HostFailure, RuntimeFailure, ValueError) as failure:
                _log.warning("etcd maintenance failed: %s", failure)
            await asyncio.sleep(CHECK_INTERVAL_SECONDS)

    async def maintain_if_due(self) -> None:
        """Probe etcd and run its maintenance if it is due: hourly, or every minute while etcd refuses writes."""
        state = self._get_state()
        if state.assignment.find_task(ETCD) is None or ETCD in state.stopped:
            return
        is_healthy = (await self._prober.probe(WRITE_HEALTH_PROBE)).healthy
        if not self._is_due(MAINTENANCE_INTERVAL_SECONDS if is_healthy else RECOVERY_INTERVAL_SECONDS):
            return
        etcd = await find_etcd(self._runtime)
        if etcd is not None:
            self._maintained_at = self._wall()
            await self._maintain(etcd)

    def _is_due(self, period: float) -> bool:
        """Return whether it is this member's turn for maintenance and half a period has passed since the last run."""
        assignment = self._get_state().assignment
        now = self._wall()
        task = assignment.find_task(ETCD)
        is_rested = now - self._maintained_at >= period / 2
        if task is None or not is_rested:
            return False
        return is_members_turn(self._members() or parse_initial_members(task), assignment.node, now, period)

    async def _maintain(self, etcd: Container) -> None:
        """Compact and defragment the database as needed, clear the alarm if possible, and report its fill level."""
        database = await self._read_database_status(etcd)
        if database.full:
            self._emit_once(
                "etcd-full", f"etcd is rejecting all writes because its database is full ({describe_size(database)})."
            )
        for step in choose_steps(database):
            await self._run_step(etcd, step, database)
        database = await self._read_database_status(etcd)
        if database.full and can_disarm_alarm(database):
            await self._run_step(etcd, MaintenanceStep.DISARM, database)
            self._emit_once(
                "etcd-writes", f"etcd is accepting writes again. Its database uses {describe_size(database)}."
            )
        elif database.full or is_nearly_full(database):
            self._emit_once(
                "etcd-filling",
                f"The etcd database is almost full ({describe_size(database)}). etcd rejects all writes when it "
                "reaches its quota. Delete unused objects, or raise the etcd flag `quota-backend-bytes` in the "
                "cluster spec. See docs/reference/disaster-recovery.md.",
            )

    async def _read_database_status(self, etcd: Container) -> EtcdDatabaseStatus:
        arguments = ("endpoint", "status", "-w", "json")
        return parse_endpoint_status(
            await run_etcdctl(self._runtime, etcd, arguments, STATUS_TIMEOUT_SECONDS, "cannot get the etcd status")
        )

    async def _run_step(self, etcd: Container, step: MaintenanceStep, database: EtcdDatabaseStatus) -> None:
        """Run one maintenance step with etcdctl."""
        arguments = {
            MaintenanceStep.COMPACT: ("compact", "--physical", str(database.revision)),
            MaintenanceStep.DEFRAGMENT: (f"--command-timeout={STEP_TIMEOUT_SECONDS:g}s", "defrag"),
            MaintenanceStep.DISARM: ("alarm", "disarm"),
        }
        try:
            await run_etcdctl(
                self._runtime, etcd, arguments[step], STEP_TIMEOUT_SECONDS, f"etcd maintenance step '{step}' failed"
            )
        except HostFailure as failure:
            if step is not MaintenanceStep.COMPACT or "compacted" not in str(failure):
                raise  # only "already compacted" is harmless
        _log.info("etcd maintenance step '%s' completed (database usage before: %s)", step, describe_size(database))

    def _emit_once(self, kind: str, message: str) -> None:
        """Emit a node event about etcd maintenance, unless the previous one was of the same kind."""
        if kind != self._last_event_kind:
            self._emit_event(kind, message)
        self._last_event_kind = kind


def parse_initial_members(task: TaskSpec) -> Sequence[str]:
    """Return the member names in the `--initial-cluster` flag of an etcd task."""
    flag = next((argument for argument in task.args if argument.startswith("--initial-cluster=")), "")
    return _MEMBER_NAME.findall(flag.partition("=")[2])


def is_members_turn(members: Sequence[str], node: str, now: float, period: float) -> bool:
    """Return whether it is this etcd member's time slot for defragmentation within the maintenance period.

    A member does not respond during defragmentation, so two members must never run it at once.
    """
    slot = sorted(members).index(node) if node in members else 0
    return int(now % period / period * max(1, len(members))) == slot
