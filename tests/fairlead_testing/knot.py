"""Runs Knot DNS, an authoritative server that accepts RFC 2136 updates signed with a TSIG key."""

from __future__ import annotations

import base64
import secrets
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

import dns.exception
import dns.message
import dns.query

from fairlead_testing.packages import find_packaged_program
from fairlead_testing.ports import reserve_port

_START_SECONDS = 30
_QUERY_SECONDS = 5
_CONFIG = """\
server:
  rundir: "{run_directory}"
  listen: "{host}@{port}"
  udp-workers: 1
  tcp-workers: 1
  background-workers: 1
log:
  - target: stderr
    any: info
database:
  storage: "{directory}"
key:
  - id: writer
    algorithm: hmac-sha256
    secret: {secret}
  - id: reader
    algorithm: hmac-sha256
    secret: {secret}
acl:
  - id: write
    key: writer
    action: update
  - id: read
    key: reader
    action: query
zone:
  - domain: {zone}
    file: "{directory}/zone"
    zonefile-sync: -1
    journal-content: none
    acl: [write, read]
"""


class Knot:
    """A running server. `credentials` and `read_only_credentials` are files for `--provider rfc2136`."""

    def __init__(self, process: subprocess.Popen, host: str, port: int, secret: str, names: Sequence[str]) -> None:
        self.host = host
        self.port = port
        server = f"[{host}]" if ":" in host else host
        self.credentials = f"server = {server}:{port}\nkey_name = writer\nsecret = {secret}\n"
        self.read_only_credentials = self.credentials.replace("= writer", "= reader")
        self._process = process
        self._names = names
        self._paused_answers: dict[str, tuple[set[str], int]] = {}

    def query(self, name: str) -> tuple[set[str], int]:
        """Return a name's IPv4 and IPv6 addresses and their longest TTL, which is 0 without an address.

        During a pause, the names in `records` keep their answers, as on a provider's other name servers.
        """
        if paused := self._paused_answers.get(name):
            return set(paused[0]), paused[1]
        rrsets = [rrset for kind in ("A", "AAAA") for rrset in self._ask(name, kind) if rrset.rdtype.name == kind]
        return {record.address for rrset in rrsets for record in rrset}, max((r.ttl for r in rrsets), default=0)

    def pause(self) -> None:
        """Stop responding. The kernel still queues requests, and the server processes them after `resume`."""
        self._paused_answers = {name: self.query(name) for name in self._names}
        self._process.send_signal(signal.SIGSTOP)

    def resume(self) -> None:
        self._process.send_signal(signal.SIGCONT)
        self._paused_answers = {}

    def wait_for_zone(self, zone: str, log: Path) -> None:
        deadline = time.monotonic() + _START_SECONDS
        while self._process.poll() is None and time.monotonic() < deadline:
            with suppress(OSError, EOFError, dns.exception.Timeout):
                if self._ask(zone, "SOA"):
                    return
            time.sleep(0.02)
        raise RuntimeError(f"Knot did not load the zone {zone}:\n{log.read_text()}")

    def _ask(self, name: str, kind: str):
        return dns.query.tcp(dns.message.make_query(name, kind), self.host, _QUERY_SECONDS, self.port).answer


@contextmanager
def run_knot(
    host: str, directory: Path, zone: str, records: Mapping[str, Sequence[str]], ttl: int = 60, port: int = 0
) -> Iterator[Knot]:
    """Serve `zone` at the IP address `host`. With port 0, the server listens on a free port.

    `records` maps full names to IP addresses, or to other records such as `CNAME example.test.`.
    """
    program = find_packaged_program("knotd")
    port = port or reserve_port()
    secret = base64.b64encode(secrets.token_bytes(32)).decode()
    directory.mkdir(parents=True, exist_ok=True)
    lines = [f"$TTL {ttl}", f"{zone}. SOA ns.invalid. admin.invalid. 1 3600 600 86400 {ttl}", f"{zone}. NS ns.invalid."]
    lines += [f"{name}. {_format_record(value)}" for name, values in records.items() for value in values]
    (directory / "zone").write_text("\n".join(lines) + "\n")
    config = directory / "knot.conf"
    log = directory / "knot.log"
    # The path of the control socket must be short.
    with tempfile.TemporaryDirectory(dir="/tmp") as run_directory, log.open("a") as output:
        settings = {"host": host, "port": port, "zone": zone, "secret": secret}
        config.write_text(_CONFIG.format(run_directory=run_directory, directory=directory, **settings))
        with subprocess.Popen([program, "--config", config], stdout=output, stderr=output) as process:
            try:
                knot = Knot(process, host, port, secret, list(records))
                knot.wait_for_zone(zone, log)
                yield knot
            finally:
                process.kill()


def _format_record(value: str) -> str:
    if " " in value:
        return value
    return f"AAAA {value}" if ":" in value else f"A {value}"
