"""Detects when kube-controller-manager has started to update the status of workloads.

After a restore, or after all control plane nodes were down, each workload keeps its old status until a new leader has
started its controllers. The leader's Lease shows this. A renewal between two reads also counts, so that the result does
not depend on the leader's clock.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable, Mapping
from datetime import datetime
from typing import Any
from urllib.parse import quote

from fairlead_agent.kubernetes.client import KubernetesApi
from fairlead_agent.kubernetes.errors import ApiFailure
from fairlead_wire.protocol.assignment import Assignment

_COMPONENT = "kube-controller-manager"
_LEASE_PATH_FORMAT = "/apis/coordination.k8s.io/v1/namespaces/{}/leases/{}"
LEASE_PATH = _LEASE_PATH_FORMAT.format("kube-system", _COMPONENT)
SETTLE_SECONDS = 10
"""How long a new leader needs to start its controllers and update the workloads."""
RECENT_RENEWAL_SECONDS = 10
MAX_WAIT_SECONDS = 120
"""A flag can select another Lease. A failed kube-controller-manager is reported as a component."""
POLL_INTERVAL_SECONDS = 0.25


class WorkloadControllers:
    """Waits once for a leader. Create a new instance when the cluster's data may have been replaced."""

    def __init__(self, api: KubernetesApi, monotonic: Callable[[], float] = time.monotonic) -> None:
        self._api = api
        self._monotonic = monotonic
        self._has_started = False
        self._last_renewal = ""
        self._deadline: float | None = None

    async def have_started(self) -> bool:
        """Return whether the status of workloads can be trusted."""
        if self._has_started:
            return True
        if self._deadline is None:
            self._deadline = self._monotonic() + MAX_WAIT_SECONDS
        try:
            lease = (await self._api.read(LEASE_PATH))["spec"]
        except ApiFailure as failure:
            self._has_started |= failure.status == 404
        else:
            self._has_started |= is_leader_working(lease, self._last_renewal, time.time())
            self._last_renewal = lease.get("renewTime") or ""
        self._has_started |= self._monotonic() >= self._deadline
        return self._has_started


async def wait_for_working_leader(api: KubernetesApi, assignment: Assignment, seconds: float) -> bool:
    """Wait up to `seconds` for a leader to renew its Lease, and return whether it works. Raises `ApiFailure`.

    A recent renewal is not enough, because its leader may have been replaced a moment ago.
    """
    path = _find_lease_path(assignment)

    async def read_lease() -> Mapping[str, Any]:
        return (await api.get(path) or {}).get("spec") or {}

    first_renewal = (await read_lease()).get("renewTime")
    if not first_renewal:
        return True
    for _ in range(math.ceil(seconds / POLL_INTERVAL_SECONDS)):
        await asyncio.sleep(min(POLL_INTERVAL_SECONDS, seconds))
        lease = await read_lease()
        if lease.get("renewTime") != first_renewal:
            return is_leader_working(lease, first_renewal, time.time())
    return False


def _find_lease_path(assignment: Assignment) -> str:
    """Return the path of the Lease that the flags of this node's kube-controller-manager select."""
    task = assignment.find_task(_COMPONENT)
    flags = dict(argument.partition("=")[::2] for argument in (task.args if task else ()))
    namespace = flags.get("--leader-elect-resource-namespace", "kube-system")
    name = flags.get("--leader-elect-resource-name", _COMPONENT)
    return _LEASE_PATH_FORMAT.format(quote(namespace, safe=""), quote(name, safe=""))


def is_leader_working(lease: Mapping[str, Any], previous_renewal: str, now: float) -> bool:
    """Return whether the spec of a Lease has a running holder that has had time to start."""
    if not all(lease.get(key) for key in ("holderIdentity", "acquireTime", "renewTime")):
        return False
    acquired_at = datetime.fromisoformat(lease["acquireTime"]).timestamp()
    renewed_at = datetime.fromisoformat(lease["renewTime"]).timestamp()
    is_renewed = abs(now - renewed_at) <= RECENT_RENEWAL_SECONDS or previous_renewal not in ("", lease["renewTime"])
    is_first_leader = not lease.get("leaseTransitions")  # a new cluster has no outdated status
    return is_renewed and (is_first_leader or renewed_at - acquired_at >= SETTLE_SECONDS)
