"""Concerns about the rules and routes on a node that its agent could not keep working."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.model.concern import Concern
from fairlead_controller.plan.observations import get_active_condition
from fairlead_controller.plan.status.facts import MemberFacts
from fairlead_wire.protocol import conditions


def check_repairs(facts: MemberFacts) -> Iterator[Concern]:
    """Report a node whose agent cannot repair the pod network's firewall rules, routes or sysctls."""
    node = facts.name
    if observation := get_active_condition(facts.observed, conditions.POD_NETWORK_REPAIR):
        yield Concern(
            (node,),
            conditions.POD_NETWORK_REPAIR,
            f"The pod network on {node} is damaged, and the agent's repairs have not worked.",
            f"The agent could not restore {observation.message}.",
            "Stop any program on the server that keeps resetting the firewall, routes or sysctls. The agent tries "
            "again within 10 minutes, or after `docker restart fairlead-agent`.",
            observation.observed_ms / 1000,
        )


def check_ingress_ports(facts: MemberFacts) -> Iterator[Concern]:
    """Report a node on which a firewall rule blocks or redirects a host port of the ingress."""
    node = facts.name
    if observation := get_active_condition(facts.observed, conditions.INGRESS_HOST_PORTS):
        ports = " or ".join(sorted(conditions.split_items(observation.message), key=len))
        yield Concern(
            (node,),
            conditions.INGRESS_HOST_PORTS,
            f"Ingresses do not respond on port {ports} of {node}.",
            "The ingress controller is running, but a firewall rule on the node blocks or redirects its host port.",
            "Run `nft list ruleset` and `iptables-save` on the server, and remove that rule.",
            observation.observed_ms / 1000,
        )


def check_pod_firewall(facts: MemberFacts) -> Iterator[Concern]:
    """Report a node whose agent cannot write the pod firewall of `profile: cis`."""
    node = facts.name
    if observation := get_active_condition(facts.observed, conditions.POD_FIREWALL):
        yield Concern(
            (node,),
            conditions.POD_FIREWALL,
            f"Pods on {node} may be able to connect to etcd, the kubelets and the controller.",
            f"The agent cannot update the pod firewall: {observation.message.rstrip('.')}.",
            f"Check that the kernel of {node} supports nftables with the `inet` family. The agent retries "
            "automatically.",
            observation.observed_ms / 1000,
        )
