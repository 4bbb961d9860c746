"""Conditions that decide whether new pods can start. Agents report them as observations of `Subject.CONDITION`.

An observation is unhealthy while its condition applies, and healthy otherwise. Conditions are informational: neither
the planner nor the agent acts on them, so they never restart a component or block the change that would fix them.
"""

from __future__ import annotations

from collections.abc import Iterable

from fairlead_wire.protocol.assignment import Observation, Subject
from fairlead_wire.protocol.task import TaskState

DISK_PRESSURE, MEMORY_PRESSURE, PID_PRESSURE = "DiskPressure", "MemoryPressure", "PIDPressure"
NETWORK_UNAVAILABLE = "NetworkUnavailable"
NODE_CONDITIONS = (DISK_PRESSURE, MEMORY_PRESSURE, PID_PRESSURE, NETWORK_UNAVAILABLE)
"""From the status of the agent's own Node. The message is the condition's reason and message."""
PRESSURE_DELAY_NOTE = "The node accepts pods again 5 minutes after the shortage ends, by default."
"""The kubelet keeps a pressure condition for its `evictionPressureTransitionPeriod`."""

TAINTS = "taints"
"""The message lists the taints that users have put on the agent's own Node and that block new pods."""

FOREIGN_CNI = "foreign-cni"
"""The message is "PATH: PROBLEM" for a broken CNI configuration. Older agents send the path of any foreign one."""

MISSING_CNI = "missing-cni"
"""The message is the kubelet's, while the agent's own Node is not Ready only because it has no CNI configuration."""

FAILED_SANDBOXES = "failed-sandboxes"
"""From control plane nodes. The message has a line "NODE: ERROR" for each node on which a pod gets no network."""

CORDONED_NODES = "cordoned-nodes"
"""From control plane nodes. The message lists the names of all cordoned Nodes."""

ADMISSION = "admission"
"""From control plane nodes. The message is "RESOURCE/NAME: REASON" of a webhook or policy that rejects every pod."""

POD_FIREWALL = "pod-firewall"
"""The message is the error that keeps the agent from writing the rules of the pod firewall. Pods still start."""

NODE_FIREWALL = "node-firewall"
"""The message is the error that keeps the agent from writing the rules of the node firewall. Pods still start."""

BOOT_FIREWALL = "boot-firewall"
"""The message is the error that keeps the agent from saving the node firewall for the next boot. Pods still start."""

POD_NETWORK_REPAIR = "pod-network-repair"
"""The message lists the rules, routes and sysctls that are still missing after several repairs, and any error."""

NODE_EXCLUDED = "node-excluded"
"""The agent's own Node has the label or the condition of `node_exclusion`. `NETWORK_UNAVAILABLE` omits that one."""

INGRESS_HOST_PORTS = "ingress-host-ports"
"""The message lists the host ports that do not reach the node's ingress controller, although that pod responds."""

INGRESS_COLLISIONS = "ingress-collisions"
"""From control plane nodes. The message has a sentence per line about Ingresses that Traefik cannot distinguish."""

SEPARATOR = ", "


def observe_condition(name: str, message: str) -> Observation:
    """Return an agent's report on a condition that can keep new pods from starting.

    An empty message means that the condition does not apply.
    """
    return Observation(Subject.CONDITION, name, "", TaskState.UNHEALTHY if message else TaskState.HEALTHY, message)


def join_items(items: Iterable[str]) -> str:
    """Join items, such as cordoned Nodes or taints, into the sorted message of a condition that an agent reports."""
    return SEPARATOR.join(sorted(items))


def split_items(message: str) -> list[str]:
    """Return the items, such as cordoned Nodes or taints, in the message of a condition that an agent reported."""
    return message.split(SEPARATOR) if message else []
