"""Certificates and tokens other than those of components, and their warning periods. Times are Unix times."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from enum import StrEnum

DAY_SECONDS = 86_400
WARNING_SECONDS = 60 * DAY_SECONDS
IN_USE_SECONDS = 8 * DAY_SECONDS
"""How long a replaced certificate counts as in use after a call. This covers a weekly job."""
MAX_REPLACED_CERTIFICATES = 4
_SWITCH_SECONDS = 3600 + 300
"""The backdating of a new certificate, plus the time in which running clients switch to it."""


class CredentialKind(StrEnum):
    """The purpose of a certificate or token."""

    FLEET_CA = "fleet-ca"
    CONTROLLER = "controller"
    FLEET_REGISTRY = "fleet-registry"
    AGENT = "agent"
    DASHBOARD = "dashboard"
    DASHBOARD_CA = "dashboard-ca"
    CONTEXT = "context"
    OLD_CONTEXT = "old-context"
    KUBECONFIG = "kubeconfig"
    EMERGENCY_KUBECONFIG = "emergency-kubeconfig"
    METRICS_TOKEN = "metrics-token"  # noqa: S105
    DASHBOARD_SESSION = "dashboard-session"
    JOIN_TOKEN = "join-token"  # noqa: S105
    INVITATION = "invitation"
    REGISTRY_CA = "registry-ca"
    S3_CA = "s3-ca"
    SSO_CA = "sso-ca"


class Renewer(StrEnum):
    """The program that renews a credential. A client does so only while it is in use."""

    CONTROLLER = "controller"
    AGENT = "agent"
    CLIENT = "client"
    NONE = "none"


@dataclass(frozen=True)
class Credential:
    """The public facts about a certificate or token.

    `expires_at` is 0 if it is unknown. The warning starts `warning_seconds` before the expiry, and 0 disables it.
    `pool` is the pool of an autoscaler's join token.
    """

    kind: CredentialKind
    name: str
    expires_at: float
    renewer: Renewer = Renewer.NONE
    warning_seconds: float = 0
    user: str = ""
    cluster: str = ""
    is_superseded: bool = False
    pool: str = ""

    def needs_warning(self, now: float) -> bool:
        """Return whether a user must act to keep the credential working."""
        return bool(self.warning_seconds) and not self.is_superseded and self.expires_at - now < self.warning_seconds

    def get_state(self, now: float) -> str:
        """Return "superseded", "expired", "expiring" or "valid"."""
        if self.is_superseded:
            return "superseded"
        if 0 < self.expires_at <= now:
            return "expired"
        return "expiring" if self.needs_warning(now) else "valid"


def choose_warning_seconds(begins_at: float, expires_at: float) -> float:
    """Return the length of the warning period. A short-lived credential must not spend most of its life in it."""
    days = (expires_at - begins_at) // DAY_SECONDS
    if days > 90:
        return WARNING_SECONDS
    return 7 * DAY_SECONDS if days > 30 else 0


@dataclass(frozen=True)
class HeldCertificate:
    """The certificate of a user's context. `used_at` is its last use after the user received a later certificate.

    An entry with a `creator` records which user created the certificate as a credential, and so had its private key.
    """

    begins_at: float
    expires_at: float
    is_renewable: bool
    used_at: float = 0.0
    creator: str = ""

    def is_still_used(self, now: float) -> bool:
        """Return whether a replaced certificate is valid and was used recently."""
        return now < self.expires_at and now - self.used_at < IN_USE_SECONDS


def track_certificate(
    tracked: Sequence[HeldCertificate], certificate: HeldCertificate, now: float, is_used: bool
) -> tuple[HeldCertificate, ...]:
    """Return a user's certificates after one was issued or used: the last to expire, then replaced ones in use.

    A renewal does not prove that the result was saved. A CI job renews a temporary copy, while its secret expires.
    The entries with a creator come last, and are kept until they expire.
    """
    created = (item for item in tracked if item.creator and item.expires_at > now)
    return (*_track_use([item for item in tracked if not item.creator], certificate, now, is_used), *created)


def _track_use(
    tracked: Sequence[HeldCertificate], certificate: HeldCertificate, now: float, is_used: bool
) -> tuple[HeldCertificate, ...]:
    if not tracked or certificate.expires_at > tracked[0].expires_at:
        return (certificate, *tracked[1:])
    latest, *replaced = tracked
    is_replaced = certificate.expires_at < latest.expires_at and now > latest.begins_at + _SWITCH_SECONDS
    if not (is_used and is_replaced and choose_warning_seconds(certificate.begins_at, certificate.expires_at)):
        return tuple(tracked)
    by_expiry = {item.expires_at: item for item in replaced if item.is_still_used(now)}
    # Rounded, so that a busy client causes one database write a day.
    by_expiry[certificate.expires_at] = replace(
        by_expiry.get(certificate.expires_at, certificate), used_at=now - now % DAY_SECONDS
    )
    return (latest, *(by_expiry[expiry] for expiry in sorted(by_expiry)[:MAX_REPLACED_CERTIFICATES]))
