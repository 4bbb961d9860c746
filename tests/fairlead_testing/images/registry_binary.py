"""Provides the CNCF registry binary from the `fairlead images build` cache, and an HTTPS client for it."""

from __future__ import annotations

import http.client
import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from fairlead_testing.programs import extract_program
from fairlead_wire.security.channels import Credentials


def extract_registry_binary() -> Path:
    """Return the path of the registry binary."""
    return extract_program("registry", "bin/registry")


@contextmanager
def open_tls_context(directory: Path, credentials: Credentials) -> Iterator[ssl.SSLContext]:
    """Yield a client TLS context for the credentials. Without a key, it has no client certificate."""
    context = ssl.create_default_context(cadata=credentials.authority.decode())
    if credentials.key:
        directory.mkdir(parents=True, exist_ok=True)
        chain, key = directory / "chain", directory / "key"
        chain.write_bytes(credentials.chain)
        key.write_bytes(credentials.key)
        context.load_cert_chain(chain, key)
    yield context


def send_https_request(
    endpoint: str, context: ssl.SSLContext, method: str, path: str, *, body: bytes = b"", accept: str = "*/*"
) -> tuple[int, bytes]:
    """Send one request and return its status and body. Raises OSError if the TLS handshake fails."""
    host, _, port = endpoint.rpartition(":")
    connection = http.client.HTTPSConnection(host, int(port), context=context, timeout=10)
    try:
        connection.request(method, path, body or None, {"Accept": accept})
        response = connection.getresponse()
        return response.status, response.read()
    finally:
        connection.close()
