"""Checks that the ingress controller on this node is reachable through its host ports.

The kubelet probes only the pod's own address. A port counts as broken only if the pod accepts connections at that
address, because the add-on's status reports a pod that is down. The result is a condition and not a connectivity check,
so that a firewall that closes the port on purpose blocks no rollout.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable

from fairlead_agent.host.pod_attachments import Attachment, AttachmentReader
from fairlead_agent.machine.connectivity import FAILURE_THRESHOLD
from fairlead_agent.pod_network.probes import can_connect
from fairlead_agent.pod_network.repair.state import list_interfaces
from fairlead_wire.protocol import conditions
from fairlead_wire.protocol.cni import INGRESS_NAMESPACE

CHECK_INTERVAL_SECONDS = 10.0


class IngressMonitor:
    """Reports the ingress host ports that fail repeatedly. `report` receives a condition's name and message."""

    def __init__(
        self,
        attachments: AttachmentReader,
        find_address: Callable[[], Awaitable[str]],
        report: Callable[[str, str], None],
    ) -> None:
        self._attachments = attachments
        self._find_address = find_address
        self._report = report
        self._failures: Counter[int] = Counter()

    async def run(self) -> None:
        """Check the ports periodically until canceled."""
        while True:
            await asyncio.sleep(CHECK_INTERVAL_SECONDS)
            await self.check_ports()

    async def check_ports(self) -> None:
        """Connect to each host port once, and update the condition."""
        previous = self._failures
        pods = await asyncio.to_thread(self._list_ingress_pods)
        ports = [port for pod in pods for port in await self._list_broken_ports(pod)]
        self._failures = Counter({port: previous[port] + 1 for port in ports})
        if previous:
            broken = (str(port) for port, count in self._failures.items() if count >= FAILURE_THRESHOLD)
            self._report(conditions.INGRESS_HOST_PORTS, conditions.join_items(broken))

    def _list_ingress_pods(self) -> list[Attachment]:
        pods = (pod for pod in self._attachments.list_attachments() if pod.namespace == INGRESS_NAMESPACE)
        return [pod for pod in pods if pod.port_mappings and pod.addresses and pod.interface in list_interfaces()]

    async def _list_broken_ports(self, pod: Attachment) -> list[int]:
        node_address = await self._find_address()
        if not node_address:
            return []
        return [
            mapping["hostport"]
            for mapping in pod.port_mappings
            if not await can_connect(node_address, mapping["hostport"])
            and await can_connect(str(pod.addresses[0]), mapping["containerport"])
        ]
