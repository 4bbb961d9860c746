"""A standalone load generator that continuously lists, watches and writes ConfigMaps, so that it can run on servers.

It reads one line of JSON from standard input: `servers` (name to HTTPS URL), `authority`, `certificate` and `key`
(PEM), and `seconds`. It exits as soon as standard input is closed.

It prints one JSON object with statistics by server and workload. The namespace `busy` must exist.

The latency of a write includes all retries, because that is how long a user waits.
"""

from __future__ import annotations

import http.client
import json
import os
import ssl
import sys
import tempfile
import threading
import time
from typing import Any
from urllib.parse import urlsplit

PATH = "/api/v1/namespaces/busy/configmaps"
TIMEOUT_SECONDS = 10.0
PAUSE_SECONDS = 0.2


class ApiServerClient:
    """An HTTPS client for one API server, which either reuses one connection or opens one per request."""

    def __init__(self, url: str, context: ssl.SSLContext, keep_alive: bool) -> None:
        self._url, self._context, self._keep_alive = urlsplit(url), context, keep_alive
        self._connection: http.client.HTTPSConnection | None = None

    def request_json(self, method: str, path: str, content: Any = None) -> Any:
        """Send a request and return the parsed response. Raises OSError or HTTPException, also for an error status."""
        connection = self._connection or self.connect()
        self._connection = None
        headers = {"Content-Type": "application/json"}
        try:
            connection.request(method, path, None if content is None else json.dumps(content), headers)
            response = connection.getresponse()
            body = response.read()
            if response.status >= 300:
                raise OSError(f"{response.status} {body[:120].decode(errors='replace')}")
        except BaseException:
            connection.close()
            raise
        if self._keep_alive:
            self._connection = connection
        else:
            connection.close()
        return json.loads(body)

    def close(self) -> None:
        """Close the connection that is kept for the next request."""
        if self._connection is not None:
            self._connection.close()

    def connect(self) -> http.client.HTTPSConnection:
        return http.client.HTTPSConnection(
            str(self._url.hostname), self._url.port, timeout=TIMEOUT_SECONDS, context=self._context
        )


class RequestStats:
    """Statistics of one workload.

    `worst` is the longest wait, `tries` is the highest number of attempts, and `errors` lists the time and error of
    each failed attempt.
    """

    def __init__(self, start_time: float) -> None:
        self._start_time = start_time
        self.done, self.worst, self.errors = 0, 0.0, list[tuple[float, str]]()
        self.tries, self._failed = 0, 0

    def fail(self, error: Exception) -> None:
        self._failed += 1
        self.errors.append((round(time.monotonic() - self._start_time, 1), f"{type(error).__name__}: {error}"[:200]))

    def succeed(self, since: float) -> None:
        self.done += 1
        self.tries, self._failed = max(self.tries, self._failed + 1), 0
        self.worst = max(self.worst, time.monotonic() - since)

    def as_json(self) -> dict[str, Any]:
        return {
            "done": self.done,
            "worst": round(self.worst, 2),
            "failed": len(self.errors),
            "tries": self.tries,
            "errors": self.errors[:12],
        }


def write_config_maps(client: ApiServerClient, stats: RequestStats, name: str, end: float) -> None:
    """Create ConfigMaps one after another until `end`, retrying on errors."""
    count = 0
    while time.monotonic() < end:
        count += 1
        content = {"metadata": {"name": f"{name}-{count}"}, "data": {"written": str(time.time())}}
        since = time.monotonic()
        while True:
            try:
                client.request_json("POST", PATH, content)
            except (OSError, http.client.HTTPException) as error:
                if str(error).startswith("409"):  # the previous attempt succeeded after all
                    break
                stats.fail(error)
                time.sleep(0.05)
                if time.monotonic() > end + 3 * TIMEOUT_SECONDS:
                    break
            else:
                break
        stats.succeed(since)
        time.sleep(PAUSE_SECONDS)


def list_config_maps(client: ApiServerClient, stats: RequestStats, name: str, end: float) -> None:
    """List ConfigMaps repeatedly until `end`, as controllers do at startup."""
    while time.monotonic() < end:
        since = time.monotonic()
        try:
            client.request_json("GET", f"{PATH}?limit=50")
        except (OSError, http.client.HTTPException) as error:
            stats.fail(error)
        else:
            stats.succeed(since)
        time.sleep(PAUSE_SECONDS)


def watch_config_maps(client: ApiServerClient, stats: RequestStats, name: str, end: float) -> None:
    """Watch ConfigMaps until `end`. `worst` records the longest gap between events."""
    last = time.monotonic()
    while time.monotonic() < end:
        connection = client.connect()
        try:
            connection.request("GET", f"{PATH}?watch=1&timeoutSeconds=300")
            response = connection.getresponse()
            while time.monotonic() < end and response.readline():
                stats.succeed(last)
                last = time.monotonic()
        except (OSError, http.client.HTTPException) as error:
            stats.fail(error)
            time.sleep(0.05)
        finally:
            connection.close()


WORKLOADS = {
    "write": (write_config_maps, False),
    "write kept": (write_config_maps, True),
    "list": (list_config_maps, False),
    "watch": (watch_config_maps, False),
}


def build_tls_context(config: dict[str, Any]) -> ssl.SSLContext:
    """Build a client TLS context from the PEM values in the configuration."""
    ssl_context = ssl.create_default_context(cadata=config["authority"])
    with tempfile.NamedTemporaryFile("w") as file:
        file.write(config["certificate"] + config["key"])
        file.flush()
        ssl_context.load_cert_chain(file.name)
    return ssl_context


def exit_on_stdin_close() -> None:
    """Exit the process as soon as standard input is closed."""
    os.read(sys.stdin.fileno(), 1)
    os._exit(1)


def main() -> None:
    """Run all workloads against all servers and print the statistics."""
    config = json.loads(sys.stdin.readline())
    threading.Thread(target=exit_on_stdin_close, daemon=True).start()
    tls_context, start_time = build_tls_context(config), time.monotonic()
    end, run = start_time + config["seconds"], str(int(time.time()))
    results: dict[str, dict[str, RequestStats]] = {}
    threads = []
    for number, (server, url) in enumerate(config["servers"].items()):
        for index, (workload, (work, keep_alive)) in enumerate(WORKLOADS.items()):
            stats = results.setdefault(server, {})[workload] = RequestStats(start_time)
            name = f"{config.get('name', 'client')}-{run}-{number}-{index}"
            threads.append(
                threading.Thread(target=work, args=(ApiServerClient(url, tls_context, keep_alive), stats, name, end))
            )
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    print(
        json.dumps(
            {
                server: {workload: workload_stats.as_json() for workload, workload_stats in kinds.items()}
                for server, kinds in results.items()
            }
        )
    )


if __name__ == "__main__":
    main()
