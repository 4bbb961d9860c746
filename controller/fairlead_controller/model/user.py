"""API users and their dashboard sessions. Times are Unix times."""

from __future__ import annotations

import re
from dataclasses import dataclass, replace
from enum import StrEnum

from fairlead_controller.model.security.credentials import HeldCertificate
from fairlead_wire.errors import Invalid

_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._@+-]{0,63}")


def validate_user_name(name: str) -> None:
    """Raise `Invalid` if a user name could not be shown safely in the event log."""
    if not _NAME.fullmatch(name):
        raise Invalid(
            f"{name!r} is not a valid user name.",
            "Use 1 to 64 letters, digits and the characters . _ @ + - (for example, alice or alice@example.com).",
        )


@dataclass(frozen=True)
class User:
    """The stored record of a human user or program that calls the API.

    The user's certificate determines the permissions, and `epoch` determines whether that certificate is still valid.
    `ends_at` is when the user's last certificate expires. `invitation` is the hash of an open invitation, or empty.
    `sso_identity` is the issuer and subject of the account that a single sign-on user's name is bound to.
    `certificates` is the result of `track_certificate`. It determines expiry warnings and a credential's creators.
    `is_former_member` means that the user's tenant was deleted. A later tenant with that name cannot see the record.
    """

    name: str
    role: str = ""
    clusters: tuple[str, ...] = ()
    epoch: int = 0
    inviter: str = ""
    seen_at: float = 0.0
    ends_at: float = 0.0
    revoked_at: float = 0.0
    invitation: str = ""
    invitation_ends_at: float = 0.0
    sso_identity: str = ""
    certificates: tuple[HeldCertificate, ...] = ()
    is_former_member: bool = False

    def get_state(self, now: float) -> str:
        """Return the user's status: "active", "invited", "revoked" or "ended"."""
        if self.ends_at > now:
            return "active"
        if self.is_invited(now):
            return "invited"
        return "revoked" if self.revoked_at else "ended"

    def is_invited(self, now: float) -> bool:
        """Return whether the user has an invitation that has not expired."""
        return bool(self.invitation) and self.invitation_ends_at > now

    def list_creators(self, now: float) -> list[str]:
        """Return the users who have created a valid certificate for this user. Empty unless it is a credential."""
        return sorted(item.creator for item in self.certificates if item.creator and item.expires_at > now)

    def add_creator(self, creator: str, certificate: HeldCertificate) -> User:
        """Return a copy that records who created a credential. Only a creator's last certificate to expire is kept."""
        own = [certificate, *(item for item in self.certificates if item.creator == creator)]
        latest = replace(max(own, key=lambda item: item.expires_at), creator=creator)
        others = (item for item in self.certificates if item.creator != creator)
        return replace(self, inviter=creator, certificates=(*others, latest))

    def revoke(self, now: float) -> User:
        """Return a copy of the user with all certificates and the invitation revoked.

        The new epoch comes from the clock, so it also exceeds any epoch that was lost in a database restore.
        """
        return replace(
            self, epoch=max(self.epoch + 1, int(now)), revoked_at=now, ends_at=0.0, invitation="", certificates=()
        )


class SessionKind(StrEnum):
    """The type of client that a dashboard session was created for."""

    BROWSER = "browser"
    LOCAL = "local"
    METRICS = "metrics"


@dataclass(frozen=True)
class WebSession:
    """A login session of the dashboard.

    `secret_hash` is the hash of a login code while `code_ends_at` is set, and of a cookie or token afterward.
    """

    id: str
    kind: SessionKind
    secret_hash: str
    name: str
    role: str
    clusters: tuple[str, ...]
    epoch: int
    created_at: float
    ends_at: float
    code_ends_at: float = 0.0

    def is_valid(self, now: float) -> bool:
        """Return whether the session, or its pending login code, has not expired yet."""
        return now < (self.code_ends_at or self.ends_at)
