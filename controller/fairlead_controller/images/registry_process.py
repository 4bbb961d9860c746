"""Runs the image registry as a child process that always exits with the controller.

The registry is *starting* until it presents the certificate that was issued for this start. Comparing the certificate
ensures that another program on the same port is never announced. The registry is then *ready* until it exits or needs a
new certificate, which it reads only at startup. A requested restart is immediate. After an exit, the supervisor starts
the registry again. The request is cleared before the certificate is issued, so a request during a start causes another
restart.
"""

from __future__ import annotations

import asyncio
import contextlib
import http.client
import os
import ssl
import sys
import time
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import structlog

from fairlead_controller.images import exit_with_parent, registry_log
from fairlead_controller.images.registry_access import NodeCheck, serve_node_checks
from fairlead_controller.model.security.keys import BACKDATE_SECONDS
from fairlead_wire.errors import Unreachable
from fairlead_wire.images.registry_config import (
    NODE_CHECK_PATH,
    NODES_SOCKET_ENV,
    OPEN_REPOSITORY_ENV,
    RegistryFiles,
    build_registry_config,
)
from fairlead_wire.security.channels import Credentials
from fairlead_wire.util.memory_file import get_descriptor_path, open_memory_files

_log = structlog.get_logger(__name__)

WRAPPER_SCRIPT = Path(exit_with_parent.__file__).resolve()
START_TIMEOUT_SECONDS = 30.0
STOP_TIMEOUT_SECONDS = 3.0
POLL_INTERVAL_SECONDS = 0.1
HANDSHAKE_TIMEOUT_SECONDS = 5.0
# The registry's certificate is valid for a year (see `pki.fleet_ca`) and is renewed long before it expires.
RENEW_AFTER_SECONDS = 90 * 24 * 3600.0
CLOCK_CHECK_SECONDS = 30.0
# The controller's environment is not inherited, because REGISTRY_* variables would change the configuration.
ENVIRONMENT = {"OTEL_TRACES_EXPORTER": "none"}


@dataclass(frozen=True)
class RegistryProcessConfig:
    """The settings of the registry process.

    `program` is the CNCF registry binary, and `root` is its storage directory. It listens on `host` and `port`, and
    nodes reach it at `endpoint` ("HOST:PORT"). `credentials` returns new TLS credentials for each start. The registry
    serves the nodes whose IDs `is_enrolled` accepts. Any client may pull from `anonymous_repository` by digest.
    """

    program: Path
    root: Path
    host: str
    port: int
    endpoint: str
    credentials: Callable[[], Credentials]
    is_enrolled: NodeCheck
    anonymous_repository: str = ""


class RegistryProcess:
    """Runs the registry process, and restarts it when its certificate changes.

    `set_endpoint` is called with `config.endpoint` when the registry responds, and with "" when it exits. Before the
    first of these calls, `set_anonymous_pulls` is called with whether the registry serves clients without a
    certificate. Only the registry in Fairlead's own images does. `set_restricted` is then called with whether the
    program refuses the certificates of users and removed nodes.
    """

    def __init__(
        self,
        config: RegistryProcessConfig,
        set_endpoint: Callable[[str], None],
        set_anonymous_pulls: Callable[[bool], None] = lambda is_allowed: None,
        set_restricted: Callable[[bool], None] = lambda is_restricted: None,
    ) -> None:
        self._config = config
        self._set_endpoint = set_endpoint
        self._set_anonymous_pulls = set_anonymous_pulls
        self._set_restricted = set_restricted
        self._restart_due = asyncio.Event()

    def restart(self) -> None:
        """Restart the registry with new credentials. The registry reads its certificates only at startup."""
        self._restart_due.set()

    async def run(self) -> None:
        """Run the registry until canceled, and then stop it. Raises `Unreachable` or `OSError` if it fails."""
        async with serve_node_checks(self._config.is_enrolled) as nodes_socket:
            environment = ENVIRONMENT | {NODES_SOCKET_ENV: nodes_socket}
            if self._config.anonymous_repository:
                environment[OPEN_REPOSITORY_ENV] = self._config.anonymous_repository
            while True:
                await self._run_once(environment)
                _log.info("restarting the registry with a new certificate")

    async def _run_once(self, environment: Mapping[str, str]) -> None:
        """Run the registry until it needs a new certificate."""
        self._restart_due.clear()
        issued_at = time.time()
        credentials = self._config.credentials()
        async with self._start_process(credentials, environment) as process:
            readiness_task = asyncio.create_task(self._announce_when_ready(credentials))
            exit_task = asyncio.create_task(process.wait())
            renewal_task = asyncio.create_task(wait_for_renewal(issued_at, time.time))
            waits = (exit_task, renewal_task, asyncio.create_task(self._restart_due.wait()))
            try:
                await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
                if exit_task.done():
                    raise Unreachable(
                        f"The registry stopped with exit code {exit_task.result()}.",
                        "Check the registry's preceding lines in the controller's log.",
                    )
            finally:
                for task in (readiness_task, *waits):
                    task.cancel()
                await asyncio.wait([readiness_task, *waits])
                self._set_endpoint("")

    async def _announce_when_ready(self, credentials: Credentials) -> None:
        """Wait until the registry responds, then report its endpoint."""
        started_at = time.monotonic()
        address = (self._config.host, self._config.port)
        while not await _is_registry_serving(address, credentials):
            if time.monotonic() - started_at > START_TIMEOUT_SECONDS:
                _log.error("registry is not responding", at=f"{address[0]}:{address[1]}")
                started_at = time.monotonic()
            await asyncio.sleep(POLL_INTERVAL_SECONDS)
        is_served = partial(_is_served_anonymously, address, credentials.authority)
        self._set_anonymous_pulls(await is_served("/v2/"))
        self._set_restricted(await is_served(NODE_CHECK_PATH))
        _log.info("registry is ready", at=self._config.endpoint)
        self._set_endpoint(self._config.endpoint)

    @asynccontextmanager
    async def _start_process(
        self, credentials: Credentials, environment: Mapping[str, str]
    ) -> AsyncIterator[asyncio.subprocess.Process]:
        """Start the registry process and stop it at the end of the block. Raises `OSError`.

        The event loop's thread must start the process, because the parent-death signal is sent when the creating thread
        exits.
        """
        with open_memory_files(
            certificate=credentials.chain, key=credentials.key, authority=credentials.authority
        ) as files:
            paths = RegistryFiles(str(self._config.root), *(get_descriptor_path(files[name]) for name in files))
            document = build_registry_config(paths, _format_listen_address(self._config), os.urandom(16).hex())
            with open_memory_files(configuration=document) as config_files:
                process = await self._spawn_process(
                    config_files["configuration"], (*files.values(), *config_files.values()), environment
                )
        log_tasks = [
            asyncio.create_task(registry_log.forward_stream(stream)) for stream in (process.stdout, process.stderr)
        ]
        try:
            yield process
        finally:
            await _stop_process(process)
            await asyncio.wait(log_tasks, timeout=STOP_TIMEOUT_SECONDS)
            for task in log_tasks:
                task.cancel()

    async def _spawn_process(
        self, config_descriptor: int, descriptors: tuple[int, ...], environment: Mapping[str, str]
    ) -> asyncio.subprocess.Process:
        """Spawn the registry through the `exit_with_parent` wrapper."""
        arguments = [
            str(os.getpid()),
            str(self._config.program),
            "registry",
            "serve",
            get_descriptor_path(config_descriptor),
        ]
        return await asyncio.create_subprocess_exec(
            *(sys.executable, "-I", "-S", str(WRAPPER_SCRIPT), *arguments),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
            pass_fds=descriptors,
            env=environment,
            cwd="/",
            start_new_session=True,  # the controller handles Ctrl-C and stops the registry
        )


async def wait_for_renewal(issued_at: float, now: Callable[[], float]) -> None:
    """Wait until the registry's certificate is due, or is not yet valid because the clock was set back."""
    while -BACKDATE_SECONDS <= now() - issued_at < RENEW_AFTER_SECONDS:  # noqa: ASYNC110
        await asyncio.sleep(CLOCK_CHECK_SECONDS)  # the wall clock sends no notification


def _format_listen_address(config: RegistryProcessConfig) -> str:
    host = f"[{config.host}]" if ":" in config.host else config.host
    return f"{host}:{config.port}"


async def _is_registry_serving(address: tuple[str, int], credentials: Credentials) -> bool:
    """Return whether the server at the address presents this registry's certificate."""
    context = ssl.create_default_context(cadata=credentials.authority.decode())
    context.check_hostname = False  # the whole certificate is compared below
    expected_certificate = ssl.PEM_cert_to_DER_cert(credentials.chain.decode().partition(_PEM_END)[0] + _PEM_END)
    try:
        async with asyncio.timeout(HANDSHAKE_TIMEOUT_SECONDS):
            _, writer = await asyncio.open_connection(*_get_connect_address(address), ssl=context)
    except (OSError, ssl.SSLError, TimeoutError):
        return False
    try:
        return bool(writer.get_extra_info("ssl_object").getpeercert(binary_form=True) == expected_certificate)
    finally:
        writer.transport.abort()


async def _is_served_anonymously(address: tuple[str, int], ca_certificate: bytes, path: str) -> bool:
    """Return whether the registry serves a path to a client that has no certificate. A timeout is not a refusal."""
    while True:
        try:
            return await asyncio.to_thread(_request_anonymously, address, ca_certificate, path)
        except TimeoutError:
            _log.error("registry is not responding", at=f"{address[0]}:{address[1]}")


def _request_anonymously(address: tuple[str, int], ca_certificate: bytes, path: str) -> bool:
    """Return whether a request without a client certificate succeeds. Blocks, and raises `TimeoutError`."""
    context = ssl.create_default_context(cadata=ca_certificate.decode())
    context.check_hostname = False  # the whole certificate has just been compared
    connection = http.client.HTTPSConnection(
        *_get_connect_address(address), context=context, timeout=HANDSHAKE_TIMEOUT_SECONDS
    )
    try:
        connection.request("GET", path)
        return connection.getresponse().status == http.client.OK
    except TimeoutError:
        raise
    except (OSError, http.client.HTTPException):
        return False
    finally:
        connection.close()


_PEM_END = "-----END CERTIFICATE-----"


def _get_connect_address(address: tuple[str, int]) -> tuple[str, int]:
    """Return the address for connecting to a listener. A wildcard address is replaced by the loopback address."""
    host, port = address
    return {"0.0.0.0": "127.0.0.1", "::": "::1"}.get(host, host), port  # noqa: S104


async def _stop_process(process: asyncio.subprocess.Process) -> None:
    """Terminate the process, and kill it if it does not exit in time."""
    for send_signal in (process.terminate, process.kill):
        if process.returncode is not None:
            return
        with contextlib.suppress(ProcessLookupError):
            send_signal()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(STOP_TIMEOUT_SECONDS):
                await process.wait()
