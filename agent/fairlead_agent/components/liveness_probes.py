"""Runs liveness probes, which tell a hung process from one that is slow, unready or behind a firewall.

The kernel completes connections to a hung process until the listener's accept queue is full. After that, a connection
times out, as it does behind a firewall. Only the queue's length distinguishes the two cases.
"""

from __future__ import annotations

import asyncio
import re
import socket
import ssl
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import grpc

from fairlead_agent.components.etcd_tools import ETCD
from fairlead_agent.components.probes import CRI_CHANNEL_OPTIONS, CRI_VERSION
from fairlead_agent.config import ETCD_DATABASE
from fairlead_agent.host.overload import is_stalled, read_cpu_times
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.machine.outcomes import LivenessResult, LivenessVerdict
from fairlead_wire.protocol.task import Probe, ProbeKind

TIMEOUT_SECONDS = 15.0
"""The same as in kubeadm's liveness probes."""
MAX_LATENESS_SECONDS = 3.0
"""If the agent notices a timeout later than this, the node is too busy to run processes on time."""
MAX_DEFRAGMENTATION_IDLE_SECONDS = 300.0
_QUEUE_SAMPLES = 15
_LISTEN_STATE = "0A"
_SERVER_ERROR = re.compile(rb"HTTP/\S+ (5\d\d)")
_ALIVE = LivenessResult(LivenessVerdict.ALIVE)
_UNKNOWN = LivenessResult(LivenessVerdict.UNKNOWN)


class HostLivenessProber:
    """Probes the processes on this node over HTTP or the CRI, or by their accept queue."""

    def __init__(self, paths: HostPaths, proc: Path = Path("/proc"), timeout_seconds: float = TIMEOUT_SECONDS) -> None:
        self._paths = paths
        self._proc = proc
        self._timeout_seconds = timeout_seconds
        # A hung disk must not occupy the shared threads.
        self._disk_thread = ThreadPoolExecutor(1, thread_name_prefix="liveness")

    async def probe_liveness(self, component: str, probe: Probe) -> LivenessResult:
        """Run one liveness probe. After a failure, also look for overload and for a defragmentation."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + self._timeout_seconds
        cpu_times = read_cpu_times(self._proc)
        handlers = {ProbeKind.CRI: self._probe_cri, ProbeKind.TCP: self._probe_accept_queue}
        result = await handlers.get(probe.kind, self._probe_http)(probe)
        if result in (_ALIVE, _UNKNOWN):
            return result
        # Stricter than `OverloadMonitor`, because one brief overload delays the restart of a hung process by minutes.
        is_overloaded = (
            loop.time() - deadline > MAX_LATENESS_SECONDS
            or read_cpu_times(self._proc).is_starved_since(cpu_times)
            or is_stalled(self._proc, "full", "avg60")
        )
        is_defragmenting = component == ETCD and await loop.run_in_executor(self._disk_thread, self._is_defragmenting)
        return replace(result, is_overloaded=is_overloaded, is_defragmenting=is_defragmenting)

    async def _probe_http(self, probe: Probe) -> LivenessResult:
        target = f"{probe.path} on port {probe.port}"
        writer = None
        try:
            async with asyncio.timeout(self._timeout_seconds):
                reader, writer = await asyncio.open_connection(probe.host or "127.0.0.1", probe.port)
                if probe.kind is ProbeKind.HTTPS:
                    await writer.start_tls(_create_tls_context())
                writer.write(f"GET {probe.path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n".encode())
                response = await reader.read(1024)
        except TimeoutError:
            has_reached_listener = writer is not None or self._read_accept_queue(probe.port)
            return self._report_silence(target) if has_reached_listener else _UNKNOWN
        except OSError:
            if self._read_accept_queue(probe.port) is None:
                return LivenessResult(LivenessVerdict.ERROR, f"nothing listens on port {probe.port}")
            return _UNKNOWN
        finally:
            if writer is not None:
                writer.transport.abort()
        if error := _SERVER_ERROR.match(response):
            return LivenessResult(LivenessVerdict.ERROR, f"{target} returned HTTP {error[1].decode()}")
        return _ALIVE

    async def _probe_accept_queue(self, probe: Probe) -> LivenessResult:
        """Check that a proxy accepts its waiting connections. A request would test the backend too."""
        previous = 0
        for _ in range(_QUEUE_SAMPLES):
            waiting = self._read_accept_queue(probe.port)
            if waiting is None:
                return _UNKNOWN
            if waiting == 0 or waiting < previous:
                return _ALIVE
            previous = waiting
            await asyncio.sleep(self._timeout_seconds / _QUEUE_SAMPLES)
        return self._report_silence(f"port {probe.port}")

    async def _probe_cri(self, probe: Probe) -> LivenessResult:
        path = self._paths.resolve(probe.path)
        async with grpc.aio.insecure_channel(f"unix:{path}", CRI_CHANNEL_OPTIONS) as channel:
            try:
                version: Any = channel.unary_unary(CRI_VERSION)
                await version(b"", timeout=self._timeout_seconds)
            except grpc.aio.AioRpcError as error:
                is_silent = error.code() is grpc.StatusCode.DEADLINE_EXCEEDED or _has_full_accept_queue(path)
                return self._report_silence(probe.path) if is_silent else _UNKNOWN
        return _ALIVE

    def _report_silence(self, target: str) -> LivenessResult:
        return LivenessResult(LivenessVerdict.SILENT, f"{target} did not respond within {self._timeout_seconds:g} s")

    def _read_accept_queue(self, port: int) -> int | None:
        """Return how many connections to a TCP port wait to be accepted, or None if nothing listens on the port."""
        lengths = []
        for table in ("net/tcp", "net/tcp6"):
            with suppress(FileNotFoundError), (self._proc / table).open() as lines:
                lines.readline()
                for line in lines:
                    _, address, _, state, queues, *_ = line.split()
                    if state != _LISTEN_STATE:
                        break  # listeners come first, and a busy node has very many other sockets
                    if address.endswith(f":{port:04X}"):
                        lengths.append(int(queues.partition(":")[2], 16))
        return max(lengths, default=None)

    def _is_defragmenting(self) -> bool:
        """Return whether etcd is writing a new database file. This also finds a defragmentation that a user started."""
        copies = self._paths.resolve(ETCD_DATABASE).parent.glob("db.tmp*")
        return any(abs(time.time() - path.stat().st_mtime) < MAX_DEFRAGMENTATION_IDLE_SECONDS for path in copies)


def _create_tls_context() -> ssl.SSLContext:
    """Accept any certificate, like the kubelet's probes. The request is local and carries no credentials."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


def _has_full_accept_queue(path: Path) -> bool:
    """Return whether a Unix socket has a listener that cannot queue another connection."""
    with socket.socket(socket.AF_UNIX) as client:
        client.setblocking(False)
        try:
            client.connect(str(path))
        except OSError as error:
            return isinstance(error, BlockingIOError)
    return False
