"""The CLI's client for the Kubernetes API.

A request that gets no valid response is repeated at the first API server that responds, so callers send only
idempotent requests. Each thread keeps its own connection.
"""

from __future__ import annotations

import json
import secrets
import ssl
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing
from dataclasses import dataclass, field
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException, HTTPResponse
from math import inf
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from urllib.parse import urlsplit

from cryptography.hazmat.primitives import serialization

from fairlead_cli.kubeconfigs.api_server_probe import find_responding
from fairlead_cli.kubeconfigs.routes import API_SERVER_PORT
from fairlead_wire.errors import FairleadError, Unreachable
from fairlead_wire.util.happy_eyeballs import create_connection

TIMEOUT_SECONDS = 15.0
PATIENCE_SECONDS = 60.0
"""Longer than the election of a new etcd leader, or the restart of an API server."""
RETRY_SECONDS = 1.0
MAX_LINE_BYTES = 1 << 20

Document = dict[str, Any]


class ApiError(FairleadError):
    """The API server has rejected a request with the HTTP status `status`."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(f"Kubernetes refused a request: {message.rstrip('.')}.", "Run `fairlead why` for the cause.")
        self.status = status
        self.cause = message.rstrip(".")


@dataclass(frozen=True)
class ApiAccess:
    """The `cluster` entries of a kubeconfig, with PEM certificates and a key. `renew_at` is a Unix time."""

    servers: Mapping[str, Mapping[str, Any]]
    ca_bundle: str
    certificate: str
    key: str = field(repr=False)
    renew_at: float = inf


class ApiClient:
    """Sends requests to one cluster. `renew` returns a new certificate, and runs only in the creating thread."""

    def __init__(self, access: ApiAccess, renew: Callable[[], ApiAccess] | None = None) -> None:
        self.access = access
        self._renew = renew
        self._owner = threading.current_thread()
        self._tls = _create_tls_context(access)
        self._server: Mapping[str, Any] | None = None
        self._local = threading.local()

    def find_server(self) -> Mapping[str, Any]:
        """Return the `cluster` entry of an API server that responds. Raises `ConnectionError`."""
        server = self._server or find_responding(self.access.servers.values(), self.access.ca_bundle)
        if server is None:
            raise ConnectionError("no API server responds")
        self._server = server
        return server

    def get(self, path: str, patience: float = PATIENCE_SECONDS) -> Document | None:
        """Return the object or the list at a path, or None if it does not exist."""
        try:
            return self.send("GET", path, patience=patience)
        except ApiError as error:
            if error.status != HTTPStatus.NOT_FOUND:
                raise
            return None

    def send(
        self,
        method: str,
        path: str,
        body: object = None,
        content_type: str = "application/json",
        patience: float = PATIENCE_SECONDS,
        before_attempt: Callable[[], None] = lambda: None,
    ) -> Document:
        """Send a request and return the response. Raises `ApiError`, or `Unreachable` after `patience` seconds."""
        deadline = time.monotonic() + patience
        while True:
            self._renew_if_due()
            before_attempt()
            try:
                return self._send_once(method, path, None if body is None else json.dumps(body).encode(), content_type)
            except (OSError, HTTPException, ValueError) as error:
                self._server = None
                self.close()
                if time.monotonic() >= deadline:
                    raise Unreachable(
                        f"Cannot reach the cluster's API server: {error}.",
                        f"Check that this machine can connect to TCP port {API_SERVER_PORT} of the servers.",
                    ) from None
                time.sleep(RETRY_SECONDS)

    def read_lines(self, path: str, timeout: float | None = TIMEOUT_SECONDS) -> Iterator[str]:
        """Yield the lines of a log. Raises `ApiError`, `OSError` or `HTTPException`."""
        with closing(self._connect(timeout)) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            _check_status(response)
            while line := response.readline(MAX_LINE_BYTES):
                yield line.decode(errors="replace").rstrip("\r\n")

    def close(self) -> None:
        """Close this thread's connection."""
        if connection := getattr(self._local, "connection", None):
            connection.close()

    def _send_once(self, method: str, path: str, body: bytes | None, content_type: str) -> Document:
        local = self._local
        if getattr(local, "tls", None) is not self._tls or local.connection.sock is None:
            self.close()
            tls = self._tls
            local.connection = self._connect(TIMEOUT_SECONDS)
            local.tls = tls
        local.connection.request(method, path, body, {"Content-Type": content_type, "Accept": "application/json"})
        response = local.connection.getresponse()
        if response.status == HTTPStatus.TOO_MANY_REQUESTS or response.status >= HTTPStatus.INTERNAL_SERVER_ERROR:
            raise HTTPException(_read_failure(response))
        _check_status(response)
        document: Document = json.load(response)
        return document

    def _connect(self, timeout: float | None) -> HTTPConnection:
        server = self.find_server()
        url = urlsplit(str(server["server"]))
        host = str(url.hostname)
        connection = HTTPConnection(host, url.port)
        with create_connection((host, url.port or 443), TIMEOUT_SECONDS) as plain:
            connection.sock = self._tls.wrap_socket(plain, server_hostname=server.get("tls-server-name") or host)
        connection.sock.settimeout(timeout)
        return connection

    def _renew_if_due(self) -> None:
        if self._renew and time.time() >= self.access.renew_at and threading.current_thread() is self._owner:
            self.access = self._renew()
            self._tls = _create_tls_context(self.access)


def _check_status(response: HTTPResponse) -> None:
    if response.status >= HTTPStatus.MULTIPLE_CHOICES:
        raise ApiError(response.status, _read_failure(response))


def _read_failure(response: HTTPResponse) -> str:
    try:
        return str(json.loads(response.read())["message"])
    except (ValueError, LookupError, TypeError):
        return f"status {response.status}"


def _create_tls_context(access: ApiAccess) -> ssl.SSLContext:
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.load_verify_locations(cadata=access.ca_bundle)
    # Python loads a key only from a file. The password of this file exists only in memory.
    password = secrets.token_hex().encode()
    encrypted = serialization.load_pem_private_key(access.key.encode(), None).private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.BestAvailableEncryption(password)
    )
    with TemporaryDirectory(prefix="fairlead-") as directory:
        path = Path(directory, "client.pem")
        path.write_bytes(f"{access.certificate}\n".encode() + encrypted)
        tls.load_cert_chain(path, password=password)
    return tls
