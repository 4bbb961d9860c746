"""Lists the certificates on a cluster's nodes, with the expiry that each agent has reported."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum
from pathlib import PurePosixPath

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.security.keys import BACKDATE_SECONDS
from fairlead_wire.protocol.assignment import CertificateSpec, Observation, ObservationReason, Subject
from fairlead_wire.protocol.task import TaskState


class CertificateStatus(StrEnum):
    """The state of a certificate file, as of its agent's last report."""

    VALID = "valid"
    EXPIRED = "expired"
    NOT_YET_VALID = "not-yet-valid"
    CLOCK_SKEW = "clock-skew"
    PENDING = "pending"
    FAILED = "failed"
    UNKNOWN = "unknown"


@dataclass(frozen=True)
class NodeCertificate:
    """A certificate that is assigned to a node, and its agent's last report on that file."""

    node: str
    spec: CertificateSpec
    report: Observation | None
    is_reachable: bool

    @property
    def name(self) -> str:
        """A short name, such as "kubelet/client"."""
        path = PurePosixPath(self.spec.path)
        return f"{path.parent.name.removesuffix('-pki')}/{path.stem}"

    @property
    def expires_at(self) -> int:
        """The Unix time at which the file on the node expires, or 0 if that is unknown."""
        return self.report.expires_at if self.report else 0

    @property
    def issued_at(self) -> int:
        """The earliest Unix time at which the file can have been issued. Agents report only the expiry."""
        return self.expires_at - self.spec.days * 86_400

    @property
    def starts_at(self) -> int:
        """The earliest Unix time at which the file can be valid."""
        return self.issued_at - BACKDATE_SECONDS

    @property
    def clock_skew(self) -> str:
        """The agent's message if a wrong clock prevents the renewal, or an empty string."""
        return self.report.message if self.report and self.report.reason is ObservationReason.CLOCK_SKEW else ""

    @property
    def issuer_id(self) -> str:
        """The ID of the CA version that signed the file, or an empty string until the file matches its spec."""
        is_current = self.report is not None and self.report.hash == self.spec.digest and self.report.state.is_settled
        return self.spec.issuer if is_current else ""

    def get_status(self, now: float) -> CertificateStatus:
        """Return the state of the file at a Unix time."""
        if self.report is None:
            return CertificateStatus.UNKNOWN
        if 0 < self.expires_at <= now:
            return CertificateStatus.EXPIRED
        if now < self.starts_at:
            return CertificateStatus.NOT_YET_VALID
        if self.clock_skew:
            return CertificateStatus.CLOCK_SKEW
        if self.report.hash != self.spec.digest:
            return CertificateStatus.PENDING
        if self.report.state is TaskState.FAILED:
            return CertificateStatus.FAILED
        if not self.report.state.is_settled:
            return CertificateStatus.PENDING
        return CertificateStatus.VALID if self.expires_at else CertificateStatus.UNKNOWN


def list_node_certificates(state: ClusterState) -> Iterator[NodeCertificate]:
    """Yield the certificates of all nodes of a cluster."""
    for node in state.fleet.nodes:
        assignment = state.assignments.get(node.id)
        if assignment is not None and assignment.cluster == state.cluster.name:
            for spec in assignment.certificates:
                report = state.find_observation(node.id, Subject.FILE, spec.path)
                yield NodeCertificate(node.name, spec, report, node.id in state.fleet.reachable)
