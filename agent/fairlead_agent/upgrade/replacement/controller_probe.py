"""Tests whether the controller on this server responds to a request, with only the standard library.

gRPC's own threads accept connections and complete TLS handshakes, even while the controller's event loop hangs. Only
the event loop rejects an unknown method, so the probe calls one. The enrollment port requires no client certificate.
"""

from __future__ import annotations

import argparse
import json
import socket
import sqlite3
import ssl
import struct
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

TIMEOUT_SECONDS = 10.0
_MAX_FRAMES = 10  # a few frames with settings precede the response
_LOOPBACK_BY_WILDCARD = {"0.0.0.0": "127.0.0.1", "::": "127.0.0.1"}  # noqa: S104 (gRPC binds both IP versions)
_REQUEST_HEADERS = {
    b":method": b"POST",
    b":scheme": b"https",
    b":path": b"/fairlead.Updater/Probe",
    b":authority": b"controller",
    b"content-type": b"application/grpc",
    b"te": b"trailers",
}
# HTTP/2 (RFC 9113)
_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
_FRAME_HEADER = struct.Struct("!xHBBI")  # length (at most 16 KiB), type, flags and stream
_HEADERS = 1
_SETTINGS = 4
_END_STREAM_AND_HEADERS = 5


def is_responding(command: Sequence[str]) -> bool:
    """Return whether the controller that was started with these arguments responds."""
    try:
        return _call_unknown_method(_find_enrollment_address(command))
    except (OSError, sqlite3.Error, struct.error):
        return False


def _find_enrollment_address(command: Sequence[str]) -> tuple[str, int]:
    parser = argparse.ArgumentParser(add_help=False, allow_abbrev=False)
    parser.add_argument("--data", type=Path, default="/var/lib/fairlead-controller")
    parser.add_argument("--listen", default="127.0.0.1")
    parser.add_argument("--enroll-port", "--enrol-port", type=int)
    options, _ = parser.parse_known_args(command)
    host = options.listen.strip("[]")
    return _LOOPBACK_BY_WILDCARD.get(host, host), options.enroll_port or _read_stored_port(options.data / "fairlead.db")


def _read_stored_port(database: Path) -> int:
    """Return the fleet's enrollment port. Behind a load balancer, it can differ from the endpoint's port."""
    with closing(sqlite3.connect(f"{database.absolute().as_uri()}?mode=ro", uri=True)) as connection:
        connection.row_factory = sqlite3.Row
        fleet = dict(connection.execute("SELECT * FROM fleet").fetchone())
    ports = json.loads(fleet.get("addresses_json") or "{}").get("listen_ports")
    return int(ports[0] if ports else fleet["enrolment_endpoint"].rpartition(":")[2])


def _call_unknown_method(address: tuple[str, int]) -> bool:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE  # the connection is local, and carries no data
    context.set_alpn_protocols(["h2"])
    with (
        socket.create_connection(address, TIMEOUT_SECONDS) as connection,
        context.wrap_socket(connection) as tls,
        tls.makefile("rb") as response,
    ):
        tls.sendall(_encode_request())
        for _ in range(_MAX_FRAMES):
            length, frame_type, _, _ = _FRAME_HEADER.unpack(response.read(_FRAME_HEADER.size))
            if frame_type == _HEADERS:
                return True
            response.read(length)
    return False


def _encode_request() -> bytes:
    # Each header is a literal without indexing (RFC 7541).
    headers = b"".join(bytes([0, len(name), *name, len(value), *value]) for name, value in _REQUEST_HEADERS.items())
    settings = _FRAME_HEADER.pack(0, _SETTINGS, 0, 0)
    return _PREFACE + settings + _FRAME_HEADER.pack(len(headers), _HEADERS, _END_STREAM_AND_HEADERS, 1) + headers
