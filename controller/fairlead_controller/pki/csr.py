"""Extracts the public key from a certificate signing request (CSR). All other fields of a CSR are ignored."""

from __future__ import annotations

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from fairlead_controller.pki.signing import PublicKey
from fairlead_wire.errors import Invalid

# A CSR with an RSA-8192 key has about 2.5 KiB, so a much larger input is not a CSR.
MAX_CSR_BYTES = 16 * 1024
ALLOWED_RSA_BITS = range(2048, 8193)
ALLOWED_CURVES = (ec.SECP256R1, ec.SECP384R1, ec.SECP521R1)
NEW_CSR_HINT = "Generate a P-256 key and send a PKCS #10 certificate signing request for it."


def extract_public_key(csr: bytes) -> PublicKey:
    """Return the public key of a PKCS #10 CSR (PEM or DER).

    Raises `Invalid` if the CSR is malformed, is not signed by its own key, or has a weak key.
    """
    parsed = _parse_csr(csr)
    try:
        key = parsed.public_key()
        is_signed = parsed.is_signature_valid
    except (ValueError, UnsupportedAlgorithm):
        raise Invalid("The certificate signing request has an unsupported key type.", NEW_CSR_HINT) from None
    if not is_signed:
        raise Invalid("The certificate signing request is not signed by its own key.", NEW_CSR_HINT)
    return _require_strong_key(key)


def _parse_csr(csr: bytes) -> x509.CertificateSigningRequest:
    if len(csr) > MAX_CSR_BYTES:
        raise Invalid(f"The certificate signing request is larger than {MAX_CSR_BYTES} bytes.", NEW_CSR_HINT)
    try:
        return x509.load_der_x509_csr(csr) if _is_der(csr) else x509.load_pem_x509_csr(csr)
    except (ValueError, x509.InvalidVersion, UnsupportedAlgorithm):
        raise Invalid("Cannot parse the certificate signing request.", NEW_CSR_HINT) from None


def _is_der(csr: bytes) -> bool:
    return csr.startswith(b"\x30")  # the ASN.1 tag of a SEQUENCE


def _require_strong_key(key: object) -> PublicKey:
    """Return the key if it has an allowed curve or RSA size, or raise `Invalid`."""
    if isinstance(key, ec.EllipticCurvePublicKey) and isinstance(key.curve, ALLOWED_CURVES):
        return key
    if isinstance(key, rsa.RSAPublicKey) and key.key_size in ALLOWED_RSA_BITS:
        return key
    raise Invalid("The key in the certificate signing request is too weak or has an unsupported type.", NEW_CSR_HINT)
