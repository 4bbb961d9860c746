"""The Lease that selects the keeper of the DNS records, and stores its status.

Writing the Lease needs etcd's quorum, so a minority never acts. An agent takes the Lease over once it has seen no
change for the Lease's duration on its own clock. The keeper lengthens that duration before it runs the DNS client, so
two clients never overlap, even if the keeper's agent is killed.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, datetime

from fairlead_agent.kubernetes.client import Document, KubernetesApi
from fairlead_wire.kubernetes.leases import LeaseWatch
from fairlead_wire.kubernetes.object_fields import get_annotations, get_field
from fairlead_wire.protocol.dns_failover import DnsStatus
from fairlead_wire.protocol.dns_failover_messages import decode_value, encode_value

NAME = "fairlead-dns-failover"
LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases"
LEASE_SECONDS = 15
ABANDONED_SECONDS = 180.0
_STATUS_ANNOTATION = "visitors.fairlead.dev/status"


class KeeperLease:
    """One agent's access to the Lease. `monotonic` and `wall` are clocks. The methods can raise `ApiFailure`."""

    def __init__(self, api: KubernetesApi, monotonic: Callable[[], float], wall: Callable[[], float]) -> None:
        self._api = api
        self._monotonic = monotonic
        self._wall = wall
        self._watch = LeaseWatch()
        self._written_version = ""

    @property
    def is_own(self) -> bool:
        """Whether the Lease was unchanged since this agent's last write, when it was last read."""
        return bool(self._watch.version) and self._watch.version == self._written_version

    async def read_if_available(self, node: str) -> DnsStatus | None:
        """Return the stored status, or None while another node holds the Lease."""
        lease = await self._api.get(f"{LEASES}/{NAME}")
        seconds = get_field(lease, "spec", "leaseDurationSeconds") or 0
        holder = self._watch.find_active_holder(lease, self._monotonic(), seconds)
        # After a restart of this agent, the DNS client of the previous process may still be running.
        is_own = holder == node and (self.is_own or seconds <= LEASE_SECONDS)
        return None if holder and not is_own else _read_status(lease)

    async def write(self, status: DnsStatus, seconds: float = LEASE_SECONDS) -> None:
        """Store the status, and hold the Lease for its keeper. This fails if it has changed since it was read."""
        metadata = {"name": NAME, "annotations": {_STATUS_ANNOTATION: encode_value(status)}}
        spec = {
            "holderIdentity": status.keeper,
            "leaseDurationSeconds": int(seconds),
            "renewTime": f"{datetime.fromtimestamp(self._wall(), UTC):%Y-%m-%dT%H:%M:%S.%fZ}",
        }
        if self._watch.version:
            patch = {"metadata": {**metadata, "resourceVersion": self._watch.version}, "spec": spec}
            lease = await self._api.patch(f"{LEASES}/{NAME}", patch)
        else:
            lease = await self._api.create(LEASES, {"metadata": metadata, "spec": spec})
        self._watch.observe(lease, self._monotonic())
        self._written_version = self._watch.version


async def read_current_status(api: KubernetesApi, now: float) -> DnsStatus:
    """Return the keeper's status, or an empty one if no agent has renewed the Lease for minutes."""
    lease = await api.get(f"{LEASES}/{NAME}")
    renewal = get_field(lease, "spec", "renewTime")
    is_current = renewal and now - datetime.fromisoformat(renewal).timestamp() < ABANDONED_SECONDS
    return _read_status(lease) if is_current else DnsStatus()


def _read_status(lease: Document | None) -> DnsStatus:
    return decode_value(get_annotations(lease).get(_STATUS_ANNOTATION, ""), DnsStatus)
