"""Applies a fleet CA rotation to calls on open connections, which TLS verified only when they were opened."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any

from cryptography import x509

from fairlead_controller.model.security.fleet_ca import CaHolder, format_user_holder
from fairlead_controller.pki.fleet_trust import FleetTrust, FleetTrustCache
from fairlead_controller.plan.rollout.fleet_ca import is_reissue_due
from fairlead_controller.store.port import Store
from fairlead_wire.errors import FairleadError, Unidentified
from fairlead_wire.reasons import Reason
from fairlead_wire.security.channels import REISSUE_METADATA
from fairlead_wire.security.fleet_trust import read_issuer_id


class FleetCaGuard:
    """Refuses and cancels the calls that use a certificate from a dropped CA, and tracks the CA that users use."""

    def __init__(self, store: Store, trust: FleetTrustCache) -> None:
        self._store, self._trust = store, trust
        self._calls: dict[asyncio.Timeout, x509.Certificate] = {}
        trust.on_ca_change(self._cancel_untrusted_calls)

    @asynccontextmanager
    async def require_trusted(self, certificate: x509.Certificate) -> AsyncIterator[None]:
        """Run the block while a trusted CA has signed the certificate. Raises `Unidentified`, even during the block."""
        if not _is_trusted(self._trust.current, certificate):
            raise _build_dropped_error()
        timeout = asyncio.timeout(None)
        try:
            async with timeout:
                self._calls[timeout] = certificate
                yield
        except TimeoutError:
            if not timeout.expired():
                raise
            raise _build_dropped_error() from None
        finally:
            self._calls.pop(timeout, None)

    async def track_user(self, name: str, certificate: x509.Certificate, context: Any) -> None:
        """During a rotation, record the CA of a user's certificate, and notify the client if it needs another one."""
        rotation = self._trust.current.rotation if self._trust.current else None
        if rotation is None or rotation.is_dropped:
            return
        holder = CaHolder(format_user_holder(name), read_issuer_id(certificate))
        if is_reissue_due(rotation, holder.issuer_id):
            context.set_trailing_metadata(((REISSUE_METADATA, "1"),))
        if await self._store.read(lambda repositories: repositories.fleet_ca.get_holder(holder.name)) != holder:
            with suppress(FairleadError):  # A user must be able to investigate a full disk.
                await self._store.write(lambda repositories: repositories.fleet_ca.put_holders([holder]))

    def _cancel_untrusted_calls(self, trust: FleetTrust) -> None:
        if trust.next is not None:  # A CA was added.
            return
        for timeout, certificate in self._calls.items():
            if not timeout.expired() and not _is_trusted(trust, certificate):
                timeout.reschedule(0)


def _is_trusted(trust: FleetTrust | None, certificate: x509.Certificate) -> bool:
    """Return whether a certificate that passed a TLS handshake is still trusted. Only a rotation can change that."""
    return trust is None or trust.rotation is None or trust.has_signed(certificate)


def _build_dropped_error() -> Unidentified:
    return Unidentified(
        "The fleet CA that signed this client certificate was dropped in a CA rotation.",
        "Ask an admin for a new invitation. For a node, run `fairlead fleet rejoin NODE`.",
        reason=Reason.CA_DROPPED,
    )
