"""A changed DNS record reaches connected and disconnected agents, through the real store, planner and sessions."""

from __future__ import annotations

import pytest

from fairlead_controller.model.operation import Operation, OperationState
from fairlead_testing.controller.agent_swarm import SwarmAgent, connect_swarm, enroll_swarm, until_all
from fairlead_testing.controller.fleet_server import FleetServer, run_fleet_server
from fairlead_testing.controller.lab_cluster import accept_revision, build_lab_spec
from fairlead_testing.controller.memory_store import record_sql
from fairlead_testing.planner.world import ZONE

pytestmark = pytest.mark.slow
NEW_ZONE = f"{ZONE}new 3600 IN A 10.9.8.6\n"


def apply_zone(server: FleetServer, zone: str) -> Operation:
    spec = build_lab_spec(workers={"match": {}}, dns={"zones": {"example.internal": "zone"}})
    operation = server.store.now(lambda r: accept_revision(r, spec, server.clock, {"zone": zone}))
    server.reconciler.wake("lab")
    return operation


def has_zone(member: SwarmAgent, zone: str) -> bool:
    return any(file.content == zone.encode() for file in member.assigned.files)


def has_succeeded(server: FleetServer, operation: Operation) -> bool:
    stored = server.store.now(lambda r: r.operations.get(operation.id))
    return stored is not None and stored.state is OperationState.SUCCEEDED


async def test_record_change_is_stored_with_three_statements_and_replaces_no_task() -> None:
    async with run_fleet_server() as server:
        members = await enroll_swarm(server.store, 20, lambda number: "lab")
        for member in members:
            member.reload_seconds = 0
        async with connect_swarm(members):
            apply_zone(server, ZONE)
            await server.event("operation-succeeded")
            tasks = [member.assigned.tasks for member in members]
            with record_sql() as statements:
                operation = apply_zone(server, NEW_ZONE)
                await until_all(members, lambda member: has_zone(member, NEW_ZONE))
            await until_all(members[:1], lambda _: has_succeeded(server, operation))
    assert [member.assigned.tasks for member in members] == tasks
    assert sum("assignment" in statement for statement in statements) == 3


async def test_agent_that_missed_a_record_change_receives_it_when_it_reconnects() -> None:
    async with run_fleet_server() as server:
        members = await enroll_swarm(server.store, 2, lambda number: "lab")
        for member in members:
            member.reload_seconds = 0
        async with connect_swarm(members[:1]):
            async with connect_swarm(members[1:]):
                apply_zone(server, ZONE)
                await server.event("operation-succeeded")
            operation = apply_zone(server, NEW_ZONE)
            await until_all(members[:1], lambda member: has_zone(member, NEW_ZONE))
            assert not has_succeeded(server, operation)
            async with connect_swarm(members[1:]):
                await until_all(members, lambda member: has_zone(member, NEW_ZONE) and has_succeeded(server, operation))
