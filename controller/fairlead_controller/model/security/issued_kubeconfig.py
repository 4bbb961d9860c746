"""The record of a static kubeconfig. Kubernetes accepts its certificate until it expires or its CA is dropped."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from fairlead_controller.model.security.keys import KeyRing
from fairlead_controller.model.user import User

MAX_RECORDS_PER_REQUESTER = 500
"""The limit for each combination of cluster, CA and requester, so that one user cannot displace another's records."""


class KubeconfigState(StrEnum):
    """Whether the API server accepts the certificate of a static kubeconfig."""

    VALID = "valid"
    EXPIRED = "expired"
    CA_DROPPED = "ca-dropped"


@dataclass(frozen=True)
class IssuedKubeconfig:
    """The public facts about the client certificate of a static kubeconfig. Times are Unix times.

    `serial` and `fingerprint` (SHA-256) are hexadecimal. `issuer` is the `KeyVersion.id` of the cluster CA that signed
    the certificate. `user` is the name that it was issued for. `subject` and `groups` are the identity in Kubernetes.
    `requester` is the Fairlead user who requested it, and `requester_epoch` was that user's `User.epoch`.
    `emergency` marks the kubeconfig of `fairlead install`, which the CLI renews.
    """

    serial: str
    cluster: str
    user: str
    subject: str
    groups: tuple[str, ...]
    issuer: str
    issued_at: float
    expires_at: float
    requester: str
    requester_epoch: int = 0
    fingerprint: str = ""
    emergency: bool = False

    def get_state(self, cluster_ca: KeyRing | None, now: float) -> KubeconfigState:
        """Return whether the certificate still works. `cluster_ca` is None if the cluster has been deleted."""
        if self.expires_at <= now:
            return KubeconfigState.EXPIRED
        is_trusted = cluster_ca is not None and any(version.id == self.issuer for version in cluster_ca.trusted)
        return KubeconfigState.VALID if is_trusted else KubeconfigState.CA_DROPPED

    def is_known_to(self, name: str) -> bool:
        """Return whether the user with this name can have the private key, as its requester or its holder."""
        return name in (self.requester, self.user)

    def predates_revocation(self, user: User) -> bool:
        """Return whether `user` can have the private key and was revoked after the certificate was issued.

        The result stays true after a new invitation, because a revocation sets the epoch to its time.
        """
        if user.name == self.requester:
            return user.epoch > self.requester_epoch
        return user.name == self.user and user.epoch >= int(self.issued_at)
