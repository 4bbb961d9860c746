"""Concerns about the rules and routes on a node that its agent could not keep working."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.model.cluster_state import NodeObservations
from fairlead_controller.model.concern import Concern
from fairlead_controller.plan.observations import get_active_condition
from fairlead_wire.protocol import conditions


def check_host_network(node: str, observed: NodeObservations) -> Iterator[Concern]:
    """Yield a concern if repairs of a node's pod network fail, or if its ingress host ports do not work."""
    if observation := get_active_condition(observed, conditions.POD_NETWORK_REPAIR):
        yield Concern(
            (node,),
            conditions.POD_NETWORK_REPAIR,
            f"The pod network on {node} is damaged, and the agent's repairs have not worked.",
            f"The agent could not restore {observation.message}.",
            "Stop any program on the server that keeps resetting the firewall, routes or sysctls. The agent tries "
            "again within 10 minutes, or after `docker restart fairlead-agent`.",
            observation.observed_ms / 1000,
        )
    if observation := get_active_condition(observed, conditions.INGRESS_HOST_PORTS):
        ports = " or ".join(sorted(conditions.split_items(observation.message), key=len))
        yield Concern(
            (node,),
            conditions.INGRESS_HOST_PORTS,
            f"Ingresses do not respond on port {ports} of {node}.",
            "The ingress controller is running, but a firewall rule on the node blocks or redirects its host port.",
            "Run `nft list ruleset` and `iptables-save` on the server, and remove that rule.",
            observation.observed_ms / 1000,
        )
