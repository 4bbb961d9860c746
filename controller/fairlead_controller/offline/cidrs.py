"""Runs the preflight check `address-ranges` for servers that have no agent yet, and chooses CIDRs that pass it.

`fairlead install` and `fairlead node add` run this code locally.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_controller.model.node import Node, NodeRole
from fairlead_controller.model.preflight import InspectionResult, Severity
from fairlead_controller.model.spec_sections.network import Cidr, Network
from fairlead_controller.plan.validation.preflight.cidrs import find_cidr_conflicts, suggest_cidrs
from fairlead_controller.plan.validation.preflight.context import PreflightContext
from fairlead_wire.protocol.inspection import Inspection


def choose_cidrs(servers: Sequence[Inspection], controller: str, avoided: Iterable[Cidr]) -> tuple[str, str]:
    """Return the pod CIDR and the Service CIDR for a new cluster. The defaults are kept if they are free."""
    network = Network()
    cidrs = suggest_cidrs(network, _build_contexts(network, servers, controller), avoided)
    return str(cidrs["pods", 4]), str(cidrs["services", 4])


def list_cidr_problems(
    spec: ClusterConfig, servers: Sequence[Inspection], controller: str, avoided: Iterable[Cidr]
) -> Iterator[tuple[int, bool, str]]:
    """Yield each conflict as the server's index, whether it is an error, and a message that suits all servers."""
    if not servers:
        return
    contexts = _build_contexts(spec.network, servers, controller)
    conflicts = [(index, item) for index, context in enumerate(contexts) for item in find_cidr_conflicts(context)]
    free = suggest_cidrs(spec.network, contexts, avoided) if conflicts else {}
    for index, conflict in conflicts:
        issue = conflict.build_issue(free)
        yield index, issue.severity is Severity.ERROR, f"{issue.reason} {issue.remedy}"


def _build_contexts(network: Network, servers: Sequence[Inspection], controller: str) -> list[PreflightContext]:
    return [
        PreflightContext(
            Node(str(index), server.facts.hostname, server.facts),
            NodeRole.WORKER,
            InspectionResult(server),
            network,
            controllers=(controller,),
        )
        for index, server in enumerate(servers)
    ]
