"""Liveness probes against real sockets. A listener that never accepts behaves like a process after SIGSTOP."""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from fairlead_agent.components.liveness_probes import HostLivenessProber
from fairlead_agent.config import ETCD_DATABASE
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.machine.outcomes import LivenessResult, LivenessVerdict
from fairlead_testing.agent.http_server import DirectoryCa, StubHttpServer
from fairlead_wire.protocol.task import Probe, ProbeKind


@pytest.fixture
def host(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A host's root directory, whose /proc has only the real socket tables."""
    root = tmp_path_factory.mktemp("host")
    (root / "proc/pressure").mkdir(parents=True)
    (root / "proc/net").symlink_to("/proc/net")
    return root


@pytest.fixture
def listener() -> Iterator[socket.socket]:
    with socket.create_server(("127.0.0.1", 0), backlog=1) as server:
        yield server


async def probe(host: Path, kind: ProbeKind, port: int = 0, seconds: float = 0.1) -> LivenessResult:
    prober = HostLivenessProber(HostPaths(str(host)), host / "proc", seconds)
    return await prober.probe_liveness("etcd", Probe(kind, "127.0.0.1", port, "/livez"))


@pytest.mark.parametrize(("status", "verdict"), [(200, "alive"), (401, "alive"), (429, "alive"), (500, "error")])
async def test_response_counts_despite_an_untrusted_certificate(host: Path, status: int, verdict: str) -> None:
    with closing(StubHttpServer(DirectoryCa(host), {"/livez": (status, "")})) as server:
        assert (await probe(host, ProbeKind.HTTPS, server.port, 15)).verdict == verdict


@pytest.mark.parametrize("kind", [ProbeKind.HTTP, ProbeKind.HTTPS])
async def test_hung_process_is_silent_even_with_a_full_accept_queue(
    host: Path, listener: socket.socket, kind: ProbeKind
) -> None:
    with socket.create_connection(listener.getsockname()):
        for _ in range(3):
            assert (await probe(host, kind, listener.getsockname()[1])).verdict is LivenessVerdict.SILENT


async def test_hung_runtime_is_silent_even_with_a_full_accept_queue(host: Path) -> None:
    assert (await probe(host, ProbeKind.CRI, seconds=15)).verdict is LivenessVerdict.UNKNOWN
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(host / "livez"))
        server.listen(1)
        for _ in range(4):
            assert (await probe(host, ProbeKind.CRI)).verdict is LivenessVerdict.SILENT


@pytest.mark.parametrize("error", [TimeoutError, ConnectionRefusedError, PermissionError])
async def test_firewall_proves_nothing(
    host: Path, listener: socket.socket, error: type[OSError], monkeypatch: pytest.MonkeyPatch
) -> None:
    async def block(*arguments: object) -> None:
        raise error

    monkeypatch.setattr(asyncio, "open_connection", block)
    assert (await probe(host, ProbeKind.HTTP, listener.getsockname()[1])).verdict is LivenessVerdict.UNKNOWN


async def test_proxy_is_alive_once_it_accepts_connections(host: Path, listener: socket.socket) -> None:
    port = listener.getsockname()[1]
    socket.create_connection(listener.getsockname()).close()
    assert (await probe(host, ProbeKind.TCP, port)).verdict is LivenessVerdict.SILENT
    listener.accept()[0].close()
    assert (await probe(host, ProbeKind.TCP, port)).verdict is LivenessVerdict.ALIVE


async def test_failure_reports_overload_and_a_defragmentation_that_makes_progress(host: Path) -> None:
    copy = (host / ETCD_DATABASE.lstrip("/")).with_name("db.tmp.123")
    copy.parent.mkdir(parents=True)
    copy.touch()
    pressure = host / "proc/pressure/memory"
    pressure.write_text("some avg10=90.00 avg60=90.00\nfull avg10=0.00 avg60=55.10\n")
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        result = await probe(host, ProbeKind.HTTP, closed.getsockname()[1], 15)
        assert (result.verdict, result.is_overloaded, result.is_defragmenting) == (LivenessVerdict.ERROR, True, True)
        os.utime(copy, (0, 0))
        pressure.write_text("some avg10=90.00 avg60=90.00\nfull avg10=0.00 avg60=1.10\n")
        result = await probe(host, ProbeKind.HTTP, closed.getsockname()[1], 15)
        assert (result.is_overloaded, result.is_defragmenting) == (False, False)
