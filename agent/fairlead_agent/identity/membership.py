"""Decides between the node's existing identity and enrolling again with a new join token."""

from __future__ import annotations

import logging

from cryptography import x509

from fairlead_agent.host import disk_errors
from fairlead_agent.identity.enroll import Enroller
from fairlead_wire.errors import FairleadError, Invalid, Unreachable
from fairlead_wire.protocol.agent_files import Identity
from fairlead_wire.security.identity import hash_public_key

_log = logging.getLogger(__name__)


class FleetMembership:
    """Chooses the identity for each session, enrolling again when a join token calls for it.

    A token for another fleet is used at once, because a user wants to move the server there. The same applies
    to a token that pins a rotated CA. Any other token is used only if the controller rejects the identity. Otherwise it
    is not needed and is deleted.
    """

    def __init__(self, enroller: Enroller) -> None:
        self._enroller = enroller
        self._store = enroller.store
        self._refused_token = b""

    async def resolve_identity(self, current: Identity | None, was_rejected: bool) -> Identity:
        """Return the identity for the next session, waiting for a join token if there is no identity yet.

        `was_rejected` means that the controller has refused the `current` identity.
        """
        if current is None:
            return await self._enroller.enroll_with_retries()
        token_file = self._store.read_raw_token()
        if token_file in (b"", self._refused_token) or not (was_rejected or self._has_token_for_other_fleet(current)):
            return current
        try:
            return await self._enroller.try_enroll() or current
        except OSError as error:
            _log.warning("Cannot use the join token: %s.", disk_errors.format_disk_error(error, self._store.token_path))
        except Unreachable as error:
            _log.warning("%s", error)
        except FairleadError as error:
            self._refused_token = token_file
            _log.warning("%s The node keeps its current identity.", error)
        return current

    def discard_unused_token(self) -> None:
        """Delete a leftover join token after the controller has accepted the identity. It is for the same fleet."""
        if self._store.read_raw_token():
            self._store.delete_token()
            _log.info("ignoring the join token: this server is already a node in the fleet that issued the token")

    def _has_token_for_other_fleet(self, current: Identity) -> bool:
        """Return whether the join token pins another CA than that of the node's certificate, or is malformed."""
        try:
            token = self._store.read_token()
        except Invalid:
            return True  # the attempt to use the token logs what is wrong with it
        ca = x509.load_pem_x509_certificates(current.chain.encode())[-1]
        return token is not None and token.ca_digest != hash_public_key(ca)
