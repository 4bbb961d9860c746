"""A real agent and controller recover from a wrong clock. Their TLS handshakes use the real time."""

from __future__ import annotations

import asyncio
import time
from dataclasses import replace
from pathlib import Path

import grpc
import pytest
from cryptography import x509

from fairlead.agent.v1.enrollment_pb2 import EnrollRequest
from fairlead.agent.v1.enrollment_pb2_grpc import EnrollmentServiceStub
from fairlead_agent.session.connection import describe_session_error
from fairlead_controller.pki.cluster import ensure_cluster_pki
from fairlead_testing.agent.connected_agent import run_connected_agent
from fairlead_testing.agent.tasks import build_assignment
from fairlead_testing.certificates import FleetCa
from fairlead_testing.controller.fleet_server import FleetServer, run_fleet_server
from fairlead_wire.protocol.assignment import CertificateSpec, Subject
from fairlead_wire.protocol.grpc_status import from_rpc_error
from fairlead_wire.security.channels import open_channel

DAY = 86_400
SPEC = CertificateSpec("/etc/kubernetes/pki/kubelet/client.crt", "cluster", "system:node:a", client=True)


async def assign_certificate(server: FleetServer, spec: CertificateSpec, revision: int = 1) -> None:
    """Assign a certificate to the only node, and wait until its agent has written it."""
    await server.event("node-connected")
    [node] = server.store.now(lambda repositories: repositories.nodes.all())
    assignment = build_assignment(spec, revision=revision)
    server.store.now(lambda repositories: ensure_cluster_pki(repositories, assignment.cluster, server.clock))
    server.assign(node.id, assignment)
    async with asyncio.timeout(20):
        while True:
            report = server.dispatch.observations.get_for_node(node.id).get((Subject.FILE, spec.path))
            if report and report.hash == spec.digest and report.state.is_settled:
                return
            await asyncio.sleep(0.01)


async def test_agent_replaces_an_identity_from_the_future(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    async with (
        run_fleet_server(FleetServer(ahead=200 * DAY)) as server,
        run_connected_agent(server.enrollment_endpoint, tmp_path, token=server.token(), ahead=200 * DAY) as agent,
    ):
        async with asyncio.timeout(20):
            while not any(record.funcName == "_warn_once" for record in caplog.records):  # noqa: ASYNC110
                await asyncio.sleep(0.01)
        assert not server.events("node-connected")
        server.ahead = agent.ahead = 0.0
        await server.event("node-connected")
        assert len(server.events("node-certificate-renewed")) == 1


@pytest.mark.parametrize("days", [-1, 20, 40])
async def test_agent_with_a_wrong_clock_renews_once_and_keeps_working(tmp_path: Path, days: int) -> None:
    async with (
        run_fleet_server(FleetServer()) as server,
        run_connected_agent(server.enrollment_endpoint, tmp_path, token=server.token(), ahead=days * DAY),
    ):
        await server.event("node-certificate-renewed")
        await assign_certificate(server, SPEC)
        assert len(server.events("node-certificate-renewed")) == 1


async def test_rotation_changes_the_serial_number(tmp_path: Path) -> None:
    async with (
        run_fleet_server(FleetServer()) as server,
        run_connected_agent(server.enrollment_endpoint, tmp_path, token=server.token()) as agent,
    ):
        serials = []
        for revision, suffix in enumerate(("", "00c0ffee00c0ffee", ""), start=1):
            await assign_certificate(server, replace(SPEC, serial_suffix=suffix), revision)
            serials.append(x509.load_pem_x509_certificate(agent.host.files[SPEC.path].content).serial_number)
        before, during, after = serials
        assert before != during == after


@pytest.mark.parametrize("days", [200, -400])
async def test_controller_certificate_from_a_wrong_clock_is_not_mistaken_for_another_fleet(days: int) -> None:
    ca = FleetCa(time.time() + days * DAY)
    async with (
        run_fleet_server(FleetServer(authority=ca)) as server,
        open_channel(server.enrollment_endpoint, ca.node("a")) as channel,
    ):
        with pytest.raises(grpc.RpcError) as failure:
            await EnrollmentServiceStub(channel).Enroll(EnrollRequest(), timeout=20)
    assert "clock" in describe_session_error(from_rpc_error(failure.value), server.enrollment_endpoint, was_open=False)
