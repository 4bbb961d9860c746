"""Parses the CA certificates that users provide for a registry. No I/O."""

from __future__ import annotations

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, load_der_private_key

from fairlead_wire.errors import Invalid
from fairlead_wire.util.text_files import decode_text

MAX_CA_FILE_BYTES = 128 * 1024
"""Enough for about 80 certificates. Every agent receives the certificates of all registries in one message."""
_DER_PREFIXES = (b"\x30\x81", b"\x30\x82", b"\x30\x2e", b"\x30\x77")
"""An ASN.1 sequence with a long length, or with the short length of an Ed25519 or P-256 key."""
_EXPORT_HINT = "Export the CA certificate as PEM (Base64 X.509) or DER and try again."


def parse_ca_file(content: bytes, name: str) -> tuple[x509.Certificate, ...]:
    """Return the distinct certificates in a PEM or DER file. Errors call the file `name`.

    Raises `Invalid` if the file is too large, contains a private key or has no valid certificate.
    """
    if len(content) > MAX_CA_FILE_BYTES:
        raise Invalid(
            f"{name} is larger than {MAX_CA_FILE_BYTES // 1024} KiB.",
            "Include only the registry's CA certificates. Docker already trusts the system's CAs.",
        )
    if content.startswith(_DER_PREFIXES) and b"-----BEGIN" not in content:
        return (_parse_der(content, name),)
    text = _decode_pem(content, name)
    if "PRIVATE KEY-----" in text:
        raise _build_private_key_error(name)
    if "CERTIFICATE REQUEST-----" in text:
        raise Invalid(f"{name} contains a certificate signing request (CSR), not a certificate.", _EXPORT_HINT)
    if "-----BEGIN CERTIFICATE-----" not in text:
        raise Invalid(f"{name} contains no certificate.", _EXPORT_HINT)
    try:
        certificates = x509.load_pem_x509_certificates(text.encode())
    except (ValueError, x509.InvalidVersion):
        certificates = []
    if len(certificates) != text.count("-----BEGIN CERTIFICATE-----"):
        raise Invalid(f"{name} contains a damaged or incomplete certificate.", _EXPORT_HINT)
    return tuple(dict.fromkeys(certificates))


def normalize_ca_file(content: bytes, name: str) -> str:
    """Return only the certificates in a PEM or DER file, as PEM. Raises `Invalid` like `parse_ca_file`."""
    return "".join(certificate.public_bytes(Encoding.PEM).decode() for certificate in parse_ca_file(content, name))


def _decode_pem(content: bytes, name: str) -> str:
    """Decode a PEM file. The text around its blocks is ignored, so that text may use any code page."""
    try:
        return decode_text(content, name)
    except Invalid:
        return content.decode("ascii", "ignore")


def _parse_der(content: bytes, name: str) -> x509.Certificate:
    try:
        return x509.load_der_x509_certificate(content)
    except (ValueError, x509.InvalidVersion):
        if _is_der_private_key(content):
            raise _build_private_key_error(name) from None
        raise Invalid(
            f"{name} is not an X.509 certificate. PKCS #7 (.p7b) and PKCS #12 (.pfx) files are not supported.",
            _EXPORT_HINT,
        ) from None


def _is_der_private_key(content: bytes) -> bool:
    try:
        load_der_private_key(content, None)
    except TypeError:  # The key is encrypted.
        return True
    except ValueError:
        return False
    return True


def _build_private_key_error(name: str) -> Invalid:
    return Invalid(f"{name} contains a private key.", "Use a file that contains only the CA certificate.")
