"""The real agent changes nothing on its node when the controller returns with an older or empty database."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from pathlib import Path

from fairlead_controller.process.backup_restore import mark_restored
from fairlead_controller.reconcile import adoption
from fairlead_controller.store.port import Repositories
from fairlead_testing.agent.connected_agent import ConnectedAgent, run_connected_agent
from fairlead_testing.agent.tasks import build_assignment, build_service
from fairlead_testing.controller.api_server import wait_on_feed
from fairlead_testing.controller.fleet_server import SHORT_TIMEOUTS, FleetServer, run_fleet_server
from fairlead_testing.controller.tcp_proxy import TcpProxy
from fairlead_wire.protocol.assignment import Assignment, Subject
from fairlead_wire.protocol.task import TaskState

ETCD, NEWER_ETCD, API = build_service("etcd"), build_service("etcd", "etcd:2"), build_service("kube-apiserver")
IMAGES = ("etcd:1", "etcd:2", "kube-apiserver:1")


async def _wait_until_healthy(server: FleetServer, node_id: str, component: str, hash: str) -> None:
    """Wait until the controller observes the component as healthy with the given hash."""
    async with asyncio.timeout(20):
        while True:
            observation = server.dispatch.observations.get_for_node(node_id).get((Subject.TASK, component))
            if observation is not None and (observation.state, observation.hash) == (TaskState.HEALTHY, hash):
                return
            await asyncio.sleep(0.01)


def _describe_containers(agent: ConnectedAgent) -> list[tuple[str, str, int]]:
    containers = [agent.runtime.get_container(name).to_container() for name in _CONTAINER_NAMES]
    return [(container.id, container.hash, container.started_ms) for container in containers]


_CONTAINER_NAMES = ("fairlead-etcd", "fairlead-kube-apiserver")


async def _assign_two_revisions(server: FleetServer) -> str:
    """Bring the node to revision 2, with a newer etcd and an API server, and return the node's ID."""
    await server.event("node-connected")
    (node,) = server.store.now(lambda repositories: repositories.nodes.all())
    server.assign(node.id, build_assignment(ETCD))
    await _wait_until_healthy(server, node.id, "etcd", ETCD.hash)
    server.assign(node.id, build_assignment(NEWER_ETCD, API, revision=2))
    await _wait_until_healthy(server, node.id, "etcd", NEWER_ETCD.hash)
    await _wait_until_healthy(server, node.id, "kube-apiserver", API.hash)
    return node.id


async def _wait_for_revision(agent: ConnectedAgent, number: int) -> None:
    async with asyncio.timeout(20):
        # a field sends no notification
        while agent.loop.get_persistent_state().assignment.revision < number:  # noqa: ASYNC110
            await asyncio.sleep(0.01)


async def test_restored_controller_is_obeyed_only_after_adopting_the_node(tmp_path: Path) -> None:
    async with (
        run_fleet_server(FleetServer(settings=SHORT_TIMEOUTS)) as server,
        run_connected_agent(server.enrollment_endpoint, tmp_path, *IMAGES, token=server.token()) as agent,
    ):
        node_id = await _assign_two_revisions(server)
        before = _describe_containers(agent)
        _simulate_restore(server, node_id, build_assignment(ETCD))
        await server.event("node-ahead")
        sessions = server.dispatch.sessions
        await wait_on_feed(
            server.feed, "events", lambda: any(node.assignment for node in sessions.get_ahead_agents().values())
        )
        assert sessions.get_ahead_agents()[node_id].assignment == agent.loop.get_persistent_state().assignment
        server.dispatch.sessions.push_assignment(node_id)
        assert agent.loop.get_persistent_state().assignment.revision == 2
        result = server.store.now(
            lambda repositories: adoption.confirm_restore(repositories, server.dispatch.sessions.get_ahead_agents())
        )
        server.dispatch.sessions.restart_observed_only()
        await _wait_for_revision(agent, 3)
        assert result.changed
        assert agent.loop.get_persistent_state().generation == 2
        assert agent.loop.get_persistent_state().assignment.tasks == (NEWER_ETCD, API)
        assert _describe_containers(agent) == before


def _simulate_restore(server: FleetServer, node_id: str, old: Assignment) -> None:
    """Simulate `fairlead-controller restore` and a restart: older data, a newer generation and new sessions."""

    def work(repositories: Repositories) -> None:
        repositories.assignments.put(node_id, old)
        mark_restored(repositories, Path("backup.db"), None, server.clock.now())

    server.store.now(work)
    session = server.dispatch.sessions.get_session(node_id)
    assert session is not None
    session.end("The controller was stopped.", "Try again.")


async def test_agent_does_not_trust_a_new_fleet_at_the_old_address(tmp_path: Path) -> None:
    async with (
        run_fleet_server(FleetServer(settings=SHORT_TIMEOUTS)) as server,
        run_fleet_server(FleetServer(settings=SHORT_TIMEOUTS)) as empty,
    ):
        proxy = TcpProxy(server.fleet_endpoint)
        endpoint = await proxy.open()
        await _set_fleet_endpoint(server, endpoint)
        async with run_connected_agent(server.enrollment_endpoint, tmp_path, *IMAGES, token=server.token()) as agent:
            await _assign_two_revisions(server)
            before, persistent_state, connection_count = (
                _describe_containers(agent),
                agent.loop.get_persistent_state(),
                proxy.connections,
            )
            proxy.set_target(empty.fleet_endpoint)
            await proxy.cut()
            async with asyncio.timeout(30):
                while proxy.connections < connection_count + 4:  # noqa: ASYNC110  # a counter sends no notification
                    await asyncio.sleep(0.01)
            assert (_describe_containers(agent), agent.loop.get_persistent_state()) == (before, persistent_state)
            assert "/fairlead.agent.v1.SessionService/Session" not in empty.calls.methods
            assert empty.store.now(lambda repositories: repositories.nodes.all()) == ()
        await proxy.close()


async def _set_fleet_endpoint(server: FleetServer, endpoint: str) -> None:
    """Set the fleet endpoint that agents receive."""

    def work(repositories: Repositories) -> None:
        fleet = repositories.fleets.get()
        assert fleet is not None
        repositories.fleets.put(replace(fleet, fleet_endpoint=endpoint))

    server.store.now(work)
    await server.dispatch.endpoints.reload()
