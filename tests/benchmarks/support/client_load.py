"""Client load during an upgrade: API requests that are retried once, and HTTP requests that are never retried."""

from __future__ import annotations

import http.client
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from uuid import uuid4

from fairlead_testing.lab.busy_client import ApiServerClient
from fairlead_testing.lab.busy_cluster import PROXY
from fairlead_testing.lab.server_network import enter_server_network

NAMESPACE = "busy"
CONFIG_MAPS = f"/api/v1/namespaces/{NAMESPACE}/configmaps"
PAUSE_SECONDS, PAGE_TIMEOUT_SECONDS = 0.2, 5.0
RETRY_DELAY_SECONDS = 1.0
"""The delay before the only retry, as in client-go."""
_REQUEST_ERRORS = (OSError, http.client.HTTPException)


@dataclass
class RequestCounts:
    """The outcomes of one kind of request. `failures` has the time and the last error of each failed request."""

    succeeded: int = 0
    retried: int = 0
    failures: list[str] = field(default_factory=list)

    def send(self, request: Callable[[], object], retries: int) -> bool:
        """Send a request, record its outcome and return whether it succeeded."""
        for attempt in range(retries + 1):
            if attempt:
                self.retried += 1
                time.sleep(RETRY_DELAY_SECONDS)
            try:
                request()
            except _REQUEST_ERRORS as error:
                failure = f"{time.strftime('%H:%M:%S')} {error!r}"
            else:
                self.succeeded += 1
                return True
        self.failures.append(failure)
        return False


@dataclass
class LoadResults:
    """The outcomes of all requests. `written` has the names of the ConfigMaps whose creation was acknowledged."""

    api: RequestCounts = field(default_factory=RequestCounts)
    pages: RequestCounts = field(default_factory=RequestCounts)
    written: list[str] = field(default_factory=list)


@contextmanager
def run_load(node: str, tls_context: ssl.SSLContext, service_address: str) -> Iterator[LoadResults]:
    """Send requests from a server to its api-proxy and to a Service for the duration of the block."""
    results, stop = LoadResults(), threading.Event()
    client = ApiServerClient(PROXY["api-proxy"], tls_context, keep_alive=True)

    def write_and_list() -> None:
        name = f"written-{uuid4().hex}"
        if results.api.send(lambda: _create_config_map(client, name), retries=1):
            results.written.append(name)
        results.api.send(lambda: client.request_json("GET", f"{CONFIG_MAPS}?limit=20"), retries=1)

    def repeat(step: Callable[[], object]) -> None:
        enter_server_network(node)
        while not stop.wait(PAUSE_SECONDS):
            step()

    steps = (write_and_list, lambda: results.pages.send(lambda: _fetch_page(service_address), retries=0))
    with closing(client), ThreadPoolExecutor(len(steps)) as pool:
        workers = [pool.submit(repeat, step) for step in steps]
        try:
            yield results
        finally:
            stop.set()
        for worker in workers:
            worker.result()


def _create_config_map(client: ApiServerClient, name: str) -> None:
    try:
        client.request_json("POST", CONFIG_MAPS, {"metadata": {"name": name}})
    except OSError as error:
        if not str(error).startswith("409"):  # After a conflict, the first attempt has succeeded.
            raise


def _fetch_page(address: str) -> None:
    connection = http.client.HTTPConnection(address, timeout=PAGE_TIMEOUT_SECONDS)
    try:
        connection.request("GET", "/")
        response = connection.getresponse()
        response.read()
        if response.status != http.client.OK:
            raise OSError(f"HTTP {response.status}")
    finally:
        connection.close()
