"""Results of inspecting a server, and the preflight problems that were detected."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, field
from enum import StrEnum

from fairlead_wire.protocol.inspection import Inspection


class Severity(StrEnum):
    """Whether a preflight finding is a warning or an error."""

    WARNING = "warning"
    ERROR = "error"


@dataclass(frozen=True)
class Finding:
    """A problem that a preflight check detected on a node.

    `check` and `node` are names. `reason` and `cure` (the remedy) are short messages.
    """

    check: str
    severity: Severity
    node: str
    reason: str
    cure: str

    @property
    def is_error(self) -> bool:
        return self.severity is Severity.ERROR


@dataclass(frozen=True)
class InspectionResult:
    """An agent's inspection of its server, with the measured clock offset.

    `clock_offset` is how far the agent's clock is ahead of the controller's. It is accurate to half of `round_trip`,
    the duration of the request. Both are in seconds.
    """

    inspection: Inspection
    clock_offset: float = 0.0
    round_trip: float = 0.0

    @property
    def has_facts(self) -> bool:
        """Whether the inspection includes the server's facts.

        They are all empty if the server or Docker was too slow.
        """
        return bool(self.inspection.facts.hostname)


@dataclass(frozen=True)
class JoinFindings:
    """The controller's record of the preflight checks of joining nodes, by node ID.

    `reviewed` has the cluster for which a user's command has checked a node. `errors` has the checks that
    failed after a node joined or was promoted automatically. `unchecked_firewalls` has the clusters whose latest change
    skipped the `firewall` check.
    """

    reviewed: dict[str, str] = field(default_factory=dict)
    errors: dict[str, tuple[Finding, ...]] = field(default_factory=dict)
    unchecked_firewalls: set[str] = field(default_factory=set)

    def record_skipped_checks(self, cluster: str, checks: Collection[str]) -> None:
        """Record the checks that a user skips for a change of a cluster."""
        if "firewall" in checks:
            self.unchecked_firewalls.add(cluster)
        else:
            self.unchecked_firewalls.discard(cluster)
