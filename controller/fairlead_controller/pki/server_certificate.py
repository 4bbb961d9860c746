"""Keeps the controller's TLS key and certificate in memory only, and renews them long before they expire."""

from __future__ import annotations

from threading import Lock

import structlog

from fairlead_controller.model.fleet import CaRecord
from fairlead_controller.model.security.credentials import Credential, CredentialKind, Renewer
from fairlead_controller.pki.fleet_ca import SERVER_VALIDITY_DAYS, issue_server_certificate
from fairlead_controller.pki.signing import BACKDATE_PERIOD, IssueStamp, read_expiry
from fairlead_controller.wiring.ports import Clock
from fairlead_wire.security.channels import Credentials
from fairlead_wire.security.identity import encode_key_pem, generate_key

_log = structlog.get_logger(__name__)

# A controller may run for years. Renewing at half the lifetime, as for component certificates, leaves months of margin
# for a wrong clock on either side.
RENEW_AFTER_SECONDS = SERVER_VALIDITY_DAYS * 24 * 3600.0 / 2


class ControllerCertificate:
    """The controller's server certificate, which is issued at each start and renewed at half its lifetime."""

    def __init__(self, fleet_id: str, ca: CaRecord, clock: Clock) -> None:
        self._fleet_id = fleet_id
        self._ca = ca
        self._clock = clock
        self._lock = Lock()
        self._bundle = ca.certificate
        self._issued_at = clock.now()
        self._credentials = self._issue_credentials()

    def get_credentials(self) -> Credentials:
        """Return the credentials for new connections, and renew them first if necessary. Thread-safe."""
        with self._lock:
            now = self._clock.now()
            # If the clock was set back by more than the backdating, the certificate is not yet valid.
            if not -BACKDATE_PERIOD.total_seconds() <= now - self._issued_at < RENEW_AFTER_SECONDS:
                self._credentials = self._issue_credentials()
                self._issued_at = now
                _log.info("renewed the controller's TLS certificate")
            return self._credentials

    def describe(self) -> list[Credential]:
        """Return the certificate's entry for the list of credentials."""
        return [
            Credential(CredentialKind.CONTROLLER, "", read_expiry(self.get_credentials().chain), Renewer.CONTROLLER)
        ]

    def set_cas(self, ca: CaRecord, bundle: bytes) -> None:
        """Serve new connections with a certificate from `ca`, and accept clients of the CAs in the PEM `bundle`."""
        with self._lock:
            self._ca = ca
            self._bundle = bundle
            now = self._clock.now()
            self._credentials = self._issue_credentials()
            self._issued_at = now

    def _issue_credentials(self) -> Credentials:
        key = generate_key()
        chain = issue_server_certificate(self._ca, self._fleet_id, key.public_key(), IssueStamp.generate(self._clock))
        return Credentials(self._fleet_id, self._bundle, chain, encode_key_pem(key))
