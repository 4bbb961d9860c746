"""The agent's enrollment and certificate renewal, including every case in which they must fail."""

from __future__ import annotations

import asyncio
import os
import ssl
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path

import pytest

from fairlead_agent.identity.store import ENROLLMENT_KEY_FILE, RENEWAL_KEY_FILE, IdentityStore
from fairlead_agent.runtime.port import ContainerStatus
from fairlead_controller.grpc_server.caller import ENROLL_AGAIN_HINT
from fairlead_controller.reconcile.node_removal import forget_node
from fairlead_controller.store.port import Repositories
from fairlead_testing.agent.connected_agent import run_connected_agent
from fairlead_testing.agent.fake_controller import NODE_ID, FakeController, run_fake_controller
from fairlead_testing.agent.tasks import build_assignment, build_service
from fairlead_testing.controller.fleet_server import run_fleet_server as fleet_running
from fairlead_wire.errors import Denied, Refused
from fairlead_wire.protocol.agent_files import IDENTITY_FILE, Identity
from fairlead_wire.security.identity import encode_key_pem

DAY = 86_400.0


async def _wait_until(condition: object) -> None:
    assert callable(condition)
    async with asyncio.timeout(20):
        while not condition():  # noqa: ASYNC110  # logs and files send no notification
            await asyncio.sleep(0.01)


async def test_token_is_never_sent_to_another_fleets_controller(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """A bare TLS server of another fleet records the bytes that it receives after the handshake."""
    other, controller = FakeController(), FakeController()
    identity = other.authority.issue_server()
    (tmp_path / "chain.pem").write_bytes(identity.chain)
    (tmp_path / "key.pem").write_bytes(identity.key)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "chain.pem", tmp_path / "key.pem")
    received: list[bytes] = []

    async def listen(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            received.append(await reader.read())
        except ConnectionResetError:
            received.append(b"")  # The client disconnected right after the handshake.
        finally:
            writer.close()

    server = await asyncio.start_server(listen, "127.0.0.1", 0, ssl=context)
    endpoint = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
    async with server, run_connected_agent(endpoint, tmp_path / "state", token=controller.token()) as agent:
        await _wait_until(lambda: received)
        await _wait_until(lambda: f"{endpoint} is not the controller" in caplog.text)
        assert received == [b""]
        assert (agent.state / "join").exists()
        assert controller.token().secret not in caplog.text
        assert caplog.text.count(f"{endpoint} is not the controller") == 1


@pytest.mark.parametrize(
    ("refusal", "sentence"),
    [
        (Refused("The join token has expired.", "Run `fairlead node token create`."), "has expired"),
        (Denied("The join token was already used.", "Run `fairlead node token create`."), "already used"),
    ],
)
async def test_rejected_token_is_logged_once_and_a_new_token_is_used(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, refusal: Refused | Denied, sentence: str
) -> None:
    controller = FakeController(refusal=refusal)
    async with (
        run_fake_controller(controller),
        run_connected_agent(controller.enrollment_endpoint, tmp_path, token=controller.token()) as agent,
    ):
        await _wait_until(lambda: sentence in caplog.text)
        assert "fairlead node token create" in caplog.text
        controller.refusal = None
        agent.write_token(f"{controller.token()}\n")
        await controller.until_session()
        assert caplog.text.count(sentence) == 1
        assert controller.calls["Enroll"] == 2


async def test_server_with_a_rejected_hostname_joins_after_a_rename(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    controller = FakeController(refusal=Refused("Node debian is already enrolled.", "Change the hostname."))
    async with (
        run_fake_controller(controller),
        run_connected_agent(controller.enrollment_endpoint, tmp_path, token=controller.token()),
    ):
        await _wait_until(lambda: "already enrolled" in caplog.text)
        controller.refusal = None
        renamed = os.uname_result(("Linux", "web-7", *os.uname()[2:]))
        monkeypatch.setattr(os, "uname", lambda: renamed)
        await controller.until_session()
        assert controller.calls["Enroll"] == 2


async def test_truncated_token_is_logged_and_never_sent(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    controller = FakeController()
    async with (
        run_fake_controller(controller),
        run_connected_agent(controller.enrollment_endpoint, tmp_path, token=str(controller.token())[:-3]) as agent,
    ):
        await _wait_until(lambda: "truncated" in caplog.text)
        assert not controller.calls
        agent.write_token(controller.token())
        await controller.until_session()


async def test_an_unreachable_controller_is_tried_again(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    controller = FakeController()
    async with run_fake_controller(controller):
        endpoint = controller.enrollment_endpoint
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(run_connected_agent(endpoint, tmp_path, token=controller.token()))
        await _wait_until(lambda: f"connect to the controller at {endpoint}" in caplog.text)
        await stack.enter_async_context(run_fake_controller(controller))
        await controller.until_session()
        assert controller.calls["Enroll"] == 1


async def test_a_restarted_agent_keeps_its_identity(tmp_path: Path) -> None:
    controller = FakeController()
    async with run_fake_controller(controller):
        async with run_connected_agent(controller.enrollment_endpoint, tmp_path, token=controller.token()):
            await controller.until_session()
        async with run_connected_agent(controller.enrollment_endpoint, tmp_path):
            await controller.until_session(2)
        assert controller.calls["Enroll"] == 1
        identity = IdentityStore(tmp_path).load()
        assert identity is not None
        assert identity.node_id == NODE_ID
        assert "PRIVATE KEY" not in repr(identity)


async def test_certificate_due_for_renewal_is_renewed_over_the_session(tmp_path: Path) -> None:
    controller = FakeController()
    async with run_fake_controller(controller):
        async with run_connected_agent(controller.enrollment_endpoint, tmp_path, token=controller.token()):
            await controller.until_session()
        before = (tmp_path / IDENTITY_FILE).read_bytes()
        async with run_connected_agent(controller.enrollment_endpoint, tmp_path, ahead=20 * DAY) as agent:
            await controller.until(lambda: controller.calls.get("Renew"))
            await controller.until_session(3)
            assert (tmp_path / IDENTITY_FILE).read_bytes() != before
            agent.ahead = 0.0


async def test_expired_certificate_is_renewed_by_proof_of_its_key(tmp_path: Path) -> None:
    controller = FakeController()
    async with run_fake_controller(controller):
        async with run_connected_agent(controller.enrollment_endpoint, tmp_path, token=controller.token()):
            await controller.until_session()
        async with run_connected_agent(controller.enrollment_endpoint, tmp_path, ahead=31 * DAY):
            await controller.until(lambda: controller.calls.get("RenewExpired"))


async def test_late_renewal_reuses_its_new_key_until_a_response_is_saved(tmp_path: Path) -> None:
    """The controller expects that key after its first response, even if the response was lost."""
    controller = FakeController(losing=2)
    async with run_fake_controller(controller):
        async with run_connected_agent(controller.enrollment_endpoint, tmp_path, token=controller.token()):
            await controller.until_session()
        for attempt in (1, 2):  # The agent is killed while it waits for the response.
            async with run_connected_agent(controller.enrollment_endpoint, tmp_path, ahead=31 * DAY):
                await controller.until(lambda: controller.calls.get("RenewExpired", 0) >= attempt)  # noqa: B023
        async with run_connected_agent(controller.enrollment_endpoint, tmp_path, ahead=31 * DAY) as agent:
            await controller.until(lambda: len(controller.renewed_keys) > 2)
            agent.ahead = 0.0
            await _wait_until(lambda: not (tmp_path / RENEWAL_KEY_FILE).exists())
        identity = IdentityStore(tmp_path).load()
        assert identity is not None
        assert {key == identity.private_key.public_key() for key in controller.renewed_keys[:3]} == {True}


def test_already_saved_key_is_not_reused_for_the_next_renewal(tmp_path: Path) -> None:
    """The agent was killed after saving the identity and before deleting the renewal key."""
    store, ca = IdentityStore(tmp_path), FakeController().authority
    first = Identity("node-1", "f", "c:1", "", ca.node("node-1").chain.decode(), "")
    key = store.ensure_renewal_key(first)
    assert encode_key_pem(store.ensure_renewal_key(first)) == encode_key_pem(key)
    renewed = first.replace_certificate(first.chain, key)
    store.save(renewed)
    assert encode_key_pem(store.ensure_renewal_key(renewed)) != encode_key_pem(key)


async def test_failure_to_save_a_renewal_does_not_end_the_session(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    controller = FakeController(heartbeat_ms=50)
    async with run_fake_controller(controller):
        async with run_connected_agent(controller.enrollment_endpoint, tmp_path, token=controller.token()):
            await controller.until_session()
        (tmp_path / RENEWAL_KEY_FILE).mkdir()  # A directory at this path makes writing the key fail.
        async with run_connected_agent(controller.enrollment_endpoint, tmp_path, ahead=20 * DAY):
            session = await controller.until_session(2)
            await _wait_until(lambda: "cannot renew" in caplog.text)
            heartbeat_count = len(session.heartbeats)
            await controller.until(lambda: len(session.heartbeats) > heartbeat_count + 3)
        assert len(controller.sessions) == 2
        assert f"{RENEWAL_KEY_FILE}: Is a directory" in caplog.text


async def test_disk_error_during_enrollment_is_logged_and_retried(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    controller = FakeController()
    (tmp_path / ENROLLMENT_KEY_FILE).mkdir()
    async with (
        run_fake_controller(controller),
        run_connected_agent(controller.enrollment_endpoint, tmp_path, token=controller.token()),
    ):
        await _wait_until(lambda: f"{tmp_path / ENROLLMENT_KEY_FILE}: Is a directory" in caplog.text)
        (tmp_path / ENROLLMENT_KEY_FILE).rmdir()
        await controller.until_session()


async def test_an_identity_that_cannot_be_read_is_not_replaced(tmp_path: Path) -> None:
    (tmp_path / IDENTITY_FILE).write_text('{"format": 99}')
    with pytest.raises(Refused, match=IDENTITY_FILE):
        IdentityStore(tmp_path).load()


async def test_agent_finds_a_moved_controller_at_the_new_enrollment_address(tmp_path: Path) -> None:
    original = FakeController()
    async with (
        run_fake_controller(original),
        run_connected_agent(original.enrollment_endpoint, tmp_path, token=original.token()),
    ):
        await original.until_session()
    moved = FakeController()
    moved.authority = original.authority
    async with run_fake_controller(moved):
        # A moved controller has the same fleet port on another host. Both controllers share a host here, so the
        # identity gets the new controller's port with a wrong host.
        store = IdentityStore(tmp_path)
        identity = store.load()
        assert identity is not None
        store.save(replace(identity, fleet_endpoint=f"127.0.0.2:{moved.fleet.rpartition(':')[2]}"))
        async with run_connected_agent(moved.enrollment_endpoint, tmp_path):
            await moved.until_session()


async def test_enrolled_agent_joins_another_fleet_with_its_token(tmp_path: Path) -> None:
    first, second = FakeController(), FakeController()
    async with run_fake_controller(first), run_fake_controller(second):
        async with run_connected_agent(first.enrollment_endpoint, tmp_path, token=first.token()):
            await first.until_session()
        async with run_connected_agent(second.enrollment_endpoint, tmp_path, token=second.token()):
            await second.until_session()
        assert second.calls["Enroll"] == 1


async def test_enrolled_agent_discards_a_token_of_its_own_fleet(tmp_path: Path) -> None:
    controller = FakeController()
    async with run_fake_controller(controller):
        async with run_connected_agent(controller.enrollment_endpoint, tmp_path, token=controller.token()):
            await controller.until_session()
        async with run_connected_agent(controller.enrollment_endpoint, tmp_path, token=controller.token()) as agent:
            await controller.until_session(2)
            await _wait_until(lambda: not (agent.state / "join").exists())
        assert controller.calls["Enroll"] == 1


async def test_a_revoked_node_comes_back_with_a_new_token(tmp_path: Path) -> None:
    async with fleet_running() as server:
        async with run_connected_agent(server.enrollment_endpoint, tmp_path, token=server.token()):
            await server.event("node-connected")
        (node,) = server.store.now(lambda repositories: repositories.nodes.all())
        server.store.now(lambda repositories: repositories.nodes.put(replace(node, name="renamed", revoked=True)))
        async with run_connected_agent(server.enrollment_endpoint, tmp_path, token=server.token()):
            async with asyncio.timeout(20):
                while len(server.events("node-connected")) < 2:
                    await server.feed.wait_for_change("events", server.feed.get_version("events"))
        assert len(server.store.now(lambda repositories: repositories.nodes.all())) == 2


async def test_unknown_node_keeps_containers_and_logs_how_to_rejoin(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    app = build_service("app")

    def forget(repositories: Repositories) -> None:
        repositories.assignments.remove(node.id)
        repositories.nodes.remove(node.id)

    async with (
        fleet_running() as server,
        run_connected_agent(server.enrollment_endpoint, tmp_path, app.image, token=server.token()) as agent,
    ):
        await server.event("node-connected")
        (node,) = server.store.now(lambda repositories: repositories.nodes.all())
        server.assign(node.id, build_assignment(app))
        await _wait_until(lambda: agent.loop.get_persistent_state().assignment.tasks)
        await server.event("task-healthy")
        (container,) = await agent.runtime.containers()
        server.store.now(forget)
        server.dispatch.sessions.forget(node.id)
        await _wait_until(lambda: ENROLL_AGAIN_HINT in caplog.text)
        agent.write_token(server.token())
        await _wait_until(lambda: len(server.events("node-connected")) == 2)
        (rejoined,) = server.store.now(lambda repositories: repositories.nodes.all())
        assert (rejoined.name, rejoined.id != node.id) == (node.name, True)
        assert await agent.runtime.containers() == (container,)


async def test_forgotten_node_stops_until_it_is_enrolled_and_adopted_again(tmp_path: Path) -> None:
    app = build_service("app")
    async with (
        fleet_running() as server,
        run_connected_agent(server.enrollment_endpoint, tmp_path, app.image, token=server.token()) as agent,
    ):
        await server.event("node-connected")
        (node,) = server.store.now(lambda repositories: repositories.nodes.all())
        server.assign(node.id, build_assignment(app))
        await server.event("task-healthy")
        server.store.now(lambda repositories: forget_node(repositories, node, 1.0))
        server.dispatch.sessions.forget(node.id)
        await _wait_until(lambda: agent.runtime.get_container("fairlead-app").status is ContainerStatus.EXITED)

        agent.write_token(server.token())
        await _wait_until(lambda: agent.loop.view.online)
        assert agent.loop.view.is_stopped("app")
        (rejoined,) = server.store.now(lambda repositories: repositories.nodes.all())
        server.assign(rejoined.id, agent.loop.view.assignment)
        server.dispatch.sessions.restart_observed_only()
        await _wait_until(lambda: agent.runtime.get_container("fairlead-app").status is ContainerStatus.RUNNING)


async def test_rejected_token_does_not_affect_an_existing_identity(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    controller, other = FakeController(), FakeController()
    async with run_fake_controller(controller), run_fake_controller(other):
        async with run_connected_agent(controller.enrollment_endpoint, tmp_path, token=controller.token()):
            await controller.until_session()
        async with run_connected_agent(controller.enrollment_endpoint, tmp_path, token=other.token()):
            await controller.until_session(2)
        assert "current identity" in caplog.text
        assert not other.calls
