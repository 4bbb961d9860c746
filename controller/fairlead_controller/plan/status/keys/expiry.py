"""Summarizes when a cluster's CAs and certificates expire, and warns about those that expire soon."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.concern import Concern
from fairlead_controller.model.security.keys import KeyName
from fairlead_controller.plan.memo import cache_per_instance
from fairlead_controller.plan.status.facts import ClusterFacts
from fairlead_controller.plan.status.keys.dependents import format_utc_time
from fairlead_controller.plan.status.keys.inventory import NodeCertificate, list_node_certificates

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


def summarize_expiries(facts: ClusterFacts) -> list[CaExpiry]:
    """Return the expiry of each CA of a cluster, and of the certificates that it signs."""
    signed = _summarize_certificates(facts.state)
    return [CaExpiry(name, expires_at, *signed.get(name, (None, 0))) for name, expires_at in facts.ca_expiries.items()]


@cache_per_instance
def _summarize_certificates(state: ClusterState) -> dict[str, tuple[NodeCertificate | None, int]]:
    """Return for each CA the node certificate that expires first, and the number with an unknown expiry."""
    by_ca: dict[str, list[NodeCertificate]] = {}
    for certificate in list_node_certificates(state):
        by_ca.setdefault(certificate.spec.authority, []).append(certificate)
    summaries = {}
    for name, signed in by_ca.items():
        reported = [certificate for certificate in signed if certificate.expires_at]
        first = min(reported, key=lambda certificate: certificate.expires_at, default=None)
        summaries[name] = (first, len(signed) - len(reported))
    return summaries


def check_cas(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn about a cluster CA that expires within 180 days."""
    cluster = facts.cluster.name
    for name, expires_at in facts.ca_expiries.items():
        if expires_at - facts.now < CA_WARNING_SECONDS:
            reason = f"The {name.noun} of cluster {cluster} {_describe_expiry(expires_at, facts.now)}."
            remedy = f"Run `fairlead cluster certs rotate {cluster} --ca {name}` to replace the CA."
            yield Concern((), CERTIFICATES, reason, cure=remedy, identity=name)


def check_certificates(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn about a node certificate that expires within 30 days, because its agent has not renewed it.

    No certificate is valid for longer than its CA, so an expiring CA is reported instead.
    """
    for expiry in summarize_expiries(facts):
        first = expiry.first_certificate
        has_valid_ca = expiry.expires_at - facts.now >= CA_WARNING_SECONDS
        if has_valid_ca and first is not None and first.expires_at - facts.now < CERTIFICATE_WARNING_SECONDS:
            reason = f"Certificate {first.name} on {first.node} {_describe_expiry(first.expires_at, facts.now)}."
            remedy = (
                f"Run `fairlead cluster certs ls {facts.cluster.name}` to list all certificates, and "
                "`docker logs fairlead-agent` on the node to see why the agent has not renewed them."
            )
            yield Concern((first.node,), CERTIFICATES, reason, cure=remedy, identity=first.name)


def _describe_expiry(expires_at: float, now: float) -> str:
    return f"{'expires' if expires_at > now else 'expired'} at {format_utc_time(expires_at)}"
