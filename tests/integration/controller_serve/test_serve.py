"""The controller as a process: startup, serving, startup errors, and timely shutdown with open streams."""

from __future__ import annotations

import json
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import grpc
import pytest
from cryptography import x509
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection_pb2, reflection_pb2_grpc

from fairlead.api.v1 import events_pb2, events_pb2_grpc
from fairlead_controller.app import main
from fairlead_testing.ports import reserve_port
from fairlead_wire.security.channels import Credentials, open_channel
from fairlead_wire.security.identity import hash_public_key
from fairlead_wire.security.tls_bootstrap import fetch_ca_certificate

STOP_TIMEOUT_SECONDS = 5.0


@dataclass
class Fleet:
    data: Path
    enroll_port: int
    fleet_port: int

    def build_serve_command(self, *arguments: str) -> list[str]:
        program = "import sys; from fairlead_controller.app import run; sys.exit(run())"
        return [sys.executable, "-c", program, "serve", "--data", str(self.data), "--listen", "127.0.0.1", *arguments]

    def load_credentials(self) -> Credentials:
        context = json.loads((self.data.parent / "admin.json").read_text())
        pems = [context[name].encode() for name in ("authority", "certificate", "key")]
        return Credentials(context["fleet_id"], *pems)

    def open_admin_channel(self) -> grpc.aio.Channel:
        return open_channel(f"127.0.0.1:{self.fleet_port}", self.load_credentials())


def create_fleet(tmp_path: Path) -> Fleet:
    fleet = Fleet(tmp_path / "data", reserve_port(), reserve_port())
    ports = ["--enrol-port", str(fleet.enroll_port), "--fleet-port", str(fleet.fleet_port)]
    arguments = ["init", "--data", str(fleet.data), "--address", "127.0.0.1", *ports]
    assert main([*arguments, "--context-file", str(tmp_path / "admin.json")]) == 0
    return fleet


@pytest.fixture
def fleet(tmp_path: Path) -> Fleet:
    return create_fleet(tmp_path)


@pytest.fixture(scope="module")
def environment() -> dict[str, str]:
    return {**os.environ, "PYTHONPATH": os.pathsep.join(path for path in sys.path if path)}


@contextmanager
def run_controller(fleet: Fleet, environment: dict[str, str]) -> Iterator[subprocess.Popen[str]]:
    process = subprocess.Popen(
        fleet.build_serve_command("--log-format", "json"), env=environment, stderr=subprocess.PIPE, text=True
    )
    assert process.stderr is not None
    first = json.loads(process.stderr.readline())
    assert (first["event"], first["fleet"]) == ("serving", f"127.0.0.1:{fleet.fleet_port}")
    yield process
    process.kill()
    process.wait(10)
    process.stderr.close()


@pytest.fixture
def running(fleet: Fleet, environment: dict[str, str]) -> Iterator[subprocess.Popen[str]]:
    with run_controller(fleet, environment) as process:
        yield process


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory, environment: dict[str, str]) -> Iterator[Fleet]:
    """A fleet with a running controller, for the tests that change nothing."""
    fleet = create_fleet(tmp_path_factory.mktemp("shared"))
    with run_controller(fleet, environment):
        yield fleet


async def check_health(channel: grpc.aio.Channel) -> Any:
    stub: Any = health_pb2_grpc.HealthStub(channel)
    return await stub.Check(health_pb2.HealthCheckRequest(), timeout=10)


async def test_controller_serves_the_admin_and_reports_healthy(shared: Fleet) -> None:
    async with shared.open_admin_channel() as channel:
        health = await check_health(channel)
        assert health.status == health_pb2.HealthCheckResponse.SERVING
        events = await events_pb2_grpc.EventServiceStub(channel).ListEvents(events_pb2.ListEventsRequest(), timeout=10)
        assert "fleet-made" in {event.kind for event in events.events}


async def test_reflection_lists_all_services(shared: Fleet) -> None:
    async with shared.open_admin_channel() as channel:
        # the stubs do not support aio
        stub: Any = reflection_pb2_grpc.ServerReflectionStub(channel)  # type: ignore[arg-type]
        call = stub.ServerReflectionInfo(timeout=10)
        await call.write(reflection_pb2.ServerReflectionRequest(list_services=""))
        response = await call.read()
        await call.done_writing()
    names = {service.name for service in response.list_services_response.service}
    assert {"fairlead.api.v1.ClusterService", "fairlead.agent.v1.SessionService", "grpc.health.v1.Health"} <= names


async def test_reflection_resolves_methods(shared: Fleet) -> None:
    expected = {
        "NodeService": "file_descriptor_response",
        "NodeService.ListNodes": "file_descriptor_response",
        "NodeService.Unknown": "error_response",
    }
    async with shared.open_admin_channel() as channel:
        # the stubs do not support aio
        stub: Any = reflection_pb2_grpc.ServerReflectionStub(channel)  # type: ignore[arg-type]
        call = stub.ServerReflectionInfo(timeout=10)
        for name, response in expected.items():
            await call.write(reflection_pb2.ServerReflectionRequest(file_containing_symbol=f"fairlead.api.v1.{name}"))
            assert (await call.read()).WhichOneof("message_response") == response, name
        await call.done_writing()


async def test_joining_server_fetches_the_ca_from_the_enrollment_listener(shared: Fleet) -> None:
    ca = shared.load_credentials().authority
    digest = hash_public_key(x509.load_pem_x509_certificate(ca))
    assert await fetch_ca_certificate(f"127.0.0.1:{shared.enroll_port}", digest) == ca


async def test_fleet_listener_requires_a_client_certificate(shared: Fleet) -> None:
    admin = shared.load_credentials()
    anonymous = Credentials(admin.fleet_id, admin.authority)
    async with open_channel(f"127.0.0.1:{shared.fleet_port}", anonymous) as channel:
        with pytest.raises(grpc.aio.AioRpcError) as raised:
            await check_health(channel)
    assert raised.value.code() is grpc.StatusCode.UNAVAILABLE


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
async def test_controller_stops_with_an_open_stream(
    fleet: Fleet, running: subprocess.Popen[str], number: signal.Signals
) -> None:
    async with fleet.open_admin_channel() as channel:
        watch = events_pb2_grpc.EventServiceStub(channel).WatchEvents(events_pb2.WatchEventsRequest(), timeout=60)
        await watch.initial_metadata()
        running.send_signal(number)
        assert running.wait(STOP_TIMEOUT_SECONDS * 2) == 0


def run_failing_serve(fleet: Fleet, environment: dict[str, str]) -> str:
    """Run `serve`, check that it fails without a traceback, and return its error output."""
    result = subprocess.run(fleet.build_serve_command(), env=environment, capture_output=True, text=True, timeout=60)
    assert result.returncode == 1
    assert "Traceback" not in result.stderr
    return result.stderr


@pytest.mark.slow
def test_a_second_controller_on_the_same_data_is_refused(
    fleet: Fleet, running: subprocess.Popen[str], environment: dict[str, str]
) -> None:
    assert f"PID {running.pid}" in run_failing_serve(fleet, environment)


@pytest.mark.slow
@pytest.mark.parametrize("which", ["enroll", "fleet"])
def test_port_conflict_error_names_the_port_option(fleet: Fleet, environment: dict[str, str], which: str) -> None:
    port = fleet.enroll_port if which == "enroll" else fleet.fleet_port
    with socket.create_server(("127.0.0.1", port)):
        stderr = run_failing_serve(fleet, environment)
    assert f"listen on 127.0.0.1:{port}" in stderr
    assert f"--{which}-port" in stderr


@pytest.mark.slow
def test_serve_without_a_fleet_suggests_init(tmp_path: Path, environment: dict[str, str]) -> None:
    assert "fairlead-controller init --data" in run_failing_serve(Fleet(tmp_path, 0, 0), environment)


@pytest.mark.slow
def test_crash_releases_the_data_lock(fleet: Fleet, running: subprocess.Popen[str]) -> None:
    running.kill()
    running.wait(10)
    from fairlead_controller.store.sqlite.process_lock import DataDirLock

    DataDirLock(fleet.data).release()
