"""Probes against real servers: HTTP, mutual TLS, plain TCP, gRPC on a unix socket."""

from __future__ import annotations

import asyncio
import json
import shutil
import tempfile
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import grpc
import pytest

from fairlead_agent.components.http_pools import Endpoint
from fairlead_agent.components.probes import CRI_VERSION, HostProber, check_node_ready
from fairlead_agent.effects import ProbeResult
from fairlead_testing.agent.http_server import DirectoryCa, StubHttpServer
from fairlead_testing.ports import reserve_port
from fairlead_wire.protocol.task import Probe, ProbeKind


@pytest.fixture
def web() -> Iterator[StubHttpServer]:
    server = StubHttpServer()
    yield server
    server.close()


@pytest.fixture
def authority(tmp_path: Path) -> DirectoryCa:
    return DirectoryCa(tmp_path)


@pytest.fixture
def secure(authority: DirectoryCa) -> Iterator[StubHttpServer]:
    server = StubHttpServer(authority)
    yield server
    server.close()


@pytest.fixture
async def prober(web: StubHttpServer) -> AsyncIterator[HostProber]:
    prober = HostProber(kubelet_health=Endpoint("127.0.0.1", web.port, secure=False))
    yield prober
    prober.close()


RESPONSES = (
    (
        500,
        "[+]ping ok\n[+]log ok\n[-]etcd failed: reason withheld\nreadyz check failed",
        "[-]etcd failed: reason withheld",
    ),
    (
        403,
        '{"kind":"Status","apiVersion":"v1","metadata":{},"status":"Failure","message":"forbidden: User '
        '\\"system:anonymous\\" cannot get path \\"/readyz\\"","reason":"Forbidden","details":{},"code":403}',
        'forbidden: User "system:anonymous" cannot get path "/readyz"',
    ),
    (502, "Bad\n  Gateway", "Bad Gateway"),
)


async def test_http_probe_reports_status_and_reuses_connection(prober: HostProber, web: StubHttpServer) -> None:
    probe = Probe(ProbeKind.HTTP, "127.0.0.1", web.port, "/readyz")
    url = f"http://127.0.0.1:{web.port}/readyz"
    for status, body, message in RESPONSES:
        web.answers["/readyz"] = (status, body)
        assert await prober.probe(probe) == ProbeResult(
            False, f"{url} returned HTTP {status}: {message}", responded=True
        )
    web.answers["/readyz"] = (200, "ok")
    assert await prober.probe(probe) == ProbeResult(True)
    assert web.connections == 1, "the connection was kept alive"


async def test_probe_reports_refused_connection(prober: HostProber) -> None:
    port = reserve_port()
    for kind in (ProbeKind.HTTP, ProbeKind.TCP):
        result = await prober.probe(Probe(kind, "127.0.0.1", port, "/healthz" if kind is ProbeKind.HTTP else ""))
        assert not result.healthy
        assert result.message.endswith(": Connection refused")


async def test_probe_times_out_on_hung_component(prober: HostProber, web: StubHttpServer) -> None:
    web.gate.clear()
    async with asyncio.timeout(2.5):
        result = await prober.probe(Probe(ProbeKind.HTTP, "127.0.0.1", web.port, "/readyz"), 0.1)
    assert (result.healthy, result.timed_out) == (False, True)


async def test_https_probe_verifies_server_and_sends_client_certificate(
    prober: HostProber, secure: StubHttpServer, authority: DirectoryCa, tmp_path: Path
) -> None:
    secure.answers["/readyz"] = (200, "ok")
    certificate = authority.issue_leaf("client")
    probe = Probe(ProbeKind.HTTPS, "127.0.0.1", secure.port, "/readyz", str(authority.path), str(certificate))
    assert await prober.probe(probe) == ProbeResult(True)
    assert secure.requests[-1].client == "client"
    (tmp_path / "other").mkdir()
    other_ca = DirectoryCa(tmp_path / "other")
    probe = Probe(ProbeKind.HTTPS, "127.0.0.1", secure.port, "/readyz", str(other_ca.path))
    result = await prober.probe(probe)
    assert not result.healthy
    assert "certificate verification" in result.message


async def test_https_notices_a_renewed_certificate(
    prober: HostProber, secure: StubHttpServer, authority: DirectoryCa
) -> None:
    secure.answers["/readyz"] = (200, "ok")
    certificate = authority.issue_leaf("client")
    probe = Probe(ProbeKind.HTTPS, "127.0.0.1", secure.port, "/readyz", str(authority.path), str(certificate))
    assert (await prober.probe(probe)).healthy
    renewed = authority.issue_leaf("renewed")
    renewed.with_suffix(".key").replace(certificate.with_suffix(".key"))
    renewed.replace(certificate)
    assert (await prober.probe(probe)).healthy
    assert [request.client for request in secure.requests] == ["client", "renewed"]


async def test_probe_reports_missing_certificate_file(prober: HostProber, secure: StubHttpServer) -> None:
    probe = Probe(ProbeKind.HTTPS, "127.0.0.1", secure.port, "/readyz", "/none/ca.crt")
    result = await prober.probe(probe)
    assert "/none/ca.crt does not exist" in result.message


async def test_tcp_probe_succeeds_on_open_port(prober: HostProber, web: StubHttpServer) -> None:
    assert await prober.probe(Probe(ProbeKind.TCP, "127.0.0.1", web.port)) == ProbeResult(True)


async def test_cri_probe_follows_socket_availability(prober: HostProber) -> None:
    directory = tempfile.mkdtemp()  # The path of a Unix socket must be short.
    probe = Probe(ProbeKind.CRI, path=f"{directory}/cri.sock")
    try:
        for _ in range(2):
            assert not (await prober.probe(probe)).healthy
            server = await _start_cri_server(probe.path)
            assert await prober.probe(probe) == ProbeResult(True)
            await server.stop(None)
    finally:
        shutil.rmtree(directory)


async def _start_cri_server(path: str) -> grpc.aio.Server:
    async def version(request: bytes, context: object) -> bytes:
        return b"\x0a\x050.1.0"

    class Handler(grpc.GenericRpcHandler):
        def service(self, details: Any) -> Any:
            return grpc.unary_unary_rpc_method_handler(version) if details.method == CRI_VERSION else None

    server = grpc.aio.server()
    server.add_generic_rpc_handlers((Handler(),))
    server.add_insecure_port(f"unix:{path}")
    await server.start()
    return server


async def test_node_ready_probe_requires_healthy_kubelet(
    prober: HostProber, web: StubHttpServer, secure: StubHttpServer, authority: DirectoryCa
) -> None:
    probe = Probe(ProbeKind.NODE_READY, "127.0.0.1", secure.port, "/api/v1/nodes/lab-1", str(authority.path), "")
    secure.answers[probe.path] = (200, _build_node_json("True"))
    assert "/healthz returned HTTP 404" in (await prober.probe(probe)).message
    web.answers["/healthz"] = (200, "ok")
    assert await prober.probe(probe) == ProbeResult(True)
    secure.answers[probe.path] = (200, _build_node_json("False", "KubeletNotReady", "cni plugin not initialized"))
    result = await prober.probe(probe)
    assert (result.healthy, result.responded) == (False, False)
    assert "KubeletNotReady: cni plugin not initialized" in result.message
    del secure.answers[probe.path]
    result = await prober.probe(probe)
    assert (result.healthy, result.responded) == (False, False)
    assert "lab-1 is not registered" in result.message


async def test_empty_probe_always_succeeds(prober: HostProber) -> None:
    assert await prober.probe(Probe()) == ProbeResult(True)


@pytest.mark.parametrize("body", ["", "{}", "[]", '{"status": {}}', '{"status": {"conditions": []}}'])
def test_a_node_without_the_condition_is_not_ready(body: str) -> None:
    assert not check_node_ready(body).healthy


def test_ready_node_without_pod_cidr_responds_but_is_unhealthy() -> None:
    result = check_node_ready(_build_node_json("True", pod_cidr=""))
    assert (result.responded, result.healthy, "pod CIDR" in result.message) == (True, False, True)


def _build_node_json(status: str, reason: str = "", message: str = "", pod_cidr: str = "10.244.0.0/24") -> str:
    ready = {"type": "Ready", "status": status, "reason": reason, "message": message}
    return json.dumps(
        {
            "spec": {"podCIDR": pod_cidr},
            "status": {"conditions": [{"type": "MemoryPressure", "status": "False"}, ready]},
        }
    )


async def test_node_ready_probe_can_tolerate_only_a_missing_cni(
    prober: HostProber, web: StubHttpServer, secure: StubHttpServer, authority: DirectoryCa
) -> None:
    web.answers["/healthz"], no_cni = (200, "ok"), "container runtime network not ready: NetworkReady=false"
    for tolerates, message, cidr, is_healthy in (
        (True, no_cni, "10.244.0.0/24", True),
        (True, no_cni, "", False),
        (True, f"[{no_cni}, PLEG is not healthy]", "10.244.0.0/24", False),
        (False, no_cni, "10.244.0.0/24", False),
    ):
        node = json.loads(_build_node_json("False", "KubeletNotReady", message, cidr))
        secure.answers["/node"] = (200, json.dumps({**node, "metadata": {"uid": "a"}}))
        probe = Probe(
            ProbeKind.NODE_READY,
            "127.0.0.1",
            secure.port,
            "/node",
            str(authority.path),
            tolerates_missing_cni=tolerates,
        )
        assert (await prober.probe(probe)).healthy is is_healthy
