"""Summarizes when a cluster's CAs and certificates expire, and warns about those that expire soon."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from fairlead_controller.model.concern import Concern
from fairlead_controller.model.security.keys import KeyName
from fairlead_controller.plan.status.keys.dependents import format_utc_time
from fairlead_controller.plan.status.keys.inventory import NodeCertificate

CERTIFICATES = "certificates"
CA_WARNING_SECONDS = 180 * 86_400
CERTIFICATE_WARNING_SECONDS = 30 * 86_400
"""A renewal is due 6 months before the expiry, so a certificate with less time left is not being renewed."""


@dataclass(frozen=True)
class CaExpiry:
    """The expiry of one CA, and of the node certificates that it signs. Times are Unix times.

    `expires_at` is the earlier expiry of the active and the previous version, because both are in use.
    `first_certificate` expires first among the certificates with a known expiry. `unknown` counts the others.
    """

    name: KeyName
    expires_at: float
    first_certificate: NodeCertificate | None
    unknown: int


def summarize_expiry(name: KeyName, expires_at: float, certificates: Iterable[NodeCertificate]) -> CaExpiry:
    """Return the summary for one CA, from all node certificates of its cluster."""
    signed = [certificate for certificate in certificates if certificate.spec.authority == name]
    reported = [certificate for certificate in signed if certificate.expires_at]
    first = min(reported, key=lambda certificate: certificate.expires_at, default=None)
    return CaExpiry(name, expires_at, first, len(signed) - len(reported))


def list_expiry_warnings(cluster: str, expiries: Iterable[CaExpiry], now: float) -> Iterator[Concern]:
    """Yield a warning for each CA that expires soon, or else for its first certificate that does.

    No certificate is valid for longer than its CA, so only a new CA helps in the first case.
    """
    for expiry in expiries:
        first = expiry.first_certificate
        if expiry.expires_at - now < CA_WARNING_SECONDS:
            reason = f"The {expiry.name.noun} of cluster {cluster} {_describe_expiry(expiry.expires_at, now)}."
            remedy = f"Run `fairlead certs rotate {cluster} --ca {expiry.name}` to replace the CA."
            yield Concern((), CERTIFICATES, reason, cure=remedy, warning=True)
        elif first is not None and first.expires_at - now < CERTIFICATE_WARNING_SECONDS:
            reason = f"Certificate {first.name} on {first.node} {_describe_expiry(first.expires_at, now)}."
            remedy = (
                f"Run `fairlead certs ls {cluster}` to list all certificates, and `docker logs fairlead-agent` on the "
                "node to see why the agent has not renewed them."
            )
            yield Concern((first.node,), CERTIFICATES, reason, cure=remedy, warning=True)


def _describe_expiry(expires_at: float, now: float) -> str:
    return f"{'expires' if expires_at > now else 'expired'} at {format_utc_time(expires_at)}"
