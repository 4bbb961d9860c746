"""Runs the seed, a registry cache for the node's zone, while the controller requests it.

The seed belongs to no cluster or assignment, because images are needed before a cluster exists. Nodes fall back to the
controller's registry without it. On a holder of the controller's backup, the seed also keeps the pushed images.

Each request from the controller cancels the task of the previous one, and a lock keeps the two from overlapping. The
task either keeps the seed running, or waits and then removes it. Both the start and the removal are delayed, because
the role can move between nodes while agents reconnect. The end of a session cancels the task and leaves the container
unchanged.

A seed serves only the nodes that the latest request lists. A former seed gets no more lists, so its container is
removed long before its cache.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from typing import Any, Protocol

from fairlead.agent.v1 import images_pb2
from fairlead_agent.components.http_pools import Endpoint
from fairlead_agent.effects import HostFailure, Prober
from fairlead_agent.images import seed_container
from fairlead_agent.images.seed_container import CA_FILE, CLIENT_CERTIFICATE_FILE, NAME, VOLUME
from fairlead_agent.images.seed_files import SeedFiles, format_seed_address
from fairlead_agent.runtime.container_spec import HASH_LABEL
from fairlead_agent.runtime.port import EngineUnavailable, RuntimeFailure
from fairlead_agent.runtime.user_port import EngineRequest
from fairlead_agent.timeouts import timeout_unless_overloaded
from fairlead_wire.errors import FairleadError
from fairlead_wire.images.registry_config import NODE_CHECK_PATH
from fairlead_wire.protocol.task import Probe, ProbeKind

# Avoids starting a seed that is reassigned within seconds, as when agents reconnect one after another.
START_DELAY_SECONDS = 5.0
# Avoids stopping a seed that a restarted controller has not chosen again yet.
STOP_DELAY_SECONDS = 30.0
# Preserves the cache of a node that soon becomes the seed again, as after a restart of the agents.
LINGER_SECONDS = 600.0
RECONCILE_INTERVAL_SECONDS = 30.0
ENGINE_RETRY_SECONDS = 2.0
READY_TIMEOUT_SECONDS = 20.0
PROBE_INTERVAL_SECONDS = 0.2
START_TIMEOUT_SECONDS = 90.0
_CONTAINER_PATH = f"/containers/{NAME}"
_VOLUME_PATH = f"/volumes/{VOLUME}"
_log = logging.getLogger(__name__)

SendReport = Callable[[images_pb2.SeedReport], Awaitable[None]]


class SeedEngine(Protocol):
    """The Docker API client with which the seed registry's container is managed, a subset of `UserEngine`."""

    async def send(self, request: EngineRequest) -> Any: ...


class SeedReconciler:
    """Starts or removes the node's seed registry container as the controller requests.

    `fetch` pulls an image and raises HostFailure if the node policy forbids it. `allowed` is whether the node policy
    permits the fleet's registries at all. `has_unknown_copies(lineage)` delays the removal of the seed's volume.
    """

    def __init__(
        self,
        *,
        engine: SeedEngine,
        files: SeedFiles,
        fetch: Callable[[str], Awaitable[None]],
        prober: Prober,
        has_unknown_copies: Callable[[str], Awaitable[bool]],
        allowed: bool = True,
        start_seconds: float = START_DELAY_SECONDS,
        linger_seconds: float = LINGER_SECONDS,
    ) -> None:
        self._engine = engine
        self._files = files
        self._fetch = fetch
        self._prober = prober
        self._has_unknown_copies = has_unknown_copies
        self._allowed = allowed
        self._start_delay = start_seconds
        self._linger_seconds = linger_seconds
        self._lock = asyncio.Lock()
        self._request = images_pb2.Seeding()
        self._report: images_pb2.SeedReport | None = None
        self._stop_at: float | None = None

    async def reconcile(self, request: images_pb2.Seeding, send_report: SendReport) -> None:
        """Keep the seed running, or remove it after a delay if the request no longer wants it.

        The caller cancels this when a new request arrives or the session ends. A running seed then keeps running.
        """
        if request != self._request:
            self._request = request
            self._report = None
        async with self._lock:
            if request.wanted:
                self._stop_at = None
                await self._keep_running(request, send_report)
            else:
                await self._stop_after_delay()
                await asyncio.sleep(self._linger_seconds)
                await self._remove_seed(request.lineage)

    async def stop(self) -> None:
        """Remove the seed's container, retrying until Docker succeeds. The cached images stay."""
        async with self._lock:
            await self._remove_container()

    async def wait_until_keeping(self) -> Endpoint:
        """Wait until the seed runs as a store for pushed images, and return its endpoint. Raises HostFailure."""
        try:
            async with timeout_unless_overloaded(START_TIMEOUT_SECONDS):
                while self._request.keeps_images and self._report is None:  # noqa: ASYNC110
                    await asyncio.sleep(PROBE_INTERVAL_SECONDS)
        except TimeoutError:
            raise HostFailure("the seed (image cache) is still starting") from None
        if not self._request.keeps_images or self._report is None:
            raise HostFailure(
                "the node runs no seed (image cache), because it has a controller's address, or because the fleet's "
                "registry is not running or is missing the image fairlead/registry"
            )
        if not self._report.at:
            raise HostFailure(f"the seed (image cache) is not running: {self._report.reason}")
        ca, certificate = map(self._files.get_path, (CA_FILE, CLIENT_CERTIFICATE_FILE))
        return Endpoint(self._request.address, self._request.port, ca=ca, certificate=certificate)

    async def _keep_running(self, request: images_pb2.Seeding, send_report: SendReport) -> None:
        """Reconcile the seed container forever, and report each change of its address or failure reason."""
        last_report = images_pb2.SeedReport()
        while True:
            try:
                report = images_pb2.SeedReport(at=await self._ensure_running(request))
            except EngineUnavailable:
                # Either Docker returns soon or the node has bigger problems. Other nodes use the controller until then.
                await asyncio.sleep(ENGINE_RETRY_SECONDS)
                continue
            except (HostFailure, RuntimeFailure, FairleadError, OSError) as failure:
                report = images_pb2.SeedReport(reason=str(failure))
            report.is_restricted = await self._is_restricted(request)
            self._report = report
            if report != last_report:
                _log.info("status of the seed (a zone's image cache) on this node: %s", report.at or report.reason)
                await send_report(report)
            last_report = report
            await asyncio.sleep(RECONCILE_INTERVAL_SECONDS)

    async def _ensure_running(self, request: images_pb2.Seeding) -> str:
        """Start or update the seed registry's container, wait until it is ready and return its address."""
        if not self._allowed:
            raise HostFailure(
                'this node cannot run a seed (a zone\'s image cache), because "fleet_images" is false in its node '
                "policy"
            )
        has_node_list = bool(request.allowed_node_ids)
        if has_node_list:  # first, because a running seed must get the list even if a later step fails
            await self._files.write_allowed_nodes(request.allowed_node_ids)
        container = await self._inspect_container()
        if container is None:
            await asyncio.sleep(self._start_delay)
        await self._fetch(request.image)
        digest = await self._files.sync(request)
        body = seed_container.build_create_body(request.image, str(self._files.directory), digest, has_node_list)
        await self._apply_container(body, container)
        await self._wait_until_ready(request)
        return format_seed_address(request)

    async def _apply_container(self, body: dict[str, Any], container: Any) -> None:
        """Create and start the seed container, replacing an existing one whose configuration differs."""
        if container is not None and container["Config"]["Labels"].get(HASH_LABEL) != body["Labels"][HASH_LABEL]:
            await self._send_request("DELETE", _CONTAINER_PATH, force="true", v="true")
            container = None
        if container is None:
            await self._send_request("POST", "/containers/create", body, name=NAME)
        if container is None or not container["State"]["Running"]:
            await self._send_request("POST", f"{_CONTAINER_PATH}/start")

    async def _wait_until_ready(self, request: images_pb2.Seeding) -> None:
        """Probe the seed registry (the zone's image cache) until it responds.

        Raises HostFailure with the last probe error after the timeout.
        """
        probe = self._build_probe(request, "/v2/")
        deadline = asyncio.get_running_loop().time() + READY_TIMEOUT_SECONDS
        while not (result := await self._prober.probe(probe)).healthy:
            if asyncio.get_running_loop().time() > deadline:
                raise HostFailure(f"{result.message.rstrip('.')} (run `docker logs {NAME}` on the node for details)")
            await asyncio.sleep(PROBE_INTERVAL_SECONDS)

    async def _is_restricted(self, request: images_pb2.Seeding) -> bool:
        """Return false if the running seed ignores the list of nodes, as the registry image of 0.5.0 does."""
        result = await self._prober.probe(self._build_probe(request, NODE_CHECK_PATH))
        return result.healthy or not result.responded

    def _build_probe(self, request: images_pb2.Seeding, path: str) -> Probe:
        return Probe(
            ProbeKind.HTTPS,
            request.address,
            request.port,
            path,
            authority=self._files.get_path(CA_FILE),
            certificate=self._files.get_path(CLIENT_CERTIFICATE_FILE),
        )

    async def _stop_after_delay(self) -> None:
        """Remove the container of a former seed. Repeated requests do not extend the delay."""
        now = asyncio.get_running_loop().time()
        if self._stop_at is None:
            self._stop_at = now + min(STOP_DELAY_SECONDS, self._linger_seconds)
        await asyncio.sleep(self._stop_at - now)
        await self._remove_container()

    async def _remove_container(self) -> None:
        while self._files.directory.exists():  # the files are created before the container, and removed after it
            try:
                await self._delete_container()
                return
            except RuntimeFailure as failure:
                _log.info("cannot stop the seed (a zone's image cache) on this node, will retry: %s", failure)
                await asyncio.sleep(RECONCILE_INTERVAL_SECONDS)

    async def _delete_container(self) -> None:
        if await self._inspect_container() is not None:
            await self._delete_if_exists(_CONTAINER_PATH, force="true", v="true")

    async def _remove_seed(self, lineage: str) -> None:
        """Remove the seed's container, volume and files, retrying until Docker succeeds."""
        while True:
            try:
                # The files are removed last, so their presence shows that the cleanup may be incomplete.
                if await self._inspect_container() is not None or self._files.directory.exists():
                    await self._delete_container()
                    while await self._has_unknown_copies(lineage):
                        _log.info("keeping the volume %s: the restored database does not list all its images", VOLUME)
                        await asyncio.sleep(self._linger_seconds)
                    await self._delete_if_exists(_VOLUME_PATH)
                    await self._files.remove()
                    _log.info("removed the seed (a zone's image cache) from this node")
                return
            except (HostFailure, RuntimeFailure) as failure:
                _log.info("cannot remove the seed (a zone's image cache) from this node, will retry: %s", failure)
                await asyncio.sleep(RECONCILE_INTERVAL_SECONDS)

    async def _delete_if_exists(self, path: str, **query: str) -> None:
        """Send a DELETE request for a container or volume to the Docker Engine, ignoring a 404 response."""
        try:
            await self._send_request("DELETE", path, None, **query)
        except RuntimeFailure as failure:
            if failure.status != 404:
                raise

    async def _inspect_container(self) -> Any:
        """Inspect the seed container, or return None if it does not exist."""
        try:
            return await self._send_request("GET", f"{_CONTAINER_PATH}/json")
        except RuntimeFailure as failure:
            if failure.status == 404:
                return None
            raise

    async def _send_request(self, method: str, path: str, body: Any = None, **query: str) -> Any:
        """Send a request to the Docker Engine and return the JSON response."""
        return await self._engine.send(EngineRequest(method, path, query, body))
