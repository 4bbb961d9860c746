"""Presents a credential of the lab's own cluster to the components that verify it."""

from __future__ import annotations

import http.client
import ssl
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass, field
from tempfile import NamedTemporaryFile

from fairlead_testing.lab.server_network import enter_server_network


@dataclass(frozen=True)
class Endpoint:
    """An HTTPS path that requires authentication, and the lab server from which it is requested."""

    node: str
    address: str
    port: int
    path: str


@dataclass(frozen=True)
class Credential:
    """A client certificate with its key as PEM, and request headers such as a bearer token."""

    pem: str = ""
    headers: Mapping[str, str] = field(default_factory=dict)

    def is_accepted_by(self, endpoint: Endpoint) -> bool:
        """Return whether the endpoint serves the request. Raises `OSError` if it is unreachable."""
        with ThreadPoolExecutor(1) as pool:
            return pool.submit(self._send_request, endpoint).result()

    def _send_request(self, endpoint: Endpoint) -> bool:
        enter_server_network(endpoint.node)
        # The server is not verified, so that a refusal can only be caused by the client's credential.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        if self.pem:
            with NamedTemporaryFile("w") as file:
                file.write(self.pem)
                file.flush()
                context.load_cert_chain(file.name)
        with closing(
            http.client.HTTPSConnection(endpoint.address, endpoint.port, timeout=20, context=context)
        ) as client:
            try:
                client.request("GET", endpoint.path, headers=dict(self.headers))
                status = client.getresponse().status
            except (ssl.SSLError, ConnectionResetError, BrokenPipeError):  # etcd refuses in the TLS handshake.
                return False
        assert status in (200, 401, 403), f"{endpoint} returned HTTP {status}"
        return status == http.client.OK
