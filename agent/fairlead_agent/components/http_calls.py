"""An asynchronous HTTP client for one API on this node, backed by its own threads."""

from __future__ import annotations

import asyncio
import ssl
from concurrent.futures import ThreadPoolExecutor

import urllib3

from fairlead_agent.components.http_pools import Endpoint, HttpPools, MissingFile, describe_connection_error
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.timeouts import scale_timeout

TIMEOUT_SECONDS = 10.0
THREADS = 4


class HttpCalls:
    """Sends HTTP requests to one local endpoint from a thread pool. `name` is the prefix of the thread names."""

    def __init__(
        self,
        endpoint: Endpoint,
        paths: HostPaths | None,
        name: str,
        threads: int = THREADS,
        timeout_seconds: float = TIMEOUT_SECONDS,
    ) -> None:
        self._endpoint = endpoint
        self._pools = HttpPools(paths)
        self._timeout_seconds = timeout_seconds
        self._threads = ThreadPoolExecutor(threads, thread_name_prefix=name)

    async def request(
        self, method: str, target: str, body: bytes | None, content_type: str, accept: str = "application/json"
    ) -> tuple[int, str]:
        """Send a request and return the status and body, or status 0 and the error if there was no response."""
        loop = asyncio.get_running_loop()
        headers = {"Content-Type": content_type, "Accept": accept}
        seconds = scale_timeout(self._timeout_seconds)
        return await loop.run_in_executor(self._threads, self._request_blocking, method, target, body, headers, seconds)

    def close(self) -> None:
        """Stop the threads and close all connections."""
        self._threads.shutdown(wait=False, cancel_futures=True)
        self._pools.close()

    def _request_blocking(
        self, method: str, target: str, body: bytes | None, headers: dict[str, str], seconds: float
    ) -> tuple[int, str]:
        """Send an HTTP request on the current thread, and return the status and body."""
        timeout = urllib3.Timeout(total=seconds)
        try:
            pool = self._pools.get_pool(self._endpoint)
            response = pool.request(method, target, body=body, headers=headers, timeout=timeout, redirect=False)
        except MissingFile as missing:
            return 0, f"{missing} does not exist yet"
        except (urllib3.exceptions.HTTPError, ssl.SSLError, OSError) as error:
            return 0, describe_connection_error(error)
        return response.status, response.data.decode(errors="replace")
