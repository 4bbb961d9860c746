"""Runs HAProxy on this machine, as a provider's load balancer that polls the health URL and never retries."""

from __future__ import annotations

import socket
import subprocess
import tempfile
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from fairlead_testing.lab.workloads import eventually
from fairlead_testing.packages import find_packaged_program
from fairlead_testing.ports import reserve_port

HEALTH_PATH = "/.well-known/fairlead/health"
HOST = "127.0.0.1"
_RUNNING = "2"
_CONFIG = """\
global
  nbthread 1
  maxconn 200
  stats socket {socket} level admin
listen site
  bind {host}:{port}
  mode http
  retries 0
  no option redispatch
  http-reuse never
  timeout connect 3s
  timeout client 30s
  timeout server 30s
  balance roundrobin
  option httpchk GET {path}
  default-server check inter 5s fall 3 rise 2
"""


@dataclass(frozen=True)
class HaProxy:
    """A running HAProxy that listens on `port` of `HOST`. The name of each backend server is its IP address."""

    port: int
    control_socket: Path

    def list_healthy(self) -> frozenset[str]:
        """Return the servers that get requests."""
        rows = [line.split() for line in self._send("show servers state site").splitlines()[2:] if line]
        return frozenset(row[3] for row in rows if row[5] == _RUNNING)

    def add_server(self, address: str) -> None:
        """Send requests to a server at once, until a health check fails."""
        assert not self._send(f"set server site/{address} state ready").strip()

    def remove_server(self, address: str) -> None:
        assert not self._send(f"set server site/{address} state maint").strip()

    def _send(self, command: str) -> str:
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(30)
            connection.connect(str(self.control_socket))
            connection.sendall(f"{command}\n".encode())
            with connection.makefile() as response:
                return response.read()


@contextmanager
def run_haproxy(
    addresses: Collection[str], spares: Collection[str], log: Path, server_port: int = 80
) -> Iterator[HaProxy]:
    """Balance requests over `addresses`. The `spares` can be added later. `log` records each change of health."""
    program = find_packaged_program("haproxy")
    with tempfile.TemporaryDirectory(dir="/tmp") as directory, log.open("a") as output:
        proxy = HaProxy(reserve_port(), Path(directory, "control"))
        lines = [_CONFIG.format(socket=proxy.control_socket, host=HOST, port=proxy.port, path=HEALTH_PATH)]
        lines += [f"  server {address} {address}:{server_port}\n" for address in addresses]
        lines += [f"  server {address} {address}:{server_port} disabled\n" for address in spares]
        config = Path(directory, "haproxy.cfg")
        config.write_text("".join(lines))
        with subprocess.Popen([program, "-db", "-f", config], stdout=output, stderr=output) as process:
            try:
                eventually(lambda: process.poll() is not None or proxy.control_socket.exists(), "HAProxy has started")
                assert process.poll() is None, log.read_text()
                yield proxy
            finally:
                process.kill()
