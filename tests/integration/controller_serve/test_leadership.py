"""The parts of a leader that need no database: its options, health port, lease check and time limits."""

from __future__ import annotations

import asyncio
import queue
import socket
from pathlib import Path

import grpc
import pytest

from fairlead_controller.grpc_server.handlers import make_raw_handler
from fairlead_controller.process.leadership import health
from fairlead_controller.process.leadership.candidate import Candidate
from fairlead_controller.process.leadership.health import HealthChecks, serve_health
from fairlead_controller.process.leadership.lease import LeaseInterceptor
from fairlead_controller.process.leadership.step_down import limit_duration, monitor_event_loop
from fairlead_controller.wiring.config import ServeConfig, WebConfig, create_system_clock
from fairlead_testing.ports import reserve_port
from fairlead_wire.errors import Invalid, Refused

TIMEOUT_SECONDS = 30.0
STANDBY = HealthChecks(is_serving=lambda: False, can_reach_database=lambda: True)


@pytest.mark.parametrize(
    "option",
    [
        {"name": "two words"},
        {"name": "x" * 65},
        {"advertise_address": "192.0.2.1:7071"},
        {"advertise_address": "0.0.0.0"},
        {"advertise_address": "[::]"},
        {"health_port": 70000},
    ],
)
def test_invalid_option_is_rejected(option):
    with pytest.raises(Invalid):
        ServeConfig(Path("data"), **option)


def test_name_defaults_to_the_hostname_and_addresses_are_canonical():
    config = ServeConfig(Path("data"), advertise_address="[2001:DB8:0::1]")
    assert (config.controller_name, config.advertised_host) == (socket.gethostname(), "2001:db8::1")


async def test_standby_checks_its_dashboard_certificate_before_it_waits(tmp_path):
    web = WebConfig(reserve_port(), certificate=tmp_path / "missing.crt")
    config = ServeConfig(tmp_path, web=web, database_url_file=tmp_path / "database.url")
    with pytest.raises(Invalid, match=r"missing\.crt"):
        async with Candidate(config, None, create_system_clock()).lead(asyncio.Event()):
            pass


async def send_request(port: int, line: str) -> str:
    async with asyncio.timeout(TIMEOUT_SECONDS):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(f"{line} HTTP/1.0\r\n\r\n".encode())
        response = await reader.read()
        writer.close()
    return response.decode()


@pytest.mark.parametrize(
    ("line", "on_leader", "on_standby"),
    [
        ("GET /healthz", 200, 503),
        ("HEAD /healthz?verbose", 200, 503),
        ("OPTIONS /healthz", 200, 503),
        ("GET /livez", 200, 200),
        ("GET /", 404, 404),
        ("POST /healthz", 405, 405),
    ],
)
async def test_health_port_distinguishes_the_leader(line, on_leader, on_standby):
    port, serving = reserve_port(), asyncio.Event()
    async with serve_health("127.0.0.1", port, HealthChecks(serving.is_set, lambda: True)):
        assert (await send_request(port, line)).split()[1] == str(on_standby)
        serving.set()
        assert (await send_request(port, line)).split()[1] == str(on_leader)


async def test_standby_exports_basic_metrics():
    async with serve_health("127.0.0.1", port := reserve_port(), STANDBY):
        lines = (await send_request(port, "GET /metrics")).splitlines()
    assert {"fairlead_controller_leader 0.0", "fairlead_controller_database_up 1.0"} <= set(lines)


async def test_idle_connections_do_not_block_health_checks(monkeypatch):
    monkeypatch.setattr(health, "MAX_CONNECTIONS", 2)
    monkeypatch.setattr(health, "REQUEST_TIMEOUT_SECONDS", 10 * TIMEOUT_SECONDS)
    async with asyncio.timeout(TIMEOUT_SECONDS), serve_health("127.0.0.1", port := reserve_port(), STANDBY):
        idle = [await asyncio.open_connection("127.0.0.1", port) for _ in range(2)]
        assert (await send_request(port, "GET /livez")).split()[1] == "200"
        assert await idle[0][0].read() == b""
    for _, writer in idle:
        writer.close()


async def test_health_port_conflict_names_the_option():
    async with serve_health("127.0.0.1", port := reserve_port(), STANDBY):
        with pytest.raises(Refused, match="--health-port"):
            async with serve_health("127.0.0.1", port, STANDBY):
                pass


async def test_open_stream_and_new_calls_get_nothing_after_the_lease_expires():
    expired, started = asyncio.Event(), []

    def require_lease():
        if expired.is_set():
            raise Refused("The lease expired.", "")

    async def send_commands(request, context):
        started.append(request)
        await context.write(b"first")
        await expired.wait()
        await context.write(b"late")

    server = grpc.aio.server(interceptors=[LeaseInterceptor(require_lease)])
    handlers = {"Session": make_raw_handler(False, True, send_commands)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("Test", handlers)])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        async with grpc.aio.insecure_channel(f"127.0.0.1:{port}", [("grpc.enable_http_proxy", 0)]) as channel:
            open_session = channel.unary_stream("/Test/Session")
            session = open_session(b"before", timeout=TIMEOUT_SECONDS)
            assert await session.read() == b"first"
            expired.set()
            for call in (session, open_session(b"after", timeout=TIMEOUT_SECONDS)):
                with pytest.raises(grpc.RpcError):
                    await call.read()
    finally:
        await server.stop(None)
    assert started == [b"before"]


async def test_blocked_event_loop_is_reported_with_its_stack():
    reasons: queue.Queue[str] = queue.Queue()
    with monitor_event_loop(0.02, reasons.put):
        reason = reasons.get(timeout=TIMEOUT_SECONDS)  # blocks the event loop
    assert "test_blocked_event_loop_is_reported_with_its_stack" in reason


def test_block_that_exceeds_its_time_limit_is_reported():
    reasons: queue.Queue[str] = queue.Queue()
    with limit_duration("The shutdown", 0.01, reasons.put):
        assert reasons.get(timeout=TIMEOUT_SECONDS).startswith("The shutdown")
