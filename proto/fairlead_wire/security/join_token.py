"""Join tokens, which consist of a version, the digest of the fleet CA's public key, and 128 random bits.

    FLT1-<52 base32 characters>-<26 base32 characters>

The digest lets an agent verify the CA before it sends anything. The random part is the secret, and the controller
stores only its hash. The format follows SwarmKit's SWMTKN (moby/swarmkit, ca/config.go).
"""

from __future__ import annotations

import base64
import hashlib
from dataclasses import dataclass

from fairlead_wire.errors import Invalid

VERSION = "FLT1"
_DIGEST_LENGTH, _SECRET_LENGTH = 52, 26


@dataclass(frozen=True)
class JoinToken:
    """A token that lets a server join the fleet.

    `ca_digest` is the 32-byte SHA-256 of the CA's SubjectPublicKeyInfo. `secret` is 16 random bytes in base32.
    """

    ca_digest: bytes
    secret: str

    def __str__(self) -> str:
        return f"{VERSION}-{_encode_base32(self.ca_digest)}-{self.secret}"

    def __repr__(self) -> str:
        return f"JoinToken({derive_token_id(self.secret)})"


def create_token(ca_digest: bytes, random: bytes) -> JoinToken:
    """Create a join token whose secret is the 16 bytes in `random`."""
    if len(random) != 16 or len(ca_digest) != 32:
        raise ValueError("a join token requires a 32-byte digest and 16 random bytes")
    return JoinToken(ca_digest, _encode_base32(random))


def parse_token(text: str) -> JoinToken:
    """Parse a join token. Raises `Invalid` if it is malformed."""
    parts = text.strip().split("-")
    if parts[0] != VERSION:
        raise Invalid(
            f"Invalid join token: it must start with {VERSION!r}, not {parts[0][:8]!r}.",
            "Create a token with `fairlead node token create` and paste the whole line.",
        )
    if [len(part) for part in parts[1:]] != [_DIGEST_LENGTH, _SECRET_LENGTH]:
        raise Invalid(
            "The join token is truncated or has extra characters.",
            "Paste the whole line that `fairlead node token create` printed.",
        )
    try:
        return JoinToken(base64.b32decode(parts[1].upper() + "===="), parts[2].lower())
    except ValueError:
        raise Invalid(
            "The join token contains invalid characters.",
            "Paste the whole line that `fairlead node token create` printed.",
        ) from None


def hash_secret(secret: str) -> str:
    """Return the SHA-256 of a token's secret, which the controller stores. 128 random bits need no salt."""
    return hashlib.sha256(secret.encode()).hexdigest()


def derive_token_id(secret: str) -> str:
    """Return the public ID of a token, which is the first 10 digits of its secret's hash."""
    return hash_secret(secret)[:10]


def _encode_base32(raw: bytes) -> str:
    """Encode bytes as lowercase base32 without padding."""
    return base64.b32encode(raw).decode().rstrip("=").lower()
