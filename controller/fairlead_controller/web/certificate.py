"""The dashboard's TLS certificate: either user-provided, or issued by a CA that is valid only for this host.

One task reloads or renews the certificate every minute. The server keeps one TLS context, so no listener restarts. A
user may be replacing the certificate and its key during a reload. The files are therefore tested on a temporary context
first, and a failed reload keeps the current certificate.
"""

from __future__ import annotations

import asyncio
import ssl

from cryptography import x509

from fairlead_controller.model.fleet import FLEET, CaRecord
from fairlead_controller.model.security.credentials import (
    WARNING_SECONDS,
    Credential,
    CredentialKind,
    Renewer,
    choose_warning_seconds,
)
from fairlead_controller.pki.fleet_ca import generate_web_ca, issue_web_certificate
from fairlead_controller.pki.server_certificate import RENEW_AFTER_SECONDS
from fairlead_controller.pki.signing import BACKDATE_PERIOD, IssueStamp, read_expiry
from fairlead_controller.store.port import Repositories, Store
from fairlead_controller.wiring.config import WebConfig, format_endpoint
from fairlead_controller.wiring.ports import Clock
from fairlead_wire.errors import Invalid
from fairlead_wire.security.identity import encode_key_pem, generate_key
from fairlead_wire.util.memory_file import get_descriptor_path, open_memory_files
from fairlead_wire.util.supervisor import delay_first_round
from fairlead_wire.util.text_files import read_text

RELOAD_INTERVAL_SECONDS = 60.0


class WebCertificate:
    """Loads and renews the dashboard's TLS certificate.

    `context` is always the same object, so new connections use the most recently loaded certificate.
    """

    def __init__(self, port: WebConfig, host: str, store: Store, clock: Clock) -> None:
        format_endpoint(host, port.port)  # Validates the host and port.
        self._port = port
        self._store = store
        self._clock = clock
        self.host = host.strip("[]").lower()
        self.ca_certificate = b""
        self._issued_at = 0.0
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._credentials: list[Credential] = []

    def describe(self) -> list[Credential]:
        """Return the entries of the loaded certificate and its CA for the list of credentials."""
        return self._credentials

    async def load(self) -> None:
        """Load the user-provided certificate, or issue a new certificate if one is due.

        Raises `Invalid` if the files are not a certificate with its key.
        """
        if self._port.certificate is not None:
            self._credentials = [_describe_user_certificate(self.host, load_user_certificate(self._port, self.context))]
        elif not -BACKDATE_PERIOD.total_seconds() <= self._clock.now() - self._issued_at < RENEW_AFTER_SECONDS:
            ca = await self._store.write(self._ensure_ca)
            key = generate_key()
            stamp = IssueStamp.generate(self._clock)
            pem = issue_web_certificate(ca, self.host, key.public_key(), stamp) + encode_key_pem(key)
            _install_certificate(pem, self.context)
            self.ca_certificate = ca.certificate
            self._issued_at = stamp.now
            ca_expiry = read_expiry(ca.certificate)
            self._credentials = [
                Credential(CredentialKind.DASHBOARD, self.host, read_expiry(pem), Renewer.CONTROLLER),
                Credential(CredentialKind.DASHBOARD_CA, self.host, ca_expiry, warning_seconds=WARNING_SECONDS),
            ]

    async def reload_periodically(self) -> None:
        """Reload the certificate in an endless loop. A failure is raised, and the previous certificate stays in use."""
        await delay_first_round(RELOAD_INTERVAL_SECONDS)
        while True:
            await self.load()
            await asyncio.sleep(RELOAD_INTERVAL_SECONDS)

    def _ensure_ca(self, repositories: Repositories) -> CaRecord:
        """Return the CA for the dashboard's host, creating it on first use."""
        name = f"web/{self.host}"
        ca = repositories.cas.get(FLEET, name)
        if ca is None:
            repositories.cas.put(ca := generate_web_ca(name, self.host, IssueStamp.generate(self._clock)))
        return ca


def load_user_certificate(config: WebConfig, context: ssl.SSLContext) -> bytes:
    """Load the files of --web-certificate and --web-key into a TLS context, and return them. Raises `Invalid`."""
    files = [path for path in (config.certificate, config.key) if path]
    try:
        pem = "\n".join(map(read_text, files)).encode()
        _install_certificate(pem, context)
    except OSError as error:
        cause = (
            "the certificate is not in PEM format, or the private key is missing, is encrypted or does not match"
            if isinstance(error, ssl.SSLError)
            else error.strerror
        )
        raise Invalid(
            f"Cannot load the dashboard's TLS certificate from {' and '.join(map(str, files))}: {cause}.",
            "Pass the certificate chain with --web-certificate and its private key with --web-key.",
        ) from None
    return pem


def _describe_user_certificate(host: str, pem: bytes) -> Credential:
    try:
        certificate = x509.load_pem_x509_certificate(pem)
    except (ValueError, x509.InvalidVersion):  # OpenSSL serves some certificates that this parser rejects.
        return Credential(CredentialKind.DASHBOARD, host, 0)
    expires_at = certificate.not_valid_after_utc.timestamp()
    warning = choose_warning_seconds(certificate.not_valid_before_utc.timestamp(), expires_at)
    return Credential(CredentialKind.DASHBOARD, host, expires_at, warning_seconds=warning)


def _install_certificate(pem: bytes, target: ssl.SSLContext) -> None:
    """Load a PEM certificate chain and key into a TLS context."""
    with open_memory_files(web=pem) as files:
        # Try a temporary context first, because a mismatched key leaves a context without any key.
        for context in (ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), target):
            context.load_cert_chain(get_descriptor_path(files["web"]), password="")
