"""A long-running controller renews its server certificate without affecting connected clients."""

from __future__ import annotations

import asyncio
import json
import os
import ssl
import time
from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import grpc
import pytest
from cryptography import x509
from grpc_health.v1 import health_pb2, health_pb2_grpc

from fairlead_controller.process import setup
from fairlead_controller.process.serve import run_controller
from fairlead_controller.wiring.config import ServeConfig
from fairlead_controller.wiring.ports import Clock
from fairlead_testing.ports import reserve_port
from fairlead_wire.security.channels import Credentials, open_channel

DAY = 24 * 3600.0
TODAY = time.time()


class InProcessController:
    """A controller that runs in the test's process, with a clock that the test sets."""

    def __init__(self, directory: Path, start_time: float) -> None:
        self.directory, self.now = directory, start_time
        self.clock = Clock(lambda: self.now, os.urandom)
        self.config = ServeConfig(directory / "data", "127.0.0.1", reserve_port(), reserve_port())

    async def init_fleet(self) -> None:
        endpoints = setup.FleetEndpoints("127.0.0.1", self.config.enroll_port, self.config.fleet_port)
        admin = setup.ContextRequest(
            setup.make_user_principal("admin", "admin"), self.directory / "admin.json", days=3650
        )
        await setup.init_fleet(
            self.config.data_dir, endpoints, setup.get_default_key_source(self.config.data_dir), admin, self.clock
        )

    def open_admin_channel(self) -> grpc.aio.Channel:
        context = json.loads((self.directory / "admin.json").read_text())
        pems = [context[name].encode() for name in ("authority", "certificate", "key")]
        return open_channel(f"127.0.0.1:{self.config.fleet_port}", Credentials(context["fleet_id"], *pems))

    async def fetch_certificate(self, port: int) -> x509.Certificate:
        """Return the certificate that the server presents on `port` to an anonymous client."""
        tls_context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls_context.check_hostname, tls_context.verify_mode = False, ssl.CERT_NONE
        async with asyncio.timeout(10):
            _, writer = await asyncio.open_connection("127.0.0.1", port, ssl=tls_context)
        try:
            return x509.load_der_x509_certificate(writer.get_extra_info("ssl_object").getpeercert(binary_form=True))
        finally:
            writer.transport.abort()


@pytest.fixture
async def controller(tmp_path: Path) -> AsyncIterator[InProcessController]:
    """A controller that was started 300 days ago."""
    instance = InProcessController(tmp_path, TODAY - 300 * DAY)
    await instance.init_fleet()
    async with run_controller(instance.config, None, instance.clock):
        yield instance


async def is_healthy(channel: grpc.aio.Channel) -> bool:
    stub: Any = health_pb2_grpc.HealthStub(channel)
    response = await stub.Check(health_pb2.HealthCheckRequest(), timeout=10)
    return bool(response.status == health_pb2.HealthCheckResponse.SERVING)


@pytest.mark.parametrize("listener", ["enroll_port", "fleet_port"])
async def test_server_certificate_is_renewed_at_half_its_lifetime(
    controller: InProcessController, listener: str
) -> None:
    port = getattr(controller.config, listener)
    first = await controller.fetch_certificate(port)
    controller.now += 182 * DAY
    assert await controller.fetch_certificate(port) == first, "not before half of its life"
    controller.now += DAY
    second = await controller.fetch_certificate(port)
    assert second.public_key() != first.public_key()
    assert second.not_valid_after_utc - first.not_valid_after_utc == timedelta(days=183)
    assert await controller.fetch_certificate(port) == second


async def test_renewal_keeps_existing_connections_and_accepts_new_ones(controller: InProcessController) -> None:
    async with controller.open_admin_channel() as before:
        assert await is_healthy(before)
        controller.now = TODAY
        async with controller.open_admin_channel() as after:
            assert await is_healthy(after)
        assert await is_healthy(before)
    leaf = await controller.fetch_certificate(controller.config.fleet_port)
    assert leaf.not_valid_after_utc > datetime.fromtimestamp(TODAY, UTC) + timedelta(days=364)


async def test_certificate_is_valid_after_a_fast_clock_is_corrected(controller: InProcessController) -> None:
    controller.now = TODAY + 30 * DAY
    await controller.fetch_certificate(controller.config.fleet_port)
    controller.now = TODAY
    async with controller.open_admin_channel() as channel:
        assert await is_healthy(channel)
