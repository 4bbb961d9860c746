"""Periodically checks the node conditions that the Node object does not report.

Each check has its own task, so a webhook that hangs delays no other check. A check reports the condition's whole
current message, and an empty message clears the condition. An inconclusive check reports nothing, so the previous
message stays. The check for sandboxes is an exception, and clears its condition if the API server does not respond.
The check for cordons also runs on request, and a lock keeps its results in order.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress

from fairlead_agent.components.admission import AdmissionCheck
from fairlead_agent.components.http_calls import HttpCalls
from fairlead_agent.components.http_pools import Endpoint
from fairlead_agent.components.sandboxes import SandboxCheck
from fairlead_agent.host.cni_files import find_config_problem
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.http_client import HttpClient
from fairlead_agent.kubernetes.client import METADATA_ONLY, KubernetesApi
from fairlead_agent.kubernetes.errors import ApiFailure
from fairlead_agent.machine.removals import APISERVER
from fairlead_agent.machine.view import PersistentState
from fairlead_wire.kubernetes.ingress_keys import INGRESS_CLASS, KeyIndex
from fairlead_wire.kubernetes.object_fields import get_list, get_map
from fairlead_wire.protocol import acme
from fairlead_wire.protocol.cni import CONFLIST, POD_CIDRS_PATH
from fairlead_wire.protocol.conditions import (
    ADMISSION,
    CORDONED_NODES,
    FAILED_SANDBOXES,
    FOREIGN_CNI,
    INGRESS_COLLISIONS,
    join_items,
)

CHECK_INTERVAL_SECONDS = 5.0
SANDBOX_INTERVAL_SECONDS = 15.0
CERTIFICATE_INTERVAL_SECONDS = 15.0
ADMISSION_INTERVAL_SECONDS = 15.0
"""Longer, because each dry run calls the cluster's webhooks."""
COLLISION_INTERVAL_SECONDS = 60.0
"""Longer, because each check lists all Ingresses."""
MAX_REPORTED_COLLISIONS = 10
_NETWORKING_API = "/apis/networking.k8s.io/v1"
_REQUEST_TIMEOUT_SECONDS = 40.0
"""The API server waits up to 30 s for a webhook that hangs."""
_log = logging.getLogger(__name__)


def connect_to_apiserver(certificate: str, ca: str, paths: HostPaths | None = None, port: int = 6443) -> HttpCalls:
    """Create the HTTP client through which condition checks reach this node's API server."""
    endpoint = Endpoint("127.0.0.1", port, ca=ca, certificate=certificate)
    return HttpCalls(endpoint, paths, "conditions", threads=2, timeout_seconds=_REQUEST_TIMEOUT_SECONDS)


class ConditionMonitor:
    """Periodically checks for a broken CNI, cordoned nodes, admission rules that block all pods, and Ingresses.

    `report` receives the name and message of a condition after each check. An inconclusive check reports nothing.
    """

    def __init__(
        self,
        calls: HttpClient,
        paths: HostPaths,
        get_state: Callable[[], PersistentState],
        report: Callable[[str, str], None],
    ) -> None:
        self._api = KubernetesApi(calls)
        self._paths = paths
        self._get_state = get_state
        self._report = report
        self._admission = AdmissionCheck(calls)
        self._sandboxes = SandboxCheck(calls)
        self._was_blocked = False
        self._has_reported_certificates = False
        self._has_reported_collisions = False
        self._cordon_lock = asyncio.Lock()

    async def run(self) -> None:
        """Run until canceled. The checks are independent, so a webhook that hangs delays no other."""
        async with asyncio.TaskGroup() as checks:
            for check in (
                self.check_cni,
                self.check_sandboxes,
                self.check_cordons,
                self.check_admission,
                self.check_certificates,
                self.check_ingress_collisions,
            ):
                checks.create_task(self._run_periodically(check))

    async def check_cni(self) -> None:
        """Report a CNI configuration that takes precedence and cannot work."""
        files = {file.path: file.content for file in self._get_state().assignment.files}
        if CONFLIST in files or POD_CIDRS_PATH in files:
            self._report(FOREIGN_CNI, find_config_problem(self._paths, files.get(CONFLIST, b"")))

    async def check_sandboxes(self) -> float:
        """Report the nodes of the cluster on which a pod gets no network."""
        if self._has_apiserver():
            self._report(FAILED_SANDBOXES, await self._sandboxes.describe_failures())
        return SANDBOX_INTERVAL_SECONDS

    async def check_cordons(self) -> None:
        """Report which nodes of the cluster are cordoned.

        This is also called right after a cordon. The lock keeps an older list from being reported after a newer one.
        """
        if not self._has_apiserver():
            return
        async with self._cordon_lock:
            with suppress(ApiFailure):
                nodes = self._api.list_items("/api/v1/nodes", METADATA_ONLY, fieldSelector="spec.unschedulable=true")
                self._report(CORDONED_NODES, join_items([node["metadata"]["name"] async for node in nodes]))

    async def check_admission(self) -> float | None:
        """Report an admission webhook or policy that rejects every pod, once two checks in a row have found it.

        One finding is not enough, because the webhook may only be restarting.
        """
        if not self._has_apiserver():
            self._was_blocked = False
            return None
        blocker = await self._admission.find_blocker()
        if self._was_blocked or not blocker:
            self._report(ADMISSION, blocker)
        self._was_blocked = bool(blocker)
        return None if blocker else ADMISSION_INTERVAL_SECONDS

    async def check_certificates(self) -> float:
        """Forward the ACME issuer's report about the certificates of Ingresses, if the cluster has an issuer."""
        has_issuer = any(spec.path == acme.STATUS_PATH for spec in self._get_state().assignment.objects)
        if has_issuer and self._has_apiserver():
            with suppress(ApiFailure):
                data = get_map(await self._api.read(acme.STATUS_PATH), "data")
                report = acme.parse_report(data.get(acme.REPORT_KEY, ""))
                self._report(acme.CONDITION, report.encode())
                self._has_reported_certificates = True
        elif not has_issuer and self._has_reported_certificates:
            self._report(acme.CONDITION, "")
            self._has_reported_certificates = False
        return CERTIFICATE_INTERVAL_SECONDS

    async def check_ingress_collisions(self) -> float | None:
        """Report the Ingresses of different namespaces that Traefik cannot distinguish, if the cluster has Traefik."""
        if not self._has_apiserver():
            return None
        ingress_class = f"{_NETWORKING_API}/ingressclasses/{INGRESS_CLASS}"
        if not any(spec.path == ingress_class for spec in self._get_state().assignment.objects):
            if self._has_reported_collisions:
                self._report(INGRESS_COLLISIONS, "")
                self._has_reported_collisions = False
            return None
        index = KeyIndex()
        with suppress(ApiFailure):
            async for page in self._api.list_pages(f"{_NETWORKING_API}/ingresses"):
                await asyncio.to_thread(index.add, get_list(page, "items"))
            collisions = (await asyncio.to_thread(index.list_collisions))[:MAX_REPORTED_COLLISIONS]
            self._report(INGRESS_COLLISIONS, "\n".join(collision.describe() for collision in collisions))
            self._has_reported_collisions = True
        return COLLISION_INTERVAL_SECONDS

    def _has_apiserver(self) -> bool:
        """Return whether an API server is assigned to this node and may run."""
        state = self._get_state()
        return state.assignment.find_task(APISERVER) is not None and APISERVER not in state.stopped

    async def _run_periodically(self, check: Callable[[], Awaitable[float | None]]) -> None:
        """Run a node condition check at intervals, forever.

        The check returns the seconds until its next run, or None for the default.
        """
        loop = asyncio.get_running_loop()
        while True:
            seconds = None
            try:
                seconds = await check()
            except ApiFailure as error:
                _log.debug("cannot determine whether admission webhooks or policies block new pods: %s", error)
            # Wake at the same ticks as the probes, so that an idle agent sleeps in between.
            await asyncio.sleep((seconds or CHECK_INTERVAL_SECONDS) - loop.time() % CHECK_INTERVAL_SECONDS)
