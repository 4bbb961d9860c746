"""Runs short Docker SDK calls on a bounded thread pool, with a deadline per call and translated errors.

The API version is negotiated on the first call, and again after the Engine was unreachable.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, TypeVar

import docker.errors
import requests
from docker.api.client import APIClient
from docker.utils import version_lt

from fairlead_agent.runtime.closing_client import ClosingApiClient
from fairlead_agent.runtime.errors import build_api_failure, build_timeout_failure, build_unreachable_failure
from fairlead_agent.timeouts import scale_timeout

CALL_TIMEOUT_SECONDS = 30
"""The longest wait for data from the Engine in a short call. Creating a container takes seconds on a slow disk."""
MAX_API_VERSION = "1.56"
"""The newest API version that is tested.

Newer Engines also support it, so upgrading Docker on a node does not change the responses that a running agent gets.
"""

Result = TypeVar("Result")


class EngineClient:
    """An asyncio wrapper that runs blocking Docker SDK calls on a thread pool.

    `seconds` is the socket timeout, unless the server is overloaded. `threads` limits the concurrent calls.
    """

    def __init__(self, base_url: str, seconds: int, threads: int, name: str = "docker") -> None:
        self.base_url = base_url
        self.seconds = seconds
        self._threads = threads
        self._pool = ThreadPoolExecutor(threads, thread_name_prefix=name)
        self._lock = threading.Lock()
        self._client: APIClient | None = None

    def close(self) -> None:
        """Close the SDK client and shut down the thread pool."""
        self.disconnect()
        self._pool.shutdown(wait=False, cancel_futures=True)

    async def call(self, function: Callable[[APIClient], Result], extra_seconds: float = 0) -> Result:
        """Call `function` with the SDK client on the thread pool and return its result.

        The socket timeout is what frees a thread. The longer deadline here also covers the wait for a free thread,
        which is not the Engine's fault.
        """
        socket_seconds = round(scale_timeout(self.seconds))
        seconds = 4 * socket_seconds + extra_seconds
        try:
            async with asyncio.timeout(seconds):
                return await asyncio.get_running_loop().run_in_executor(
                    self._pool, self._call_blocking, function, socket_seconds
                )
        except TimeoutError:
            raise build_timeout_failure(f"no response within {seconds:.0f} s") from None

    def translate_error(self, error: Exception) -> Exception:
        """Convert a `docker` or `requests` exception to a RuntimeFailure, and return any other exception unchanged.

        After a connection error, the SDK client is discarded so that the next call creates a new one.
        """
        if isinstance(error, docker.errors.APIError):
            return build_api_failure(error.status_code, str(error.explanation or error))
        if isinstance(error, requests.RequestException | docker.errors.DockerException | OSError):
            self.disconnect()
            if isinstance(error, TimeoutError | requests.ReadTimeout):
                return build_timeout_failure(_describe_root_cause(error))
            return build_unreachable_failure(_describe_root_cause(error))
        return error

    def ensure_connected(self) -> APIClient:
        """Return the SDK client, creating it and negotiating the API version if necessary.

        Raises DockerException if the version must be negotiated and the Engine is unreachable.
        """
        with self._lock:
            if self._client is None:
                self._client = self._create_client("auto")
                if version_lt(MAX_API_VERSION, self._client.api_version):
                    self._client.close()
                    self._client = self._create_client(MAX_API_VERSION)
            return self._client

    def _create_client(self, version: str) -> APIClient:
        client = ClosingApiClient(self.base_url, version=version, timeout=self.seconds, max_pool_size=self._threads)
        # Otherwise every call looks for proxies and .netrc, which a local Engine does not need.
        client.trust_env = False
        return client

    def disconnect(self) -> None:
        """Close and discard the SDK client, so that the next call reconnects."""
        with self._lock:
            client = self._client
            self._client = None
        if client is not None:
            client.close()

    def _call_blocking(self, function: Callable[[APIClient], Result], socket_seconds: int) -> Result:
        """Call `function` with the SDK client and translate its errors. Runs on a pool thread."""
        try:
            client = self.ensure_connected()
            client.timeout = socket_seconds
            return function(client)
        except Exception as error:
            raise self.translate_error(error) from None


def open_response(client: APIClient, method: str, path: str, **options: Any) -> requests.Response:
    """Send a request to the Engine and return the streaming response. Raises RuntimeFailure for an error status.

    The SDK's own methods are avoided because some cannot close the socket and others leak it.
    """
    response = client.request(method, f"{client.base_url}/v{client.api_version}/{path}", stream=True, **options)
    if not response.ok:
        with response:
            raise build_api_failure(response.status_code, _read_error_message(response))
    return response


def _read_error_message(response: requests.Response) -> str:
    try:
        return str(response.json()["message"])
    except (ValueError, KeyError, TypeError):
        return response.text


def _describe_root_cause(error: Exception) -> str:
    """Return the message of the innermost exception. The wrappers from `requests` mean nothing to users."""
    while error.__context__ is not None and isinstance(error.__context__, Exception):
        error = error.__context__
    return getattr(error, "strerror", None) or str(error) or type(error).__name__
