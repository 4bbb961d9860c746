"""The report in which the ACME issuer lists the hostnames that have no certificate, or one that expires soon.

The issuer (deploy/images/go/acme-issuer) writes the report to a ConfigMap. Control plane agents send its first entries
to the controller as a condition, which blocks nothing.
"""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass
from enum import StrEnum

NAMESPACE, STATUS_CONFIG_MAP, REPORT_KEY = "fairlead-acme", "status", "report.json"
STATUS_PATH = f"/api/v1/namespaces/{NAMESPACE}/configmaps/{STATUS_CONFIG_MAP}"
CONDITION = "ingress-certificates"
"""The message is an encoded `CertificateReport`."""
MAX_SENT_PROBLEMS = 10
_MAX_TEXT_LENGTH = 600
_MAX_NUMBER = 2**35


class ProblemReason(StrEnum):
    """Why the issuer has not obtained or renewed a certificate. A newer issuer may report other values."""

    NO_DNS_RECORD = "NoDNSRecord"
    WRONG_DNS_RECORD = "WrongDNSRecord"
    UNREACHABLE = "Unreachable"
    ROUTE_NOT_READY = "RouteNotReady"
    VALIDATION_FAILED = "ValidationFailed"
    RATE_LIMITED = "RateLimited"
    REJECTED = "Rejected"
    SERVER_ERROR = "ServerError"
    INTERRUPTED = "Interrupted"
    LIMIT_REACHED = "LimitReached"
    TOO_MANY_HOSTNAMES = "TooManyHostnames"
    NOT_SERVED = "NotServed"
    NOT_SAVED = "NotSaved"
    NO_IPV6 = "NoIPv6"
    """The hostname has an AAAA record, but the cluster has only IPv4. This blocks no certificate."""


@dataclass(frozen=True)
class CertificateProblem:
    """The problem of one hostname. `ingress` is "NAMESPACE/NAME".

    `expires` is the Unix time at which the current certificate expires, and `retry` that of the next order. Each is 0
    if it does not apply.
    """

    host: str = ""
    ingress: str = ""
    reason: str = ""
    detail: str = ""
    expires: int = 0
    retry: int = 0


@dataclass(frozen=True)
class CertificateReport:
    """The most urgent of `total` problems."""

    total: int = 0
    problems: tuple[CertificateProblem, ...] = ()

    def encode(self) -> str:
        """Return the message of the condition, which is empty if there are no problems."""
        return json.dumps(asdict(self), separators=(",", ":")) if self.problems else ""


def parse_report(text: str) -> CertificateReport:
    """Return the first problems of an encoded report. Text that is not a report has none."""
    try:
        document = json.loads(text)
    except (ValueError, RecursionError):
        return CertificateReport()
    match document:
        case {"total": total, "problems": list(entries)} if all(isinstance(entry, dict) for entry in entries):
            return CertificateReport(_parse_number(total), tuple(map(_parse_problem, entries[:MAX_SENT_PROBLEMS])))
    return CertificateReport()


def _parse_problem(entry: dict[str, object]) -> CertificateProblem:
    host, ingress, reason, detail = (_parse_text(entry.get(key, "")) for key in ("host", "ingress", "reason", "detail"))
    expires, retry = (_parse_number(entry.get(key, 0)) for key in ("expires", "retry"))
    return CertificateProblem(host, ingress, reason, detail, expires, retry)


def _parse_text(value: object) -> str:
    return "".join(filter(str.isprintable, str(value)[:_MAX_TEXT_LENGTH]))


def _parse_number(value: object) -> int:
    return value if isinstance(value, int) and 0 <= value < _MAX_NUMBER else 0
