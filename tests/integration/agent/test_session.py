"""The agent's sessions over real gRPC and mutual TLS, against a scripted controller."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path

import pytest

from fairlead_agent.effects import HostFailure
from fairlead_agent.runtime.port import RuntimeFailure
from fairlead_agent.session.relay_targets import AllowedTargets
from fairlead_testing.agent.connected_agent import run_connected_agent
from fairlead_testing.agent.fake_controller import FakeController, run_fake_controller
from fairlead_testing.agent.fake_host import FakeHost
from fairlead_testing.agent.tasks import build_assignment, build_service, with_certificate_input, with_file_input
from fairlead_wire.protocol.assignment import Assignment, CertificateSpec, FileSpec, Subject
from fairlead_wire.protocol.assignment_messages import encode_assignment
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.task import TaskState

ETCD = build_service("etcd", port=2379)
API = build_service("kube-apiserver", port=6443)
CONFIG = FileSpec.from_content("/etc/kubernetes/etcd.yaml", "a: 1")
CERTIFICATE = CertificateSpec("/etc/kubernetes/pki/etcd.crt", "etcd", "node-1", ip_addresses=("10.0.0.1",), server=True)


def _list_exposed_files(directory: Path) -> list[Path]:
    """Return the files that other users can access, and the join token if it still exists."""
    return [path for path in directory.iterdir() if path.stat().st_mode & 0o077 or path.name == "join"]


async def test_agent_enrolls_and_applies_its_assignment(tmp_path: Path) -> None:
    controller = FakeController(
        assigned=build_assignment(
            with_certificate_input(with_file_input(ETCD, CONFIG), CERTIFICATE), CONFIG, CERTIFICATE
        )
    )
    async with (
        run_fake_controller(controller),
        run_connected_agent(controller.enrollment_endpoint, tmp_path, "etcd:1", token=controller.token()) as agent,
    ):
        session = await controller.until_session()
        assert session.hello.facts.hostname == "node-1"
        assert session.hello.boot_id == "boot-1"
        assert session.hello.revision == 0
        observation = await controller.until_state(Subject.TASK, "etcd", TaskState.HEALTHY)
        assert observation.hash == controller.assigned.tasks[0].hash
        assert session.batches[-1].revision == 1
        sequence = [item.sequence for item in session.observations]
        assert sequence == sorted(set(sequence)), "numbers rise"
        assert agent.host.files[CONFIG.path].content == b"a: 1"
    assert {path.name for path in _list_exposed_files(tmp_path)} == set()


async def test_incremental_update_changes_the_assignment(tmp_path: Path) -> None:
    controller = FakeController(assigned=build_assignment(ETCD))
    async with (
        run_fake_controller(controller),
        run_connected_agent(
            controller.enrollment_endpoint, tmp_path, "etcd:1", "kube-apiserver:1", token=controller.token()
        ) as agent,
    ):
        await controller.until_state(Subject.TASK, "etcd", TaskState.HEALTHY)
        controller.send_increment(build_assignment(ETCD, API, revision=2))
        await controller.until_state(Subject.TASK, "kube-apiserver", TaskState.HEALTHY)
        assert agent.loop.get_persistent_state().assignment == controller.assigned


async def test_revision_gap_ends_the_session_and_the_next_one_resyncs(tmp_path: Path) -> None:
    controller = FakeController(assigned=build_assignment(ETCD))
    async with (
        run_fake_controller(controller),
        run_connected_agent(
            controller.enrollment_endpoint, tmp_path, "etcd:1", "kube-apiserver:1", token=controller.token()
        ) as agent,
    ):
        await controller.until_state(Subject.TASK, "etcd", TaskState.HEALTHY)
        controller.send_increment_with_gap(build_assignment(ETCD, API, revision=2))
        second = await controller.until_session(2)
        assert second.hello.revision == 1
        await controller.until_state(Subject.TASK, "kube-apiserver", TaskState.HEALTHY)
        assert agent.loop.get_persistent_state().assignment == controller.assigned


async def test_full_disk_keeps_the_session_and_assignment_is_applied_later(
    tmp_path: Path,
) -> None:
    controller = FakeController(assigned=build_assignment(ETCD))
    async with (
        run_fake_controller(controller),
        run_connected_agent(
            controller.enrollment_endpoint, tmp_path, "etcd:1", "kube-apiserver:1", token=controller.token()
        ) as agent,
    ):
        await controller.until_state(Subject.TASK, "etcd", TaskState.HEALTHY)
        agent.full = True
        controller.send_increment(build_assignment(ETCD, API, revision=2))
        await controller.until(lambda: controller.session.happenings)
        assert controller.session.happenings[0].kind == "journal-failed"
        assert agent.loop.get_persistent_state().assignment.revision == 1
        agent.full = False
        await controller.until_state(Subject.TASK, "kube-apiserver", TaskState.HEALTHY)
        assert agent.loop.get_persistent_state().assignment == controller.assigned
        assert len(controller.sessions) == 1


async def test_pending_certificate_request_is_retried_in_the_next_session(tmp_path: Path) -> None:
    controller = FakeController(
        assigned=build_assignment(with_certificate_input(ETCD, CERTIFICATE), CERTIFICATE), unsigning=True
    )
    async with (
        run_fake_controller(controller),
        run_connected_agent(controller.enrollment_endpoint, tmp_path, "etcd:1", token=controller.token()),
    ):
        await controller.until(lambda: controller.calls.get("IssueCertificates"))
        controller.unsigning = False
        controller.session.end()
        await controller.until_session(2)
        await controller.until_state(Subject.TASK, "etcd", TaskState.HEALTHY)


async def test_new_session_resends_all_observations(tmp_path: Path) -> None:
    controller = FakeController(assigned=build_assignment(ETCD))
    async with (
        run_fake_controller(controller),
        run_connected_agent(controller.enrollment_endpoint, tmp_path, "etcd:1", token=controller.token()),
    ):
        await controller.until_state(Subject.TASK, "etcd", TaskState.HEALTHY)
        controller.session.end()
        await controller.until_session(2)
        await controller.until_state(Subject.TASK, "etcd", TaskState.HEALTHY)
        assert controller.session.observations[0].sequence == 1
        assert controller.calls["Enroll"] == 1


async def test_changed_host_facts_are_sent_in_the_same_session(tmp_path: Path) -> None:
    resolvers = iter(["192.0.2.53", "192.0.2.54"])

    async def wait_for_new_facts(current: Facts) -> Facts:
        if (resolver := next(resolvers, "")) == "":
            await asyncio.Event().wait()
        return replace(current, resolvers=(resolver,))

    controller = FakeController()
    async with (
        run_fake_controller(controller),
        run_connected_agent(
            controller.enrollment_endpoint, tmp_path, token=controller.token(), news=wait_for_new_facts
        ),
    ):
        session = await controller.until_session()
        await controller.until(lambda: len(session.facts) == 2)
        assert [facts.resolvers for facts in session.facts] == [("192.0.2.53",), ("192.0.2.54",)]
        assert {facts.hostname for facts in session.facts} == {"node-1"}
        assert len(controller.sessions) == 1


async def test_heartbeats_come_at_the_period_that_the_controller_chose(tmp_path: Path) -> None:
    controller = FakeController(heartbeat_ms=50)
    async with (
        run_fake_controller(controller),
        run_connected_agent(controller.enrollment_endpoint, tmp_path, token=controller.token()),
    ):
        session = await controller.until_session()
        # At the default interval, this many heartbeats would not arrive before the wait times out.
        await controller.until(lambda: len(session.heartbeats) >= 10)


async def test_a_session_without_a_welcome_is_given_up(tmp_path: Path) -> None:
    controller = FakeController(silent=True)
    async with (
        run_fake_controller(controller),
        run_connected_agent(controller.enrollment_endpoint, tmp_path, token=controller.token(), welcome_seconds=0.2),
    ):
        await controller.until_session(2)
        controller.silent = False
        await controller.until_session(3)


async def test_agent_reconnects_after_a_controller_outage(tmp_path: Path) -> None:
    controller = FakeController(assigned=build_assignment(ETCD))
    async with AsyncExitStack() as stack:
        async with run_fake_controller(controller):
            agent = await stack.enter_async_context(
                run_connected_agent(controller.enrollment_endpoint, tmp_path, "etcd:1", token=controller.token())
            )
            await controller.until_state(Subject.TASK, "etcd", TaskState.HEALTHY)
        await agent.runtime.remove(agent.runtime.get_container("fairlead-etcd").id)
        async with run_fake_controller(controller):
            await controller.until_session(2)
            await controller.until_state(Subject.TASK, "etcd", TaskState.HEALTHY)
            created = [call for call in agent.runtime.calls if call.startswith("create")]
            assert created == ["create fairlead-etcd"] * 2


async def test_controller_of_an_older_generation_changes_nothing(tmp_path: Path) -> None:
    controller = FakeController(assigned=build_assignment(ETCD), generation=5)
    (tmp_path / "copies/fleet").mkdir(parents=True)
    (tmp_path / "copies/fleet/backup").write_bytes(b"encrypted")
    async with (
        run_fake_controller(controller),
        run_connected_agent(
            controller.enrollment_endpoint,
            tmp_path,
            "etcd:1",
            "kube-apiserver:1",
            token=controller.token(),
            stores_copies=True,
        ) as agent,
    ):
        await controller.until_state(Subject.TASK, "etcd", TaskState.HEALTHY)
        controller.generation = 4
        controller.session.end()
        await controller.until_session(2)
        controller.send_increment(build_assignment(API, revision=2))
        await controller.until(lambda: controller.session.happenings)
        assert controller.session.happenings[0].kind == "generation-older"
        assert (await controller.instruct(copy={"name": "fleet/backup", "delete": {}})).error
        assert (await controller.instruct(copy={"name": "fleet/backup", "read": {}})).copy.data == b"encrypted"
        await controller.until_state(Subject.TASK, "etcd", TaskState.HEALTHY)
        assert agent.loop.get_persistent_state().assignment.revision == 1


async def test_controller_with_an_empty_database_removes_nothing(tmp_path: Path) -> None:
    controller = FakeController(assigned=build_assignment(ETCD))
    async with (
        run_fake_controller(controller),
        run_connected_agent(controller.enrollment_endpoint, tmp_path, "etcd:1", token=controller.token()) as agent,
    ):
        await controller.until_state(Subject.TASK, "etcd", TaskState.HEALTHY)
        controller.send_full_assignment(Assignment())
        await controller.until(lambda: controller.session.happenings)
        assert controller.session.happenings[0].kind == "assignment-kept"
        assert agent.loop.get_persistent_state().assignment.revision == 1


async def test_container_death_is_reported_as_an_event(tmp_path: Path) -> None:
    controller = FakeController(assigned=build_assignment(ETCD))
    async with (
        run_fake_controller(controller),
        run_connected_agent(controller.enrollment_endpoint, tmp_path, "etcd:1", token=controller.token()) as agent,
    ):
        await controller.until_state(Subject.TASK, "etcd", TaskState.HEALTHY)
        agent.runtime.die("fairlead-etcd", 137)
        await controller.until(lambda: controller.session.happenings)
        happening = controller.session.happenings[0]
        assert (happening.kind, happening.component) == ("container-died", "etcd")
        assert "137" in happening.message


async def test_a_relay_carries_bytes_both_ways(tmp_path: Path) -> None:
    async def serve_target(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"<" + await reader.read() + b">" + b"x" * 600_000)
        await writer.drain()
        writer.close()

    server = await asyncio.start_server(serve_target, "127.0.0.1", 0)
    port = server.sockets[0].getsockname()[1]
    controller = FakeController()
    targets = AllowedTargets({"apiserver": ("127.0.0.1", port)})
    async with (
        server,
        run_fake_controller(controller),
        run_connected_agent(controller.enrollment_endpoint, tmp_path, token=controller.token(), targets=targets),
    ):
        await controller.until_session()
        frames, received = controller.offer("r1", "apiserver"), b""
        async with asyncio.timeout(20):
            assert (await frames.get()).data == b"", "an empty frame says that the target is connected"
            while (frame := await frames.get()) is not None:
                received += frame.data
        assert received == b"<ping>" + b"x" * 600_000


async def test_relay_to_a_disallowed_target_fails_and_session_continues(tmp_path: Path) -> None:
    controller = FakeController()
    async with (
        run_fake_controller(controller),
        run_connected_agent(controller.enrollment_endpoint, tmp_path, token=controller.token()),
    ):
        session = await controller.until_session()
        frames = controller.offer("r1", "10.0.0.1:22")
        async with asyncio.timeout(20):
            assert "unknown tunnel target '10.0.0.1:22'" in (await frames.get()).error
            assert await frames.get() is None
        assert not session.ended


async def test_unreadable_assignment_is_reported_and_current_one_is_kept(tmp_path: Path) -> None:
    controller = FakeController(assigned=build_assignment(ETCD))
    async with (
        run_fake_controller(controller),
        run_connected_agent(controller.enrollment_endpoint, tmp_path, "etcd:1", token=controller.token()) as agent,
    ):
        await controller.until_state(Subject.TASK, "etcd", TaskState.HEALTHY)
        newer = encode_assignment(build_assignment(ETCD, API, revision=2))
        newer.tasks[1].probe.kind = 99  # type: ignore[assignment]  # a value from a future release
        controller.session.send(assignment=newer)
        await controller.until(lambda: controller.session.happenings)
        happening = controller.session.happenings[0]
        assert happening.kind == "assignment-unreadable"
        assert "controller's version" in happening.message
        assert agent.loop.get_persistent_state().assignment.revision == 1
        assert len(controller.sessions) == 1


@pytest.mark.parametrize("failure", [HostFailure("/run is full"), RuntimeFailure("no"), asyncio.CancelledError()])
async def test_agent_retries_after_errors_before_or_during_a_session(tmp_path: Path, failure: BaseException) -> None:
    """gRPC raises `CancelledError` for a call that it abandons, even though the agent was not canceled."""
    controller, failures = FakeController(assigned=build_assignment(ETCD)), [failure]

    class FailingHost(FakeHost):
        def read_boot_id(self) -> str:
            if failures:
                raise failures.pop()
            return super().read_boot_id()

    async with (
        run_fake_controller(controller),
        run_connected_agent(
            controller.enrollment_endpoint, tmp_path, "etcd:1", token=controller.token(), host=FailingHost()
        ),
    ):
        await controller.until_session()
        await controller.until_state(Subject.TASK, "etcd", TaskState.HEALTHY)
    assert not failures
