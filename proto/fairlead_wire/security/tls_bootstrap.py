"""Fetches the fleet's CA certificate on first contact. This is the only handshake that is verified by digest alone."""

from __future__ import annotations

import asyncio
import os
import socket
import ssl
from collections.abc import Sequence
from functools import partial

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import NameOID

from fairlead_wire.errors import Refused, Unreachable
from fairlead_wire.security.failover import try_addresses
from fairlead_wire.security.identity import hash_public_key
from fairlead_wire.util.happy_eyeballs import ATTEMPT_DELAY_SECONDS

TIMEOUT_SECONDS = 10.0
_CA_NAME_PREFIX = "Fairlead fleet "


async def fetch_ca_certificate(endpoint: str, expected_digest: bytes, timeout: float = TIMEOUT_SECONDS) -> bytes:
    """Return the certificate (PEM) in the server's chain whose public key has the digest from the token.

    This performs only a TLS handshake and sends no data, in particular not the token. Raises `Unreachable` if the
    connection fails, and `Refused` if the server belongs to another fleet.
    """
    host, _, port = endpoint.rpartition(":")
    try:
        chain = await _fetch_from_any_ip(host.strip("[]"), int(port), timeout)
    except (OSError, ValueError, OverflowError, Unreachable) as error:
        cause = error.message if isinstance(error, Unreachable) else str(error) or "the DNS lookup timed out"
        raise Unreachable(
            f"Cannot connect to the controller at {endpoint}: {cause.rstrip('.')}.",
            "Check that the address is correct, the controller is running, and no firewall blocks the port.",
        ) from None
    for certificate in map(x509.load_der_x509_certificate, chain):
        if hash_public_key(certificate) == expected_digest:
            return certificate.public_bytes(Encoding.PEM)
    raise Refused(
        f"The server at {endpoint} is not the controller that issued this join token. The token was not sent.",
        "Check that the address belongs to the controller that issued the token. To join the controller at this "
        "address instead, run `fairlead node token create` against it.",
    )


async def find_controller(addresses: Sequence[str], expected_digest: bytes) -> tuple[str, bytes]:
    """Return the first enrollment listener that has the fleet CA, and the CA certificate (PEM).

    Raises `Refused` if all servers belong to other fleets, and otherwise `Unreachable`.
    """
    fetch = partial(fetch_ca_certificate, expected_digest=expected_digest)
    return await try_addresses(addresses, fetch, timeout=2 * TIMEOUT_SECONDS)


async def _fetch_from_any_ip(host: str, port: int, timeout: float) -> list[bytes]:
    """Return the certificates (DER) of the first responding server among the IP addresses of a host.

    Raises `OSError`, `ValueError` or `Unreachable`.
    """
    async with asyncio.timeout(timeout):
        records = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
    addresses = tuple(dict.fromkeys(str(record[4][0]) for record in records))
    return (await try_addresses(addresses, partial(_fetch_unverified_chain, port=port), timeout=timeout))[1]


async def _fetch_unverified_chain(host: str, port: int) -> list[bytes]:
    """Return the certificates (DER) that a TLS server presents, without verifying them. Raises `Unreachable`."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE  # the digest is checked instead, before anything is sent
    context.set_alpn_protocols(["h2"])
    try:
        _, writer = await asyncio.open_connection(
            host, port, ssl=context, server_hostname="", happy_eyeballs_delay=ATTEMPT_DELAY_SECONDS
        )
    except OSError as error:
        is_system_error = error.errno and not isinstance(error, ssl.SSLError)
        raise Unreachable(
            os.strerror(error.errno or 0) if is_system_error else str(error) or "Connection closed"
        ) from None
    try:
        tls = writer.get_extra_info("ssl_object")
        # This method is public since Python 3.13. In earlier versions only the underlying object has it.
        source = tls if hasattr(tls, "get_unverified_chain") else tls._sslobj
        return [item if isinstance(item, bytes) else _encode_der(item) for item in source.get_unverified_chain() or []]
    finally:
        writer.transport.abort()


def _encode_der(certificate: object) -> bytes:
    """Encode a certificate object of the `_ssl` module as DER."""
    encoded = certificate.public_bytes(2)  # type: ignore[attr-defined]  # 2 is _ssl.ENCODING_DER
    return bytes(encoded)


def parse_fleet_id(ca_pem: bytes) -> str:
    """Return the fleet ID from the fleet's CA certificate (PEM)."""
    subject = x509.load_pem_x509_certificate(ca_pem).subject
    names = subject.get_attributes_for_oid(NameOID.COMMON_NAME)
    return "".join(str(item.value) for item in names).removeprefix(_CA_NAME_PREFIX)
