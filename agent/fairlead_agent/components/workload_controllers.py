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

from fairlead_agent.kubernetes.client import KubernetesApi
from fairlead_agent.kubernetes.errors import ApiFailure

LEASE_PATH = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-controller-manager"
SETTLE_SECONDS = 10
"""How long a new leader needs to start its controllers and update the workloads."""
RECENT_RENEWAL_SECONDS = 10
MAX_WAIT_SECONDS = 120
"""A flag can select another Lease. A failed kube-controller-manager is reported as a component."""
MAX_GAP_SECONDS = 60
"""After a longer gap between two checks, such as an outage of the API, a new leader gets the whole wait again."""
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


class LeaderCheck:
    """Checks repeatedly whether a leader works right now, and gives up after `MAX_WAIT_SECONDS` without one."""

    def __init__(self, api: KubernetesApi, monotonic: Callable[[], float] = time.monotonic) -> None:
        self._api = api
        self._monotonic = monotonic
        self._first_miss = self._last_miss = -math.inf

    async def passes(self, seconds: float) -> bool:
        """Wait up to `seconds` for a leader, and return whether the caller may continue. Raises `ApiFailure`."""
        if await self._wait_for_renewal(seconds):
            self._last_miss = -math.inf
            return True
        now = self._monotonic()
        if now - self._last_miss > MAX_GAP_SECONDS:
            self._first_miss = now
        self._last_miss = now
        return now - self._first_miss >= MAX_WAIT_SECONDS

    async def _wait_for_renewal(self, seconds: float) -> bool:
        """A recent renewal is not enough, because its leader may have been replaced a moment ago."""
        first_renewal = (await self._read_lease()).get("renewTime")
        if not first_renewal:
            return True
        for _ in range(math.ceil(seconds / POLL_INTERVAL_SECONDS)):
            await asyncio.sleep(min(POLL_INTERVAL_SECONDS, seconds))
            lease = await self._read_lease()
            if lease.get("renewTime") != first_renewal:
                return is_leader_working(lease, first_renewal, time.time())
        return False

    async def _read_lease(self) -> Mapping[str, Any]:
        return (await self._api.get(LEASE_PATH) or {}).get("spec") or {}


def is_leader_working(lease: Mapping[str, Any], previous_renewal: str, now: float) -> bool:
    """Return whether the spec of a Lease has a running holder that has had time to start."""
    if not all(lease.get(key) for key in ("holderIdentity", "acquireTime", "renewTime")):
        return False
    acquired_at = datetime.fromisoformat(lease["acquireTime"]).timestamp()
    renewed_at = datetime.fromisoformat(lease["renewTime"]).timestamp()
    is_renewed = abs(now - renewed_at) <= RECENT_RENEWAL_SECONDS or previous_renewal not in ("", lease["renewTime"])
    is_first_leader = not lease.get("leaseTransitions")  # a new cluster has no outdated status
    return is_renewed and (is_first_leader or renewed_at - acquired_at >= SETTLE_SECONDS)
