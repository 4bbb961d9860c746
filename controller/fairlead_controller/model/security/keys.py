"""The versions of a cluster's CAs and keys. A key has more than one version only during a rotation.

A phase changes the roles of the versions in its own transaction, so the planner and the signer read only those roles.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from enum import StrEnum

BACKDATE_SECONDS = 3600
"""A leaf certificate is valid from this long before it was issued, to allow for clock skew."""


class KeyName(StrEnum):
    """A CA or key of a cluster that can be rotated."""

    CLUSTER = "cluster"
    FRONT_PROXY = "front-proxy"
    ETCD = "etcd"
    SERVICE_ACCOUNT = "service-account"
    ENCRYPTION = "encryption"

    @property
    def is_ca(self) -> bool:
        """Whether this is a certificate authority."""
        return self not in (KeyName.SERVICE_ACCOUNT, KeyName.ENCRYPTION)

    @property
    def noun(self) -> str:
        """The name in messages, such as "etcd CA"."""
        return f"{self} CA" if self.is_ca else f"{self.replace('-', ' ')} key"


class KeyStep(StrEnum):
    """A change of the roles of a key's versions."""

    ACTIVATE = "activate"
    """The next version becomes active, and the active version becomes the previous one."""
    DEACTIVATE = "deactivate"
    """The reverse of `ACTIVATE`."""
    DROP = "drop"
    """Only the active version remains."""


@dataclass(frozen=True)
class KeyVersion:
    """One version of a CA or key.

    `public` is the PEM certificate of a CA, the PEM public key for service accounts, or the ID of an encryption key.
    `id` is not secret. For a CA, it is the subject key identifier in hexadecimal. For a service account key, it is
    the `kid` header of its tokens.
    """

    id: str
    public: bytes
    secret: bytes = field(repr=False)


IDENTITY = KeyVersion("identity", b"identity", b"")
"""The encryption key version that stores Secrets unencrypted, named after the Kubernetes provider."""


@dataclass(frozen=True)
class KeyRing:
    """All versions of one CA or key. Only `active` signs or encrypts. `next` and `previous` are also trusted.

    `first` is the version from before the first rotation, or None if no rotation has ever started. It is not trusted.
    Values that must never change, such as etcd's cluster token, are derived from it.

    `restored` has the encryption keys that a restored snapshot needs. They are trusted until a rotation completes.
    """

    active: KeyVersion
    next: KeyVersion | None = None
    previous: KeyVersion | None = None
    first: KeyVersion | None = None
    restored: tuple[KeyVersion, ...] = ()

    @property
    def trusted(self) -> tuple[KeyVersion, ...]:
        """The versions that are accepted, with the active one first."""
        return tuple(dict.fromkeys(filter(None, (self.active, self.next, self.previous, *self.restored))))

    @property
    def original(self) -> KeyVersion:
        """The version that the cluster was created with."""
        return self.first or self.active

    @property
    def bundle(self) -> bytes:
        """The certificates or public keys of all trusted versions as one PEM file."""
        return b"".join(version.public for version in self.trusted)

    def apply_step(self, step: KeyStep) -> KeyRing:
        """Return the ring after a step. A step that has already been applied changes nothing."""
        if step is KeyStep.ACTIVATE and self.next is not None:
            return replace(self, active=self.next, next=None, previous=self.active)
        if step is KeyStep.DEACTIVATE and self.previous is not None:
            return replace(self, active=self.previous, next=self.active, previous=None)
        if step is KeyStep.DROP:
            # An undo has no previous version, and may not have written the Secrets again.
            return KeyRing(self.active, first=self.first, restored=() if self.previous else self.restored)
        return self
