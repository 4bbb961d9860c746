"""Keeps the state of unfinished logins in encrypted tickets, so that unauthenticated callers use no memory."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass

from cryptography.fernet import Fernet, InvalidToken

from fairlead_wire.errors import Denied
from fairlead_wire.reasons import Reason


@dataclass(frozen=True, repr=False)
class Ticket:
    """The state of one login. `client` has the issuer and the client ID, and `verifier` is the PKCE code verifier.

    A browser flow has a `redirect_uri`, and a device flow has a `device_code`.
    """

    client: str
    state: str
    nonce: str
    verifier: str
    expires_at: float
    redirect_uri: str = ""
    device_code: str = ""


class TicketIssuer:
    """Encrypts tickets and ensures that each is redeemed at most once.

    The key exists only in memory, so a restart of the controller invalidates all tickets, used or not.
    """

    def __init__(self) -> None:
        self._cipher = Fernet(Fernet.generate_key())
        self._redeemed: dict[str, float] = {}

    def encrypt(self, ticket: Ticket) -> str:
        """Return a ticket as URL-safe text that only this object can read."""
        return self._cipher.encrypt(json.dumps(asdict(ticket)).encode()).decode().rstrip("=")

    def decrypt(self, text: str, now: float) -> Ticket:
        """Return the ticket in a text. Raises `Denied` if it is forged, expired or redeemed."""
        try:
            ticket = Ticket(**json.loads(self._cipher.decrypt(text.encode() + b"=" * (-len(text) % 4))))
        except InvalidToken:
            raise build_stale_login_error() from None
        self._check_unused(ticket, now)
        return ticket

    def redeem(self, ticket: Ticket, now: float) -> None:
        """Mark a ticket as used. Raises `Denied` if it has expired or a concurrent call has used it."""
        self._check_unused(ticket, now)
        self._redeemed = {nonce: expires_at for nonce, expires_at in self._redeemed.items() if expires_at > now}
        self._redeemed[ticket.nonce] = ticket.expires_at

    def _check_unused(self, ticket: Ticket, now: float) -> None:
        if ticket.expires_at <= now or ticket.nonce in self._redeemed:
            raise build_stale_login_error()


def build_stale_login_error() -> Denied:
    """Build the error for a login that cannot be completed anymore."""
    return Denied(
        "The login has expired, was already completed, or started before the controller or its settings changed.",
        "Log in again.",
        reason=Reason.SSO_LOGIN_FAILED,
    )
