"""A user who backs up, restores and moves a volume, in addition to the other operations."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable, Coroutine
from pathlib import Path
from typing import Any

from fairlead.api.v1 import nodes_pb2, volumes_pb2
from fairlead.api.v1.nodes_pb2_grpc import NodeServiceStub
from fairlead.api.v1.volumes_pb2_grpc import VolumeServiceStub
from fairlead_controller.model.backups.volumes import VolumeOperation, VolumePhase
from fairlead_controller.volumes.manager import VolumeManager
from fairlead_controller.volumes.planning.missing_volumes import plan_missing
from fairlead_controller.volumes.planning.requests import Group, VolumePlanner
from fairlead_testing.simulation.database import TableStore
from fairlead_testing.simulation.mixed.scenario import MixedScenario
from fairlead_testing.simulation.restore.scenario import CLUSTER_NAME
from fairlead_testing.simulation.schedule import Schedule
from fairlead_testing.simulation.user import CLUSTER
from fairlead_testing.simulation.volumes.fleet import VolumeFleet
from fairlead_testing.simulation.volumes.kubernetes import CLAIM, LOG_CLAIM
from fairlead_wire.errors import FairleadError, Unreachable
from fairlead_wire.reasons import Reason


class VolumeScenario(MixedScenario):
    """A cluster with a volume on lab-2. The user calls the `VolumeManager`, so tests can separate plan and submit."""

    fleet: VolumeFleet

    def __init__(
        self,
        directory: Path,
        servers: int,
        control_planes: int,
        seed: int,
        is_shared: bool = False,
        has_log: bool | None = None,
    ) -> None:
        super().__init__(directory, servers, control_planes, seed)
        self.fleet.provision(self.get_node("lab-2"), is_shared, seed % 3 == 0 if has_log is None else has_log)

    def _create_fleet(self, schedule: Schedule, directory: Path) -> VolumeFleet:
        return VolumeFleet(schedule, TableStore(), directory=directory)

    @property
    def manager(self) -> VolumeManager:
        return self.fleet.controller.subsystems.deps.volumes

    @property
    def operations(self) -> tuple[VolumeOperation, ...]:
        return self.fleet.database.now(lambda repositories: repositories.volume_operations.all(CLUSTER))

    async def open_planner(self) -> VolumePlanner:
        return await self._plan(lambda planner: asyncio.sleep(0, planner))

    async def _plan(self, request: Callable[[VolumePlanner], Awaitable[Any]]) -> Any:
        """Repeat a request until its nodes and an API server respond."""
        for _ in range(100):
            try:
                return await request(await self.manager.open_planner(CLUSTER))
            except Unreachable:
                await self.fleet.advance_time(1.0)
        raise AssertionError("the cluster stays unreachable")

    async def submit(self, group: Group) -> None:
        state = await self.fleet.controller.subsystems.deps.reconciler.read_state(self.fleet.read_cluster())
        await self._run_in_controller(self.manager.submit(group, state))

    async def _run_in_controller(self, work: Coroutine[Any, Any, object]) -> None:
        """Run a request so that the tasks that it starts are killed with the controller."""
        await self.fleet.controller.process.start(work)

    async def start_volume_backup(self) -> None:
        await self.submit(await self.plan_backup())

    async def plan_backup(self) -> Group:
        [group] = await self._plan(lambda planner: planner.plan_backups([CLAIM]))
        return group

    async def start_volume_move(self, node: str = "") -> None:
        node = node or await self._find_other_node()
        await self.submit(await self._plan(lambda planner: planner.plan_move(CLAIM, node)))

    async def start_volume_restore(self, node: str = "") -> None:
        if not (await self.open_planner()).inventory.list_backups(CLAIM):
            await self.start_volume_backup()
            await self.finish_volume()
        self.fleet.may_go_back = True
        node = node or await self._find_other_node()
        await self.submit(await self._plan(lambda planner: planner.plan_restore(CLAIM, node=node)))

    async def start_volume_undo(self) -> None:
        if not self._awaits_confirmation():
            await self.start_volume_move()
            await self.finish_volume()
            self.fleet.may_go_back = True
        await self.submit(await self._plan(lambda planner: planner.plan_undo(CLAIM)))

    async def cancel_volume(self) -> None:
        await self._run_in_controller(self.manager.cancel(self.operations[-1].id, "admin"))

    async def confirm_volume(self, claim: str = CLAIM) -> None:
        await self._run_in_controller(self.manager.confirm(CLUSTER, claim, "admin"))
        self.fleet.unconfirmed.clear()

    async def request_volume(self, command: str, **fields: Any) -> volumes_pb2.VolumeChange:
        """Send the request of `fairlead volume confirm` or `fairlead volume undo` to the API."""
        method = f"{command.capitalize()}Volume"
        request = getattr(volumes_pb2, f"{method}Request")(cluster=CLUSTER_NAME, claim=CLAIM, **fields)
        return (await self._call(VolumeServiceStub, method, request)).change

    async def restore_missing(self) -> dict[str, FairleadError]:
        groups, skipped = await self._plan(plan_missing)
        for group in groups:
            await self.submit(group)
        return skipped

    async def forget(self, name: str) -> None:
        self.power_off(name)
        request = nodes_pb2.ForgetNodeRequest(name=f"nodes/{name}")
        await self._call(NodeServiceStub, "ForgetNode", request, Reason.NODE_CONNECTED)

    async def reach(self, phase: str) -> None:
        if not any(item.is_running for item in self.operations) or phase not in {*VolumePhase}:
            await super().reach(phase)
        else:
            await self.wait_until(
                lambda: (last := self.operations[-1]).phase == phase or not last.is_running, phase, 0.005
            )

    async def wait_for_volume_operations(self) -> None:
        await self.wait_until(lambda: not any(item.is_running for item in self.operations), "volume operations", 0.5)

    async def finish_volume(self) -> VolumeOperation | None:
        """Wait until all volume operations have ended and the pod writes again. Return the last operation."""
        await self.wait_for_volume_operations()
        rows = self.fleet.newest
        await self.wait_until(lambda: self.fleet.newest != rows and self.fleet.writer.last_writes, "the pod", 0.5)
        self.fleet.check_data()
        return next(reversed(self.operations), None)

    async def settle_volume(self) -> None:
        """Follow the advice of the messages until the pod writes, and confirm."""
        await self.wait_for_volume_operations()
        refusal = next(iter((await self.restore_missing()).values()), None)
        if refusal and (holder := re.search(r"--to (lab-\d+)", refusal.next_step)):
            await self.start_volume_move(holder[1])
        elif refusal:
            await self.wait_until(self._awaits_confirmation, str(refusal), 1.0)
            await self.start_volume_undo()
        await self.finish_volume()
        for claim in (CLAIM, LOG_CLAIM) * 2:  # a survey can find more copies meanwhile
            if self._awaits_confirmation(claim):
                await self.confirm_volume(claim)
                await self.finish_volume()
        assert all(item.is_finished for item in self.operations)

    async def settle(self) -> None:
        await super().settle()
        await self.settle_volume()

    def _awaits_confirmation(self, claim: str = CLAIM) -> bool:
        return any(item.phase is VolumePhase.AWAIT_CONFIRMATION for item in self.operations if item.claim == claim)

    async def _find_other_node(self) -> str:
        return "lab-2" if (await self.open_planner()).inventory.find_volume(CLAIM).node == "lab-1" else "lab-1"
