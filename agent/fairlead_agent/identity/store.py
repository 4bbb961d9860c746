"""Stores the node's identity in a single file, so that the certificate and key always belong together."""

from __future__ import annotations

import json
from dataclasses import asdict
from pathlib import Path

from fairlead_wire.errors import Refused
from fairlead_wire.protocol.agent_files import ENDPOINTS_FILE, FORMAT, IDENTITY_FILE, Identity, decode_identity
from fairlead_wire.security.identity import PrivateKey, encode_key_pem, generate_key, load_key
from fairlead_wire.security.join_token import JoinToken, parse_token
from fairlead_wire.util.atomic_files import read_or_empty, remove_file, write_private
from fairlead_wire.util.text_files import decode_text

ENROLLMENT_KEY_FILE = "enrolment.key"
RENEWAL_KEY_FILE = "renewal.key"
TOKEN_FILE = "join"  # noqa: S105


class IdentityStore:
    """Stores the identity, the join token, and the keys of a pending enrollment or renewal in the state directory."""

    def __init__(self, state: Path) -> None:
        self._state = state
        self.token_path = state / TOKEN_FILE
        self.endpoints_path = state / ENDPOINTS_FILE

    def load(self) -> Identity | None:
        """Return the stored identity, or None if the server is not enrolled.

        Raises `Refused` for an unreadable file, because enrolling again would create a different node.
        """
        content = read_or_empty(self._state / IDENTITY_FILE)
        if not content:
            return None
        try:
            return decode_identity(content)
        except ValueError as error:
            raise Refused(
                f"Cannot read the node identity file {self._state / IDENTITY_FILE} ({type(error).__name__}).",
                "Run the agent version that wrote the file, or move the file elsewhere and enroll the server with a "
                "new join token.",
            ) from None

    def save(self, identity: Identity) -> None:
        """Write the identity atomically, readable only by its owner."""
        write_private(self._state / IDENTITY_FILE, json.dumps({"format": FORMAT, **asdict(identity)}).encode())

    def read_token(self) -> JoinToken | None:
        """Return the join token that was left for this agent, or None. Raises `Invalid` for a malformed token."""
        content = read_or_empty(self.token_path)
        if not content.strip():
            return None
        return parse_token(decode_text(content, str(self.token_path)))

    def read_raw_token(self) -> bytes:
        """Return the content of the token file, or empty bytes if there is none. It is used to detect changes."""
        return read_or_empty(self.token_path)

    def ensure_enrollment_key(self) -> PrivateKey:
        """Return the private key for enrollment, creating it on first use.

        The key survives a crash, so that the controller recognizes the repeated request.
        """
        return self._load_or_create_key(ENROLLMENT_KEY_FILE)

    def ensure_renewal_key(self, identity: Identity) -> PrivateKey:
        """Return the private key for the next renewal. It stays the same until its certificate is saved.

        The controller expects this key as soon as it has responded. If the response is lost, only this key can still
        prove the node's identity.
        """
        key = self._load_or_create_key(RENEWAL_KEY_FILE)
        if encode_key_pem(key).decode() != identity.key:
            return key
        remove_file(self._state / RENEWAL_KEY_FILE)  # the agent exited right after saving the renewed identity
        return self._load_or_create_key(RENEWAL_KEY_FILE)

    def complete_renewal(self, identity: Identity) -> None:
        """Save a renewed identity and delete the pending renewal key."""
        self.save(identity)
        remove_file(self._state / RENEWAL_KEY_FILE)

    def complete_enrollment(self, identity: Identity) -> None:
        """Save a new identity, and delete the join token and all pending keys."""
        self.save(identity)
        self.delete_token()
        remove_file(self._state / ENROLLMENT_KEY_FILE)
        remove_file(self._state / RENEWAL_KEY_FILE)

    def _load_or_create_key(self, name: str) -> PrivateKey:
        content = read_or_empty(self._state / name)
        if content:
            return load_key(content)
        key = generate_key()
        write_private(self._state / name, encode_key_pem(key))
        return key

    def delete_token(self) -> None:
        """Delete the join token file, if it exists."""
        remove_file(self.token_path)
