"""An HTTP client for a server that listens only on the loopback interface of a container without a network."""

from __future__ import annotations

import asyncio
import ctypes
import os
import ssl
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import urllib3

from fairlead_agent.components.http_pools import describe_connection_error
from fairlead_agent.effects import HostFailure
from fairlead_agent.http_client import JSON_TYPE
from fairlead_agent.pod_network.namespace import CLONE_NEWNET
from fairlead_agent.verification.credentials import SandboxCredentials
from fairlead_agent.verification.tasks import LOCALHOST

TIMEOUT_SECONDS = 70.0
"""Longer than the API server's own request timeout."""
MAX_RESPONSE_BYTES = 32 * 1024 * 1024
_libc = ctypes.CDLL(None, use_errno=True)


class PrivateHttpClient:
    """Sends one request at a time from a thread that has entered a container's network namespace.

    With `credentials`, the client uses TLS and a bearer token.
    """

    def __init__(self, port: int, credentials: SandboxCredentials | None = None) -> None:
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="sandbox")
        self._headers = {"Authorization": f"Bearer {credentials.token}"} if credentials else {}
        self._pool = (
            urllib3.HTTPSConnectionPool(
                LOCALHOST, port, retries=False, cert_reqs="CERT_NONE", assert_fingerprint=credentials.fingerprint
            )
            if credentials
            else urllib3.HTTPConnectionPool(LOCALHOST, port, retries=False)
        )

    async def enter_network(self, pid: int) -> None:
        """Move the client into the network namespace of a process. Call this first. Raises `HostFailure`."""
        try:
            await asyncio.get_running_loop().run_in_executor(self._thread, _enter_network_namespace, pid)
        except OSError as error:
            raise HostFailure(
                f"cannot enter the network namespace of the temporary etcd: {error.strerror}. Run the agent's "
                "container with `--privileged --pid host`"
            ) from None

    async def request(
        self, method: str, target: str, body: bytes | None, content_type: str, accept: str = JSON_TYPE
    ) -> tuple[int, str]:
        """Send a request and return the status and body, or status 0 and the error if there was no response."""
        headers = self._headers | {"Content-Type": content_type, "Accept": accept}
        loop = asyncio.get_running_loop()
        return await loop.run_in_executor(self._thread, self._request_blocking, method, target, body, headers)

    def close(self) -> None:
        """Stop the thread and close the connection, which both keep the namespace alive."""
        self._thread.shutdown(wait=False, cancel_futures=True)
        self._pool.close()

    def _request_blocking(
        self, method: str, target: str, body: bytes | None, headers: dict[str, str]
    ) -> tuple[int, str]:
        try:
            response = self._pool.urlopen(
                method, target, body, headers, timeout=TIMEOUT_SECONDS, redirect=False, preload_content=False
            )
            content = response.read(MAX_RESPONSE_BYTES)
            if len(content) == MAX_RESPONSE_BYTES:
                response.close()
                return 0, f"the response is larger than {MAX_RESPONSE_BYTES} bytes"
            response.release_conn()
        except (urllib3.exceptions.HTTPError, ssl.SSLError, OSError) as error:
            return 0, describe_connection_error(error)
        return response.status, content.decode(errors="replace")


def _enter_network_namespace(pid: int) -> None:
    """Move the calling thread into the network namespace of a process. `os.setns` requires Python 3.12."""
    with Path(f"/proc/{pid}/ns/net").open("rb") as namespace:
        if _libc.setns(namespace.fileno(), CLONE_NEWNET):
            error_number = ctypes.get_errno()
            raise OSError(error_number, os.strerror(error_number))
