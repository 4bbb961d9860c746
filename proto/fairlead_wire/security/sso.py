"""The names and addresses of single sign-on (SSO) that the controller and the CLI share. No I/O.

A login address consists of a version, the digest of the fleet CA's public key, and the enrollment endpoint:

    FLS1-<52 base32 characters>@<host>:<port>[,<host>:<port>...]

It contains no secret. The digest lets the CLI verify the controller before it sends anything, as with an invitation.
"""

from __future__ import annotations

import base64
import re
from dataclasses import dataclass

USER_PREFIX = "sso:"
"""Starts the name of every SSO user. Other users cannot have such a name, because their names have no colon."""
DEFAULT_REDIRECT_PORT = 7075
REDIRECT_PATH = "/callback"
ENDPOINTS_PATTERN = r"[\w.:\[\]-]+:\d+(?:,[\w.:\[\]-]+:\d+)*"
"""Matches the enrollment endpoints at the end of a login address or an invitation."""
_ADDRESS_PATTERN = re.compile(rf"FLS1-([a-z2-7]{{52}})@({ENDPOINTS_PATTERN})")


def is_sso_name(name: str) -> bool:
    """Return whether a user name belongs to a user who logs in with single sign-on."""
    return name.startswith(USER_PREFIX)


def build_loopback_uri(port: int) -> str:
    """Return the redirect URI at which the CLI receives the authorization code (RFC 8252, 7.3)."""
    return f"http://127.0.0.1:{port}{REDIRECT_PATH}"


@dataclass(frozen=True)
class LoginAddress:
    """The comma-separated enrollment endpoints of a fleet, and the SHA-256 of its CA's SubjectPublicKeyInfo."""

    ca_digest: bytes
    endpoint: str

    def __str__(self) -> str:
        return f"FLS1-{base64.b32encode(self.ca_digest).decode().rstrip('=').lower()}@{self.endpoint}"


def find_login_address(text: str) -> LoginAddress | None:
    """Return the first login address in a text, or None if the text has no complete address."""
    match = _ADDRESS_PATTERN.search(text)
    return LoginAddress(base64.b32decode(match[1].upper() + "===="), match[2]) if match else None
