"""What the controller remembers about the users' applications in a cluster."""

from __future__ import annotations

from dataclasses import dataclass

from fairlead_wire.protocol.applications import ApplicationReport


@dataclass(frozen=True)
class ApplicationStatus:
    """The latest report, if there is one, and the number of attempts that have failed since, with the last error."""

    report: ApplicationReport | None = None
    failures: int = 0
    error: str = ""
    read_at: float = 0.0
    """The Unix time of the report."""

    @property
    def outdated_report_at(self) -> float:
        """The Unix time of the report if a later attempt has failed, or 0."""
        return self.read_at if self.failures else 0.0
