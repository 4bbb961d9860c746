"""Measures the failover between two real controller processes on PostgreSQL, with simulated agents in a cluster.

Each fault hits during a rollout, while a client creates join tokens. FAIRLEAD_FAILOVER_AGENTS sets the number of
agents, and FAIRLEAD_FAILOVER_FAULTS selects some of `kill`, `stop`, `freeze`, `restart` and `promote`.
"""

from __future__ import annotations

import asyncio
import os
import signal
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from pathlib import Path

import grpc

from benchmarks.support.measurement import Measurement
from fairlead.api.v1 import audit_pb2, clusters_pb2, fleet_pb2, nodes_pb2, operations_pb2
from fairlead.api.v1.audit_pb2_grpc import AuditServiceStub
from fairlead.api.v1.clusters_pb2_grpc import ClusterServiceStub
from fairlead.api.v1.fleet_pb2_grpc import FleetServiceStub
from fairlead.api.v1.nodes_pb2_grpc import TokenServiceStub
from fairlead.api.v1.operations_pb2_grpc import OperationServiceStub
from fairlead_controller.process.capacity import raise_process_limits
from fairlead_testing.controller.agent_swarm import SwarmAgent, connect_swarm, until_all
from fairlead_testing.controller.process import ControllerProcess
from fairlead_testing.controller.standbys.controller_group import ControllerGroup
from fairlead_testing.planner.world import ZONE
from fairlead_testing.postgres import PostgresServer, run_postgres

AGENTS = 200
STABLE_SESSION_SECONDS = 31.0
"""Agents back off after shorter sessions, so each fault waits until the sessions are this old."""
TIMEOUT_SECONDS = 180.0
CALL_TIMEOUT_SECONDS = 5.0
WRITE_INTERVAL_SECONDS = 0.05
SPEC = """\
apiVersion: fairlead/v1
kind: Cluster
metadata: {name: prod}
spec:
  kubernetes: v1.37.2
  controlPlane: {count: 1}
  workers: {match: {}}
  network: {pods: 10.32.0.0/11}
  dns: {zones: {example.internal: zone}}
"""


@dataclass(frozen=True)
class Fault:
    """A fault with its budgets in seconds, where 0 means no budget."""

    title: str
    api_budget: float = 0.0
    agents_budget: float = 0.0
    repeats: int = 1


FAULTS = {
    "kill": Fault("Leader killed", 3, 15, repeats=3),
    "stop": Fault("Leader stopped with SIGTERM"),
    "freeze": Fault("Leader frozen", 15, 45, repeats=3),
    "restart": Fault("PostgreSQL crashed and restarted"),
    "promote": Fault("Synchronous replica promoted"),
}
"""The faults in the order in which they run. The promotion is last, because it leaves no replica."""


@dataclass(frozen=True)
class Recovery:
    """The seconds from a fault until the first API response, the first write, and the return of the last agent."""

    api: float
    write: float
    agents: float


def measure() -> list[Measurement]:
    """Measure the recovery from each of the selected faults."""
    raise_process_limits()
    selected = os.environ.get("FAIRLEAD_FAILOVER_FAULTS", " ".join(FAULTS)).split()
    with tempfile.TemporaryDirectory() as directory, run_postgres() as primary:
        database, replica = primary.create_database(), primary.add_replica()
        url_file = primary.write_url_file(Path(directory, "database.url"), database, replica)
        with closing(ControllerGroup(Path(directory), url_file)) as group:
            return asyncio.run(_measure_faults(group, primary, replica, [name for name in FAULTS if name in selected]))


async def _measure_faults(
    group: ControllerGroup, primary: PostgresServer, replica: PostgresServer, faults: Sequence[str]
) -> list[Measurement]:
    agents = await group.enroll_agents(int(os.environ.get("FAIRLEAD_FAILOVER_AGENTS", AGENTS)), "prod")
    await group.start()
    benchmark, measurements = FailoverBenchmark(group, agents, primary, replica), []
    async with connect_swarm(agents):
        async for measurement in benchmark.run_measurements(faults):
            measurements.append(measurement)
            print(f"   load {os.getloadavg()[0]:.1f} {measurement.row}", flush=True)
    return measurements


@dataclass
class FailoverBenchmark:
    """Injects faults into a running fleet. `tokens` has the join tokens whose creation was acknowledged."""

    group: ControllerGroup
    agents: Sequence[SwarmAgent]
    primary: PostgresServer
    replica: PostgresServer
    tokens: list[str] = field(default_factory=list)
    rollouts: int = 0

    async def run_measurements(self, faults: Sequence[str]) -> AsyncIterator[Measurement]:
        await self._wait_for_operation(await self._start_rollout())
        for name in faults:
            fault = FAULTS[name]
            runs = [await self._measure_recovery(name) for _ in range(fault.repeats)]
            api, write, agents = zip(*((run.api, run.write, run.agents) for run in runs), strict=True)
            yield Measurement(f"{fault.title}: API responds", "s", fault.api_budget, api)
            yield Measurement(f"{fault.title}: first write completes", "s", 0, write)
            yield Measurement(
                f"{fault.title}: all {len(self.agents)} agents are back", "s", fault.agents_budget, agents
            )
        lost = len(set(self.tokens) - await self._list_tokens())
        yield Measurement("Acknowledged writes lost", "", 0, (lost,), f"Of {len(self.tokens):,}", must_be_zero=True)
        async with self.group.channel() as channel:
            audit = await AuditServiceStub(channel).VerifyAudit(audit_pb2.VerifyAuditRequest(), timeout=TIMEOUT_SECONDS)
        yield Measurement(
            "Errors from `audit verify`", "", 0, (len(audit.breaks),), f"{audit.lines:,} entries", must_be_zero=True
        )

    async def _measure_recovery(self, fault: str) -> Recovery:
        """Inject a fault during a rollout, wait until the rollout succeeds, and restart the former leader."""
        leader = await self.group.wait_for_leader()
        standby = next(member for member in self.group.members if member is not leader)
        await asyncio.sleep(
            max(agent.welcomed_at for agent in self.agents) + STABLE_SESSION_SECONDS - 1 - time.monotonic()
        )
        writer = asyncio.create_task(self._write_forever())
        try:
            await asyncio.sleep(1)
            operation, sessions = await self._start_rollout(), {id(agent): agent.sessions for agent in self.agents}
            started_at = time.monotonic()
            await self._inject(fault, leader)
            api_at = await self._retry(standby, _get_fleet)
            written_at = await self._retry(standby, self._create_token)
            await until_all(
                self.agents, lambda agent: agent.is_connected and agent.sessions > sessions[id(agent)], TIMEOUT_SECONDS
            )
            agents_at = max(agent.welcomed_at for agent in self.agents)
            if fault == "freeze":
                leader.send_signal(signal.SIGCONT)
            expected = {"kill": -signal.SIGKILL, "stop": 0}.get(fault, os.EX_TEMPFAIL)
            assert await asyncio.to_thread(leader.wait_for_exit) == expected
            await self._wait_for_operation(operation)
        finally:
            writer.cancel()
            await asyncio.wait([writer])
        leader.start()
        await asyncio.to_thread(leader.wait_for_log, "standing by")
        return Recovery(api_at - started_at, written_at - started_at, agents_at - started_at)

    async def _inject(self, fault: str, leader: ControllerProcess) -> None:
        if fault == "restart":
            await asyncio.to_thread(self.primary.restart, crash=True)
        elif fault == "promote":
            await asyncio.to_thread(self.primary.stop, crash=True)
            await asyncio.to_thread(self.replica.promote)
        else:
            leader.send_signal({"kill": signal.SIGKILL, "stop": signal.SIGTERM, "freeze": signal.SIGSTOP}[fault])

    async def _retry(self, member: ControllerProcess, call: Callable[[grpc.aio.Channel], Awaitable[None]]) -> float:
        """Repeat a call on new connections to one controller until it succeeds, and return the time."""
        async with asyncio.timeout(TIMEOUT_SECONDS):
            while True:
                with suppress(grpc.RpcError):
                    async with self.group.channel(member) as channel:
                        await call(channel)
                        return time.monotonic()
                await asyncio.sleep(WRITE_INTERVAL_SECONDS)

    async def _write_forever(self) -> None:
        while True:
            with suppress(grpc.RpcError):
                async with self.group.channel() as channel:
                    while True:
                        await self._create_token(channel)
                        await asyncio.sleep(WRITE_INTERVAL_SECONDS)
            await asyncio.sleep(WRITE_INTERVAL_SECONDS)

    async def _create_token(self, channel: grpc.aio.Channel) -> None:
        response = await TokenServiceStub(channel).CreateToken(
            nodes_pb2.CreateTokenRequest(), timeout=CALL_TIMEOUT_SECONDS
        )
        self.tokens.append(response.token.name)

    async def _list_tokens(self) -> set[str]:
        names: set[str] = set()
        request = nodes_pb2.ListTokensRequest(page_size=1000)
        async with self.group.channel() as channel:
            while True:
                response = await TokenServiceStub(channel).ListTokens(request, timeout=TIMEOUT_SECONDS)
                names.update(token.name for token in response.tokens)
                if not response.next_page_token:
                    return names
                request.page_token = response.next_page_token

    async def _start_rollout(self) -> str:
        """Apply a new DNS record, and return the name of the operation."""
        self.rollouts += 1
        source = clusters_pb2.ClusterSource(
            spec_yaml=SPEC, files={"zone": f"{ZONE}new 3600 IN A 10.9.8.{self.rollouts}\n"}
        )
        async with self.group.channel() as channel:
            response = await ClusterServiceStub(channel).ApplyCluster(
                clusters_pb2.ApplyClusterRequest(source=source), timeout=TIMEOUT_SECONDS
            )
        return str(response.operation.name)

    async def _wait_for_operation(self, name: str) -> None:
        """Wait until an operation has succeeded."""
        request, state = operations_pb2.WatchOperationRequest(name=name), None
        async with self.group.channel() as channel:
            async for response in OperationServiceStub(channel).WatchOperation(request, timeout=TIMEOUT_SECONDS):
                state = response.operation.state
        assert state == operations_pb2.OPERATION_STATE_SUCCEEDED, f"{name} ended in state {state}"


async def _get_fleet(channel: grpc.aio.Channel) -> None:
    await FleetServiceStub(channel).GetFleet(fleet_pb2.GetFleetRequest(), timeout=CALL_TIMEOUT_SECONDS)
