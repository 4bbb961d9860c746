"""The cost per agent does not grow with the fleet. The tests count SQL statements and calls, not seconds."""

from __future__ import annotations

import time
from unittest.mock import Mock

import pytest

from fairlead_controller.dispatch import seeds
from fairlead_controller.plan.catalog import REGISTRY_IMAGE
from fairlead_testing.controller.agent_swarm import ZONES, connect_swarm, enroll_swarm, until_all
from fairlead_testing.controller.fleet_server import FleetServer, run_fleet_server
from fairlead_testing.controller.lab_cluster import accept_revision, build_lab_spec
from fairlead_testing.controller.memory_store import record_sql
from fairlead_testing.images.fake_fleet_images import FakeFleetImages, build_fleet_image

pytestmark = pytest.mark.slow

FLEET_SIZE = 40


def _list_queried_tables(statements: list[str]) -> list[str]:
    return [statement.partition("FROM ")[2].split()[0] for statement in statements if statement.startswith("SELECT")]


async def test_connecting_agent_triggers_no_node_query_or_seed_selection(monkeypatch: pytest.MonkeyPatch) -> None:
    images, choose = FakeFleetImages(), Mock(wraps=seeds.choose_seeds)
    images.open("127.0.0.1:7072")
    images.add_images(build_fleet_image(REGISTRY_IMAGE))
    async with run_fleet_server(FleetServer(fake_images=images)) as server:
        members = await enroll_swarm(server.store, FLEET_SIZE)
        async with connect_swarm(members[:ZONES]):
            assert len(server.dispatch.sessions.get_zone_seeds()) == ZONES
            monkeypatch.setattr(seeds, "choose_seeds", choose)
            with record_sql() as statements:
                async with connect_swarm(members[ZONES:]):
                    assert not choose.called
    assert set(_list_queried_tables(statements)) <= {"presence", "fleet", "cluster", "registry", "proxy"}


async def test_fleet_wide_change_queries_the_database_once() -> None:
    async with run_fleet_server() as server:
        members = await enroll_swarm(server.store, FLEET_SIZE)
        async with connect_swarm(members):
            start = time.monotonic()
            with record_sql() as statements:
                server.dispatch.sessions.push_image_sources()
                await until_all(members, lambda member: member.sources_at > start)
    # The events of the new sessions may still cause background tasks to read other tables.
    tables = _list_queried_tables(statements)
    assert (tables.count("registry"), tables.count("proxy")) == (1, 1)
    assert len(statements) < FLEET_SIZE


async def test_reading_cluster_state_makes_no_per_node_queries() -> None:
    async with run_fleet_server() as server:
        members = await enroll_swarm(server.store, FLEET_SIZE, lambda number: "lab")
        async with connect_swarm(members):
            server.store.now(lambda r: accept_revision(r, build_lab_spec(workers={"match": {}}), server.clock))
            server.reconciler.wake("lab")
            await server.event("operation-succeeded")
        (cluster,) = server.store.now(lambda repositories: repositories.clusters.all())
        with record_sql() as statements:
            state = await server.reconciler.read_state(cluster)
    assert sum(bool(assignment.tasks) for assignment in state.assignments.values()) == FLEET_SIZE
    assert set(_list_queried_tables(statements)) == {"fleet", "authority"}


async def test_welcome_has_a_reconnect_spread_that_scales_with_the_fleet() -> None:
    async with run_fleet_server() as server:
        member, *_ = await enroll_swarm(server.store, FLEET_SIZE)
        async with member.session() as session:
            assert (await session.hello(member.facts)).spread_ms == 5 * FLEET_SIZE
