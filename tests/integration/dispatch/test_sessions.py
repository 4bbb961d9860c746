"""The controller's sessions over real mutual TLS: sent messages, received messages and termination."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import grpc
import pytest

from fairlead.agent.v1 import enrollment_pb2, session_pb2
from fairlead_controller.dispatch.server import DispatchSettings
from fairlead_controller.dispatch.sessions import SessionSettings
from fairlead_controller.model.node import Claim, NodeRole
from fairlead_testing.controller.fake_agent import COMPLETE, INCREMENTAL, FakeAgent
from fairlead_testing.controller.fleet_server import SHORT_TIMEOUTS, FleetServer, run_fleet_server
from fairlead_testing.controller.lab_cluster import accept_revision, build_lab_spec
from fairlead_testing.planner.terms import assert_mentions
from fairlead_wire.protocol.assignment import Assignment, FileSpec, Observation, Subject
from fairlead_wire.protocol.codec import to_message
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.grpc_status import from_rpc_error
from fairlead_wire.protocol.task import TaskSpec, TaskState

FACTS = Facts("node-1", address="127.0.0.1")
ETCD = TaskSpec("etcd", "registry.k8s.io/etcd:3.6.0")
KUBELET = TaskSpec("kubelet", "fairlead/kubelet:v1.37.2")
FIRST = Assignment("lab", "node-1", 1, tasks=(ETCD,), files=(FileSpec.from_content("/etc/kubernetes/a", "a"),))
SECOND = replace(FIRST, revision=2, tasks=(ETCD, KUBELET), files=())


def make_agent(server: FleetServer, name: str = "node-1") -> tuple[str, FakeAgent]:
    node, credentials = server.node(name)
    return node.id, FakeAgent(server.fleet_endpoint, credentials, replace(FACTS, hostname=name))


async def test_welcome_has_an_increasing_epoch_and_the_heartbeat_interval() -> None:
    settings = DispatchSettings(SessionSettings(heartbeat=5.0, jitter=0.5))
    async with run_fleet_server(FleetServer(settings)) as server:
        node_id, agent = make_agent(server)
        welcomes = []
        for _ in range(2):
            async with agent.session() as session:
                welcomes.append(await session.hello(FACTS))
    assert [welcome.epoch for welcome in welcomes] == [1, 2]
    assert {welcome.node_id for welcome in welcomes} == {node_id}
    assert {welcome.generation for welcome in welcomes} == {1}
    assert all(4500 <= welcome.heartbeat_ms <= 5500 for welcome in welcomes)


async def test_heartbeat_interval_grows_with_the_fleet_up_to_a_limit(monkeypatch) -> None:
    monkeypatch.setattr("fairlead_controller.dispatch.sessions.HEARTBEAT_FLEET_SIZE", 1)
    intervals = []
    async with run_fleet_server(FleetServer(DispatchSettings(SessionSettings(jitter=0)))) as server:
        for number in range(4):
            _, agent = make_agent(server, f"node-{number}")
            async with agent.session() as session:
                intervals.append((await session.hello(agent.facts)).heartbeat_ms)
    assert intervals == [5000, 10000, 15000, 15000]


async def test_first_assignment_is_complete_and_later_ones_incremental() -> None:
    async with run_fleet_server() as server:
        node_id, agent = make_agent(server)
        server.assign(node_id, FIRST)
        async with agent.session() as session:
            await session.hello(FACTS)
            first = await session.assignment()
            assert session.assigned == FIRST
            server.assign(node_id, SECOND)
            second = await session.assignment()
            assert session.assigned == SECOND
    assert (first.type, first.results_in) == (COMPLETE, 1)
    assert (second.type, second.applies_to, second.results_in) == (INCREMENTAL, 1, 2)
    assert [task.component for task in second.tasks] == ["kubelet"]
    assert list(second.dropped) == ["file//etc/kubernetes/a"]


async def test_up_to_date_agent_receives_only_incremental_updates() -> None:
    async with run_fleet_server() as server:
        node_id, agent = make_agent(server)
        server.assign(node_id, FIRST)
        agent.assigned = FIRST
        async with agent.session() as session:
            await session.hello(FACTS)
            server.assign(node_id, SECOND)
            assert (await session.assignment()).type == INCREMENTAL


@pytest.mark.parametrize(("is_read", "update"), [(True, INCREMENTAL), (False, COMPLETE)])
async def test_reconnect_after_a_restart_decrypts_no_assignment(is_read, update) -> None:
    async with run_fleet_server() as server:
        node_id, agent = make_agent(server)
        server.store.now(lambda repositories: repositories.clusters.add_revision(build_lab_spec(), "", {}, 0))
        server.store.now(lambda repositories: repositories.claims.add(Claim(node_id, "lab", NodeRole.WORKER, 0)))
        server.assign(node_id, FIRST)
        server.store.clear_cache()
        server.dispatch.sessions.wake = lambda cluster: None
        agent.assigned = FIRST
        async with agent.session() as session:
            assert (await session.hello(FACTS)).revision == FIRST.revision
            await session.image_sources()
            server.dispatch.sessions.push_image_sources()
            await session.image_sources()  # the session has checked for a newer assignment by now
            assert (
                server.store.now(lambda repositories: repositories.assignments.get_version(node_id)).decrypted is None
            )
            if is_read:
                server.store.now(lambda repositories: repositories.assignments.get(node_id))
            server.assign(node_id, SECOND)
            assert ((await session.assignment()).type, session.assigned) == (update, SECOND)


async def test_session_after_a_revision_gap_gets_a_complete_assignment() -> None:
    async with run_fleet_server() as server:
        node_id, agent = make_agent(server)
        server.assign(node_id, SECOND)
        agent.assigned = FIRST
        async with agent.session() as session:
            await session.hello(FACTS)
            message = await session.assignment()
    assert message.type == COMPLETE
    assert agent.assigned == SECOND


async def test_changed_host_facts_update_the_node_and_wake_its_cluster() -> None:
    async with run_fleet_server() as server:
        node_id, agent = make_agent(server)
        woken: asyncio.Queue[str] = asyncio.Queue()
        server.store.now(lambda repositories: accept_revision(repositories, build_lab_spec(), server.clock))
        server.store.now(lambda repositories: repositories.claims.add(Claim(node_id, "lab", NodeRole.WORKER, 0)))
        async with agent.session() as session:
            await session.hello(FACTS)
            server.dispatch.sessions.wake = woken.put_nowait
            for resolvers in (("192.0.2.53",), ("192.0.2.53",), ("192.0.2.54",)):
                facts = to_message(replace(FACTS, resolvers=resolvers), enrollment_pb2.Facts)
                await session.send(session_pb2.SessionRequest(facts=facts))
            assert [await woken.get(), await woken.get()] == ["lab", "lab"]
        [node] = server.store.now(lambda repositories: repositories.nodes.all())
    assert node.facts.resolvers == ("192.0.2.54",)
    assert woken.empty(), "the same once more is no news"


async def test_a_node_without_an_assignment_is_sent_nothing_until_it_has_one() -> None:
    async with run_fleet_server() as server:
        node_id, agent = make_agent(server)
        async with agent.session() as session:
            await session.hello(FACTS)
            server.dispatch.sessions.push_assignment(node_id)
            await session.heartbeat()
            server.assign(node_id, FIRST)
            assert (await session.assignment()).results_in == 1


@pytest.mark.parametrize(
    ("held", "generation"),
    [(replace(FIRST, revision=7), 1), (FIRST, 9), (replace(FIRST, cluster="other"), 1)],
    ids=["a higher revision", "a newer generation", "another cluster's revision"],
)
async def test_agent_ahead_of_the_database_is_only_observed(held: Assignment, generation: int) -> None:
    async with run_fleet_server() as server:
        node_id, agent = make_agent(server)
        server.assign(node_id, FIRST)
        agent.assigned = held
        async with agent.session() as session:
            await session.hello(FACTS, generation)
            server.assign(node_id, replace(SECOND, revision=8))
            await session.observe(Observation(Subject.TASK, "etcd", ETCD.hash, TaskState.HEALTHY))
            await server.event("task-healthy")
            assert server.dispatch.sessions.get_reachable_ids() == frozenset(), "nothing is planned on it"
            event = await server.event("node-ahead")
            await session.end()
            assert (await session.receive()).instruction.HasField("show_assignment"), "it is asked what it holds"
            with pytest.raises(EOFError):  # The stream ends without an assignment.
                await session.receive()
    assert "`fairlead fleet confirm`" in event.message


async def test_a_second_session_ends_the_first() -> None:
    async with run_fleet_server() as server:
        _, agent = make_agent(server)
        async with agent.session() as first:
            await first.hello(FACTS)
            async with agent.session() as second:
                assert (await second.hello(FACTS)).epoch == 2
                with pytest.raises(grpc.RpcError) as caught:
                    await first.receive()
    error = from_rpc_error(caught.value)
    assert "newer session" in error.message
    assert error.code == "UNAVAILABLE"


async def test_a_session_without_a_hello_is_ended() -> None:
    async with run_fleet_server(FleetServer(SHORT_TIMEOUTS)) as server:
        _, agent = make_agent(server)
        async with agent.session() as session:
            with pytest.raises(grpc.RpcError) as caught:
                await session.receive()
    assert_mentions(from_rpc_error(caught.value).message, "Timed out ... hello")


async def test_anything_before_the_hello_is_refused() -> None:
    async with run_fleet_server() as server:
        _, agent = make_agent(server)
        async with agent.session() as session:
            await session.heartbeat()
            with pytest.raises(grpc.RpcError) as caught:
                await session.receive()
    assert caught.value.code() is grpc.StatusCode.INVALID_ARGUMENT


async def test_three_missed_heartbeats_make_a_node_unreachable_and_change_nothing_else() -> None:
    async with run_fleet_server(FleetServer(SHORT_TIMEOUTS)) as server:
        node_id, agent = make_agent(server)
        server.assign(node_id, FIRST)
        async with agent.session() as session:
            await session.hello(FACTS)
            assert server.dispatch.sessions.get_reachable_ids() == {node_id}
            await session.assignment()
            event = await server.event("node-unreachable")
            assert (await session.receive()).instruction.HasField("ping")
            with pytest.raises(grpc.RpcError) as caught:
                await session.receive()
        assert server.store.now(lambda repositories: repositories.assignments.get(node_id)) == FIRST
        assert server.dispatch.sessions.get_reachable_ids() == frozenset()
    assert "unchanged" in event.message
    assert "3 heartbeats" in from_rpc_error(caught.value).message


async def test_heartbeats_keep_a_silent_node_reachable() -> None:
    async with run_fleet_server(FleetServer(SHORT_TIMEOUTS)) as server:
        node_id, agent = make_agent(server)
        async with agent.session() as session:
            await session.hello(FACTS)
            for _ in range(8):  # Twice the time after which a silent node is unreachable.
                await asyncio.sleep(0.08)
                await session.heartbeat()
            assert server.dispatch.sessions.get_reachable_ids() == {node_id}
        assert server.events("node-unreachable") == []


async def test_observations_are_kept_in_order_and_late_ones_dropped() -> None:
    async with run_fleet_server() as server:
        node_id, agent = make_agent(server)
        async with agent.session() as session:
            await session.hello(FACTS)
            await session.observe(Observation(Subject.TASK, "etcd", "h", TaskState.HEALTHY, sequence=5))
            await session.observe(Observation(Subject.TASK, "etcd", "h", TaskState.STARTING, sequence=4))
            await session.observe(Observation(Subject.TASK, "kubelet", "h", TaskState.HEALTHY, sequence=6))
            await wait_for_event_message(server, "kubelet is healthy.")
        stored = server.store.now(lambda repositories: repositories.observations.list_for_node(node_id))
        observed = server.dispatch.observations.get_for_node(node_id)
    assert {item.name: item.state for item in stored} == {"etcd": TaskState.HEALTHY, "kubelet": TaskState.HEALTHY}
    assert observed[Subject.TASK, "etcd"].sequence == 5


async def test_new_session_restarts_observation_sequence_numbers() -> None:
    async with run_fleet_server() as server:
        node_id, agent = make_agent(server)
        async with agent.session() as session:
            await session.hello(FACTS)
            await session.observe(Observation(Subject.TASK, "etcd", "h", TaskState.HEALTHY, sequence=50))
            await wait_for_event_message(server, "etcd is healthy.")
        async with agent.session() as session:
            await session.hello(FACTS)
            await session.observe(Observation(Subject.TASK, "etcd", "h", TaskState.HEALTHY, sequence=1))
            await session.observe(Observation(Subject.TASK, "etcd", "h", TaskState.FAILED, "it died", sequence=2))
            await wait_for_event_message(server, "etcd has failed: it died")
        assert [event.kind for event in server.events() if event.component] == ["task-healthy", "task-failed"]
        assert server.dispatch.observations.get_for_node(node_id)[Subject.TASK, "etcd"].state is TaskState.FAILED


async def test_unknown_state_is_skipped_and_other_observations_are_kept() -> None:
    async with run_fleet_server() as server:
        node_id, agent = make_agent(server)
        async with agent.session() as session:
            await session.hello(FACTS)
            unknown = session_pb2.Observation(subject=session_pb2.SUBJECT_TASK, name="etcd", sequence=1)
            unknown.state = 57  # type: ignore[assignment]
            await session.send(
                session_pb2.SessionRequest(observations=session_pb2.Observations(observations=[unknown]))
            )
            await session.observe(Observation(Subject.TASK, "kubelet", "h", TaskState.HEALTHY))
            await wait_for_event_message(server, "kubelet is healthy.")
        assert [name for _, name in server.dispatch.observations.get_for_node(node_id)] == ["kubelet"]


async def wait_for_event_message(server: FleetServer, message: str) -> None:
    """Wait until the event log has an event with this message."""
    while True:
        version = server.feed.get_version("events")
        if any(event.message == message for event in server.events()):
            return
        await server.feed.wait_for_change("events", version)


async def test_node_events_are_in_the_event_log() -> None:
    async with run_fleet_server() as server:
        _, agent = make_agent(server)
        async with agent.session() as session:
            await session.hello(FACTS)
            await session.send_event("container-died", "etcd", "etcd exited with code 137.")
            event = await server.event("container-died")
    assert (event.node, event.component, event.message) == ("node-1", "etcd", "etcd exited with code 137.")


async def test_a_revoked_node_gets_no_session() -> None:
    async with run_fleet_server() as server:
        node_id, agent = make_agent(server)
        server.revoke(node_id)
        async with agent.session() as session:
            with pytest.raises(grpc.RpcError) as caught:
                await session.hello(FACTS)
    assert caught.value.code() is grpc.StatusCode.PERMISSION_DENIED


async def test_hello_updates_node_facts_and_keeps_the_address() -> None:
    async with run_fleet_server() as server:
        node_id, agent = make_agent(server)
        async with agent.session() as session:
            await session.hello(replace(FACTS, docker_version="28.0.0"))
        node = server.store.now(lambda repositories: repositories.nodes.get(node_id))
    assert node is not None
    assert (node.facts.docker_version, node.address) == ("28.0.0", "127.0.0.1")


async def test_late_message_does_not_bring_back_a_forgotten_node() -> None:
    async with run_fleet_server() as server:
        node_id, agent = make_agent(server)
        sessions = server.dispatch.sessions
        async with agent.session() as session:
            await session.hello(FACTS)
            ending = sessions.get_session(node_id)
            sessions.forget(node_id)
            sessions.on_message(ending)  # the stream stays open until the session's task runs again
            assert (sessions.get_connected_ids(), sessions.get_session(node_id)) == (frozenset(), None)


async def test_the_controller_ends_sessions_when_it_stops() -> None:
    server = FleetServer()
    async with run_fleet_server(server):
        _, agent = make_agent(server)
        async with agent.session() as session:
            await session.hello(FACTS)
            waiting = asyncio.create_task(session.receive())
            await server.dispatch.sessions.close()
            with pytest.raises(grpc.RpcError) as caught:
                await waiting
    assert "shutting down" in from_rpc_error(caught.value).message


async def test_internal_error_returns_a_reference_and_no_traceback() -> None:
    async with run_fleet_server() as server:
        _, agent = make_agent(server)
        await server.store.close()

        def fail_transaction(work: object) -> object:
            raise RuntimeError("the disk is on fire")

        server.store.now = fail_transaction  # type: ignore[method-assign,assignment]
        async with agent.session() as session:
            with pytest.raises(grpc.RpcError) as caught:
                await session.receive()
        del server.store.now
    assert caught.value.code() is grpc.StatusCode.INTERNAL
    details = str(caught.value.details())
    assert "reference" in details
    assert "disk" not in details
