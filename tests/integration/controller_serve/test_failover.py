"""Two real controller processes on PostgreSQL: takeover, and what a former leader can no longer do."""

from __future__ import annotations

import asyncio
import http.client
import os
import signal
import socket
import ssl
from contextlib import closing

import grpc
import pytest

from fairlead.api.v1 import audit_pb2, events_pb2, fleet_pb2, nodes_pb2
from fairlead.api.v1.audit_pb2_grpc import AuditServiceStub
from fairlead.api.v1.events_pb2_grpc import EventServiceStub
from fairlead.api.v1.fleet_pb2_grpc import FleetServiceStub
from fairlead.api.v1.nodes_pb2_grpc import TokenServiceStub
from fairlead_cli.local_state import contexts
from fairlead_cli.main import main
from fairlead_controller.store.key_sources import KEY_FILE
from fairlead_testing.controller.agent_swarm import connect_swarm, until_all
from fairlead_testing.controller.cluster_client import CHANGED_SPEC, SPEC, AdminClient
from fairlead_testing.controller.restartable_controller import wait_until
from fairlead_testing.controller.standbys.controller_group import ControllerGroup
from fairlead_testing.ports import reserve_port
from fairlead_testing.postgres import get_shared_server, run_postgres
from fairlead_wire.display.controllers import get_role_name

pytestmark = [pytest.mark.external, pytest.mark.timeout(300)]
TIMEOUT_SECONDS = 60.0
WEB_PORT = reserve_port()

# Only the checks before each response are then left to stop a former leader.
DISABLE_WATCHDOG = """
from fairlead_controller.store import opening
wait = opening.wait_for_leadership
opening.wait_for_leadership = lambda *arguments: wait(*arguments[:-1], lambda reason: None)
"""
HANG_ON_SIGUSR1 = """
import functools, signal, threading
from fairlead_controller.process.leadership import candidate
candidate.monitor_event_loop = functools.partial(candidate.monitor_event_loop, 12.0)
signal.signal(signal.SIGUSR1, lambda *_: threading.Event().wait())
"""


@pytest.fixture
def group(tmp_path, monkeypatch):
    monkeypatch.setenv("FAIRLEAD_CONFIG", str(tmp_path / "config"))
    monkeypatch.setenv("FAIRLEAD_CONTEXT", "admin")
    url_file = get_shared_server().write_url_file(tmp_path / "database.url")
    web = ("--web-port", str(WEB_PORT), "--web-host", "localhost")
    with closing(ControllerGroup(tmp_path, url_file, ("a", "b"), *web)) as controllers:
        contexts.save(contexts.load(controllers.context_file))
        yield controllers


@pytest.fixture
def fairlead(capsys):
    async def run(*arguments):
        capsys.readouterr()
        code, output = await asyncio.to_thread(main, arguments), capsys.readouterr()
        assert code == 0, output
        return output.out.strip()

    return run


async def read_status(group, member):
    async with group.channel(member) as channel:
        response = await FleetServiceStub(channel).GetFleet(fleet_pb2.GetFleetRequest(), timeout=TIMEOUT_SECONDS)
    return response.fleet.high_availability


async def wait_for_status(group, member, roles, subjects):
    """Wait until a leader reports these controllers, as "NAME ROLE", and warnings with these subjects."""
    seen = None

    async def matches():
        nonlocal seen
        status = await read_status(group, member)
        seen = [f"{item.name} {get_role_name(item)}" for item in status.controllers]
        seen += sorted(concern.subject for concern in status.concerns)
        return seen == [*roles, *sorted(subjects)]

    try:
        await wait_until(matches)
    except TimeoutError:
        pytest.fail(f"The last status was {seen}.")


async def list_leader_events(group, member):
    async with group.channel(member) as channel:
        request = events_pb2.ListEventsRequest(page_size=1000)
        events = (await EventServiceStub(channel).ListEvents(request, timeout=TIMEOUT_SECONDS)).events
    return [event.message for event in events if event.kind == "leader-changed"]


async def create_token(channel):
    response = await TokenServiceStub(channel).CreateToken(nodes_pb2.CreateTokenRequest(), timeout=TIMEOUT_SECONDS)
    return response.token.name


async def check_database(group, member, tokens):
    """Check that the database has exactly these join tokens, and an intact audit log."""
    async with group.channel(member) as channel:
        listed = await TokenServiceStub(channel).ListTokens(nodes_pb2.ListTokensRequest(), timeout=TIMEOUT_SECONDS)
        audit = await AuditServiceStub(channel).VerifyAudit(audit_pb2.VerifyAuditRequest(), timeout=TIMEOUT_SECONDS)
    assert ({token.name for token in listed.tokens}, [*audit.breaks]) == (set(tokens), [])


def connect_to_dashboard(member, ca):
    """Open a TLS connection to one controller's dashboard, under the hostname that all controllers share."""
    connection = http.client.HTTPConnection("localhost", WEB_PORT)
    plain = socket.create_connection((member.host, WEB_PORT), TIMEOUT_SECONDS)
    connection.sock = ssl.create_default_context(cadata=ca).wrap_socket(plain, server_hostname="localhost")
    return connection


async def test_standby_takes_over_from_a_killed_leader_and_completes_its_operation(group, fairlead, tmp_path):
    (first, second), agents = group.members, await group.enroll_agents(1)
    await group.start()
    assert [(await group.fetch_health(member))[0] for member in group.members] == [200, 503]
    assert (await group.fetch_health(second, "/livez"))[0] == 200
    with pytest.raises(ConnectionRefusedError):
        await asyncio.open_connection(second.host, second.fleet_port)
    await wait_for_status(group, first, ["a leader", "b standby"], ["database-replication"])
    async with group.channel(first) as channel:
        admin, token = AdminClient(channel), await create_token(channel)

        async def is_standby_advertised():
            return len((await admin.fleet.GetFleet(fleet_pb2.GetFleetRequest())).fleet.endpoints) == 2

        await wait_until(is_standby_advertised)
        async with connect_swarm(agents):
            await admin.apply_and_wait(SPEC)
        # The agent is gone, so the operation cannot complete on this leader.
        (spec := tmp_path / "cluster.yaml").write_text(CHANGED_SPEC)
        applying = asyncio.create_task(fairlead("apply", "-f", str(spec)))

        async def is_accepted():
            return applying.done() or (await admin.get()).revision == 2

        await wait_until(is_accepted)
    assert not applying.done(), applying.result()

    first.kill()
    await group.wait_for_leader(second)
    async with connect_swarm(agents):
        await applying
    await check_database(group, second, [token])
    warnings = ["database-replication", "controller-standby", "controller-missing"]
    await wait_for_status(group, second, ["b leader", "a missing"], warnings)
    first.start()
    await wait_for_status(group, second, ["b leader", "a standby"], ["database-replication"])
    assert "a, failed" in (await list_leader_events(group, second))[1]


async def test_sigterm_hands_over_leadership_and_dashboard_sessions(group, fairlead):
    first, second = group.members
    await group.start()
    ca, code = await fairlead("web", "authority"), (await fairlead("web", "--remote", "--no-browser")).partition("#")[2]
    with closing(connect_to_dashboard(first, ca)) as connection:
        connection.request("POST", "/login", f"code={code}", {"sec-fetch-site": "same-origin"})
        cookie = connection.getresponse().headers["set-cookie"].partition(";")[0]

    assert await asyncio.to_thread(first.stop) == 0
    await group.wait_for_leader(second)
    with closing(connect_to_dashboard(second, ca)) as connection:
        connection.request("GET", "/", headers={"cookie": cookie})
        response = connection.getresponse()
        assert (response.status, second.host in response.read().decode()) == (200, True)
    await wait_for_status(group, second, ["b leader", "a stopped"], ["database-replication", "controller-standby"])
    assert "a, was shut down" in (await list_leader_events(group, second))[1]


async def test_frozen_leader_neither_responds_nor_writes_after_it_resumes(group):
    (first, second), agents = group.members, await group.enroll_agents(1)
    first.prelude = DISABLE_WATCHDOG
    await group.start()
    async with connect_swarm(agents), group.channel(first) as channel:
        token = await create_token(channel)
        first.send_signal(signal.SIGSTOP)
        read = FleetServiceStub(channel).GetMetrics(fleet_pb2.GetMetricsRequest(), timeout=TIMEOUT_SECONDS)
        late_calls = asyncio.gather(read, create_token(channel), return_exceptions=True)
        await group.wait_for_leader(second)
        first.send_signal(signal.SIGCONT)
        assert [error.code() for error in await late_calls] == [grpc.StatusCode.UNAVAILABLE] * 2
        assert await asyncio.to_thread(first.wait_for_exit) == os.EX_TEMPFAIL
        await until_all(agents, lambda agent: agent.is_connected and agent.sessions > 1)
    await check_database(group, second, [token])


async def test_former_leader_does_not_serve_the_dashboard(group, fairlead):
    first, second = group.members
    first.prelude = DISABLE_WATCHDOG
    await group.start()
    ca = await fairlead("web", "authority")
    first.send_signal(signal.SIGSTOP)
    await group.wait_for_leader(second)
    first.send_signal(signal.SIGCONT)
    assert (await group.fetch_health(first))[0] == 503
    with closing(connect_to_dashboard(first, ca)) as connection:
        connection.request("GET", "/static/missing.css")
        with pytest.raises((OSError, http.client.HTTPException)):
            connection.getresponse()
    assert await asyncio.to_thread(first.wait_for_exit) == os.EX_TEMPFAIL


async def test_leader_with_a_hung_event_loop_keeps_its_lease_until_the_longer_limit(group):
    first, second = group.members
    first.prelude = HANG_ON_SIGUSR1
    await group.start()
    first.send_signal(signal.SIGUSR1)
    assert "event loop" in (await asyncio.to_thread(first.wait_for_log, "lost leadership"))["reason"]
    assert await asyncio.to_thread(first.wait_for_exit) == os.EX_TEMPFAIL
    await group.wait_for_leader(second)


async def test_duplicate_name_is_reported_and_a_wrong_key_is_refused(group):
    first, second, duplicate = *group.members, group.add_member("b")
    await group.start()
    roles = ["a leader", "b standby"]
    await wait_for_status(group, first, [*roles, "b standby"], ["database-replication", "controller-name"])
    assert await asyncio.to_thread(duplicate.stop) == 0

    stranger = group.add_member("c")
    key = (first.data / KEY_FILE).read_bytes()
    (wrong_key := stranger.directory / KEY_FILE).write_bytes(key[1::-1] + key[:1:-1])
    stranger.args += ("--key-file", str(wrong_key))
    stranger.start()
    assert await asyncio.to_thread(stranger.wait_for_exit) == 1
    await wait_for_status(group, first, roles, ["database-replication"])
    assert second.is_running


async def test_controllers_survive_a_database_outage_and_the_promotion_of_a_replica(tmp_path):
    with run_postgres() as primary:
        database, replica = primary.create_database(), primary.add_replica()
        url_file = primary.write_url_file(tmp_path / "database.url", database, replica)
        with closing(await asyncio.to_thread(ControllerGroup, tmp_path, url_file)) as group:
            first, second = group.members
            await group.start()
            await wait_for_status(group, first, ["a leader", "b standby"], [])
            async with group.channel(first) as channel:
                token = await create_token(channel)

            primary.stop(crash=True)
            assert await asyncio.to_thread(first.wait_for_exit) == os.EX_TEMPFAIL
            first.start()
            await asyncio.to_thread(first.wait_for_log, "standing by")
            assert "fairlead_controller_database_up 0.0" in (await group.fetch_health(first, "/metrics"))[1]
            assert await asyncio.to_thread(first.stop) == 0

            replica.promote()
            await group.wait_for_leader(second)
            await check_database(group, second, [token])
            warnings = ["database-replication", "controller-standby", "controller-missing"]
            await wait_for_status(group, second, ["b leader", "a missing"], warnings)
