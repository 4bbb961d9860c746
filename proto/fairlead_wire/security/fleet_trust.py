"""Identifies fleet CAs in PEM bundles and certificates. A CA's ID is its subject key identifier in hexadecimal."""

from __future__ import annotations

from cryptography import x509


def list_ca_ids(bundle: bytes) -> tuple[str, ...]:
    """Return the IDs of the CAs in a PEM bundle, in order. Raises `ValueError` if the bundle is malformed."""
    try:
        return tuple(
            ca.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value.digest.hex()
            for ca in x509.load_pem_x509_certificates(bundle)
        )
    except x509.ExtensionNotFound:
        raise ValueError("a CA certificate has no subject key identifier") from None


def read_issuer_id(certificate: x509.Certificate) -> str:
    """Return the ID of the CA that a certificate names as its issuer, or "". This does not verify the signature."""
    try:
        extension = certificate.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier)
    except x509.ExtensionNotFound:
        return ""
    return (extension.value.key_identifier or b"").hex()


def check_bundle(bundle: bytes, chain: bytes) -> None:
    """Raise `ValueError` unless a PEM bundle is well formed and has the CA of the first certificate in `chain`."""
    if read_issuer_id(x509.load_pem_x509_certificate(chain)) not in list_ca_ids(bundle):
        raise ValueError("the CA bundle does not have the CA of the client certificate")
