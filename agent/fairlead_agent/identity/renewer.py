"""Renews the agent's own certificate at a random 50-70 % of its lifetime.

A certificate is *valid*, *due*, or *unusable* because it has expired or is not yet valid. A due certificate is renewed
over the session's channel, by a task that ends with the session. A fleet CA rotation can request the same renewal
earlier. An unusable certificate cannot open a session. The agent then renews it at the enrollment listener, by proof of
its key.

The agent can crash, or its disk can be full, after the controller has signed the new key. The key is therefore saved
before the request, and a repeated request uses the same key. The wall clock can jump without a notification, so the
wait checks it every minute. With a wrong clock, even a new certificate is due or unusable. `RenewalLimit` then spaces
the renewals, each of which ends the session.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from dataclasses import dataclass, field, replace

import grpc
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding

from fairlead.agent.v1 import enrollment_pb2, fleet_trust_pb2, session_pb2
from fairlead.agent.v1.enrollment_pb2_grpc import EnrollmentServiceStub
from fairlead.agent.v1.session_pb2_grpc import CertificateServiceStub
from fairlead_agent.host import disk_errors
from fairlead_agent.identity.renewal_limit import DISRUPTIVE_RETRY_SECONDS, RenewalLimit
from fairlead_agent.identity.store import IdentityStore
from fairlead_agent.machine.renewal import CLOCK_RETRY_SECONDS
from fairlead_wire.protocol.agent_files import Identity
from fairlead_wire.protocol.grpc_status import from_rpc_error
from fairlead_wire.security.channels import Credentials, open_channel
from fairlead_wire.security.fleet_trust import check_bundle
from fairlead_wire.security.identity import build_csr

RENEW_TIMEOUT_SECONDS = 15.0
# Fractions of the certificate's lifetime. The random point between them spreads out nodes that enrolled together.
_MIN_FRACTION, _MAX_FRACTION = 0.5, 0.7
# The wall clock may be adjusted, and sends no notification.
_CHECK_INTERVAL_SECONDS = 60.0
_RETRY_SECONDS = 60.0
_log = logging.getLogger(__name__)


def pick_renewal_time(not_before: float, not_after: float, random: float) -> float:
    """Return the Unix time at which the agent renews its own certificate. `random` is in [0, 1)."""
    return not_before + (not_after - not_before) * (_MIN_FRACTION + (_MAX_FRACTION - _MIN_FRACTION) * random)


@dataclass(frozen=True)
class IdentityRenewer:
    """Renews the agent's client certificate. `wall` returns Unix time, and `random` returns numbers in [0, 1)."""

    store: IdentityStore
    wall: Callable[[], float]
    random: Callable[[], float]
    limit: RenewalLimit = field(default_factory=RenewalLimit)

    async def renew_when_due(self, identity: Identity, channel: grpc.aio.Channel) -> Identity:
        """Wait until renewal is due, renew over the session's channel, and return the saved identity."""
        not_before, not_after = identity.validity
        due = pick_renewal_time(not_before, not_after, self.random())
        while not_before <= self.wall() < due or not self.limit.has_waited(DISRUPTIVE_RETRY_SECONDS):
            remaining = due - self.wall()
            await asyncio.sleep(remaining if 0 < remaining < _CHECK_INTERVAL_SECONDS else _CHECK_INTERVAL_SECONDS)
        return await self._renew(identity, channel)

    async def apply_trust(
        self, identity: Identity, trust: fleet_trust_pb2.FleetTrust, channel: grpc.aio.Channel
    ) -> Identity | None:
        """Save the fleet CAs that the controller has sent, or else renew the certificate if it requests that.

        Return the saved identity, or None if nothing changed.
        """
        if trust.ca_bundle == identity.authority:
            return await self._renew(identity, channel) if trust.renew_certificate else None
        try:
            check_bundle(trust.ca_bundle.encode(), identity.chain.encode())
        except ValueError as error:
            _log.warning("ignoring the fleet CAs that the controller sent: %s", error)
            return None
        updated = replace(identity, authority=trust.ca_bundle)
        while True:
            try:
                self.store.save(updated)
            except OSError as error:
                _log.warning("cannot save the fleet CAs: %s", disk_errors.format_disk_error(error, "identity file"))
                await asyncio.sleep(_RETRY_SECONDS * (0.5 + self.random()))
            else:
                _log.info("updated the trusted fleet CAs")
                return updated

    async def _renew(self, identity: Identity, channel: grpc.aio.Channel) -> Identity:
        """Renew the certificate over the session's channel, retrying until the new identity is saved."""
        signed: Identity | None = None
        while True:
            try:
                signed = signed or await self._request_certificate(identity, channel)
                return self._save_identity(signed)
            except grpc.RpcError as error:
                reason = str(from_rpc_error(error))
            except OSError as error:  # on a full disk, keep the session open and save the certificate later
                reason = disk_errors.format_disk_error(error, "identity file")
            _log.warning("cannot renew the agent certificate: %s", reason)
            await asyncio.sleep(_RETRY_SECONDS * (0.5 + self.random()))

    def has_expired(self, identity: Identity) -> bool:
        """Return whether the identity's certificate has expired."""
        return self.wall() >= identity.validity[1]

    def needs_renewal_by_proof(self, identity: Identity) -> bool:
        """Return whether the certificate has expired or is not yet valid, unless a recent renewal did not fix that."""
        not_before, not_after = identity.validity
        is_valid = not_before <= self.wall() < not_after
        return not is_valid and self.limit.has_waited(CLOCK_RETRY_SECONDS)

    async def renew_expired(self, identity: Identity, endpoint: str) -> Identity:
        """Renew an expired or not yet valid certificate at the enrollment listener by proving possession of its key.

        Raises `FairleadError` or `OSError`.
        """
        key = self.store.ensure_renewal_key(identity)
        request = build_csr(key)
        message = enrollment_pb2.RenewExpiredRequest(
            certificate=identity.certificate.public_bytes(Encoding.PEM).decode(),
            csr=request,
            proof=identity.private_key.sign(request, ec.ECDSA(hashes.SHA256())),
        )
        trusted = Credentials(identity.fleet_id, identity.authority.encode())
        async with open_channel(endpoint, trusted) as channel:
            try:
                response = await EnrollmentServiceStub(channel).RenewExpired(message, timeout=RENEW_TIMEOUT_SECONDS)
            except grpc.RpcError as error:
                raise from_rpc_error(error) from None
        return self._save_identity(identity.replace_certificate(response.certificate_chain, key))

    async def _request_certificate(self, identity: Identity, channel: grpc.aio.Channel) -> Identity:
        """Have the controller sign the next key, and return the new identity without saving it."""
        key = self.store.ensure_renewal_key(identity)
        request = session_pb2.RenewRequest(csr=build_csr(key))
        response = await CertificateServiceStub(channel).Renew(request, timeout=RENEW_TIMEOUT_SECONDS)
        return identity.replace_certificate(response.certificate_chain, key)

    def _save_identity(self, identity: Identity) -> Identity:
        self.store.complete_renewal(identity)
        _log.info("renewed the agent certificate")
        self.limit.record_renewal(*identity.validity, self.wall())
        return identity
