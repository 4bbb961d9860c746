"""Finds the node certificates that reveal a wrong clock, on a node or on the controller."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import groupby

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.concern import Concern
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.memo import cache_per_instance
from fairlead_controller.plan.status.facts import ClusterFacts
from fairlead_controller.plan.status.keys.dependents import format_utc_time
from fairlead_controller.plan.status.keys.inventory import NodeCertificate, list_node_certificates
from fairlead_wire.errors import Refused
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.reasons import Reason

CLOCK = "clock"
_SYNCHRONIZE = "Synchronize the clocks of the controller and the nodes with NTP."


@cache_per_instance
def find_clock_evidence(state: ClusterState) -> tuple[NodeCertificate, ...]:
    """Return one certificate per node: one for which the agent reports clock skew, or else the newest."""
    by_node = groupby(list_node_certificates(state), key=lambda item: item.node)
    return tuple(max(items, key=lambda item: (bool(item.clock_skew), item.starts_at)) for _, items in by_node)


def check_clocks(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn about a wrong clock that prevents certificate renewals, or about certificates from the future."""
    evidence = find_clock_evidence(facts.state)
    if skewed := [item for item in evidence if item.clock_skew]:
        names = tuple(item.node for item in skewed)
        reason = f"A wrong clock prevents the renewal of certificates on {join_names(names)}."
        cause = f"{names[0]} reports that {skewed[0].clock_skew}."
        yield Concern(names, CLOCK, reason, cause, _SYNCHRONIZE)
    if future := [item for item in evidence if facts.now < item.starts_at and not item.clock_skew]:
        names = tuple(item.node for item in future)
        reason = f"Certificates on {join_names(names)} are not valid until {format_utc_time(future[0].starts_at)}."
        cause = "The controller's clock was ahead when it issued them, or is behind now."
        remedy = f"{_SYNCHRONIZE} Agents newer than 0.3.0 then replace the certificates."
        yield Concern(names, CLOCK, reason, cause, remedy)


def check_can_reissue(state: ClusterState, now: float) -> None:
    """Raise `Refused` if an older agent would mistake a certificate from the future for a reissued one."""
    outdated = {node.name for node in state.fleet.nodes if Capability.SERIAL_NUMBERS not in node.facts.capabilities}
    future = {item.node for item in list_node_certificates(state) if item.issued_at > now}
    if names := sorted(outdated & future):
        raise Refused(
            f"Cannot start a rotation in cluster {state.cluster.name}: the agent on {join_names(names)} is too old to "
            "replace certificates that were issued while the controller's clock was ahead.",
            "Check the controller's clock, and upgrade the agents. See `fairlead fleet agents upgrade --help`.",
            reason=Reason.AGENT_TOO_OLD,
        )
