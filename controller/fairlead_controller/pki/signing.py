"""Builds and signs X.509 certificates.

All generated keys are P-256. Leaf certificates are backdated by an hour to allow for clock skew. No certificate expires
after its CA.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from ipaddress import ip_address

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from fairlead_controller.model.fleet import CaRecord
from fairlead_controller.model.security.keys import BACKDATE_SECONDS
from fairlead_controller.wiring.ports import Clock
from fairlead_wire.errors import Invalid
from fairlead_wire.security.identity import encode_certificate_pem, encode_key_pem, generate_key, load_key

BACKDATE_PERIOD = timedelta(seconds=BACKDATE_SECONDS)
CA_VALIDITY_DAYS = 3650
# A leaf certificate from a wrong clock is replaced automatically, but a CA is not. Its start is therefore fixed.
CA_NOT_BEFORE = datetime(2020, 1, 1, tzinfo=UTC)
SERIAL_BYTES = 20
# ub-common-name and ub-organization-name of RFC 5280, appendix A.1.
MAX_NAME_LENGTH = 64

PublicKey = ec.EllipticCurvePublicKey | rsa.RSAPublicKey


@dataclass(frozen=True)
class IssueStamp:
    """The issue time (Unix seconds) and serial number of a new certificate."""

    now: float
    serial: int

    @staticmethod
    def generate(clock: Clock) -> IssueStamp:
        """Return a stamp with the current time and a random 159-bit serial number.

        RFC 5280 allows 20 octets and requires a positive number.
        """
        return IssueStamp(clock.now(), max(1, int.from_bytes(clock.random_bytes(SERIAL_BYTES)) >> 1))

    def with_serial_suffix(self, suffix: str) -> IssueStamp:
        """Return a stamp whose serial number ends with these hexadecimal digits. The other digits stay random."""
        digits = f"{self.serial:x}"
        return IssueStamp(self.now, int(digits[: len(digits) - len(suffix)] + suffix, 16))


@dataclass(frozen=True)
class CertificateProfile:
    """The subject, alternative names, usages and lifetime of a leaf certificate.

    `attributes` are subject attributes in addition to the common name and the organization.
    """

    common_name: str
    organization: str = ""
    dns_names: tuple[str, ...] = ()
    ip_addresses: tuple[str, ...] = ()
    server: bool = False
    client: bool = False
    days: float = 365
    attributes: tuple[x509.NameAttribute[str], ...] = ()


def generate_ca(
    scope: str, name: str, common_name: str, stamp: IssueStamp, name_constraints: x509.NameConstraints | None = None
) -> CaRecord:
    """Generate a key and a self-signed CA that is valid for ten years and cannot sign intermediate CAs."""
    key = generate_key()
    public_key = key.public_key()
    subject = _build_subject(common_name, "")
    builder = _create_builder(subject, subject, public_key, stamp)
    builder = builder.not_valid_before(min(CA_NOT_BEFORE, _get_issue_time(stamp) - BACKDATE_PERIOD))
    builder = builder.not_valid_after(_compute_expiry(stamp, CA_VALIDITY_DAYS))
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
    builder = builder.add_extension(_build_key_usage(is_ca=True), critical=True)
    builder = builder.add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(public_key), critical=False)
    if name_constraints is not None:
        builder = builder.add_extension(name_constraints, critical=True)
    return CaRecord(scope, name, encode_certificate_pem(builder.sign(key, hashes.SHA256())), encode_key_pem(key))


def sign_certificate(ca: CaRecord, public_key: PublicKey, profile: CertificateProfile, stamp: IssueStamp) -> bytes:
    """Sign a leaf certificate and return it as PEM. Raises `Invalid` for an invalid profile."""
    issuer = x509.load_pem_x509_certificate(ca.certificate)
    subject = x509.Name([*_build_subject(profile.common_name, profile.organization), *profile.attributes])
    builder = _create_builder(subject, issuer.subject, public_key, stamp)
    builder = builder.not_valid_before(_get_issue_time(stamp) - BACKDATE_PERIOD)
    builder = builder.not_valid_after(min(_compute_expiry(stamp, profile.days), issuer.not_valid_after_utc))
    builder = builder.add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
    builder = builder.add_extension(_build_key_usage(is_rsa=isinstance(public_key, rsa.RSAPublicKey)), critical=True)
    builder = builder.add_extension(_build_extended_key_usage(profile), critical=False)
    builder = builder.add_extension(_build_authority_key_identifier(issuer), critical=False)
    names = _build_alternative_names(profile)
    if names:
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    return encode_certificate_pem(builder.sign(load_key(ca.key), hashes.SHA256()))


def read_expiry(certificate: bytes) -> float:
    """Return the expiry of the first certificate in a PEM chain as Unix time."""
    return x509.load_pem_x509_certificate(certificate).not_valid_after_utc.timestamp()


@lru_cache(maxsize=4096)
def read_key_identifier(certificate: bytes) -> str:
    """Return the certificate's subject key identifier (RFC 5280, 4.2.1.2) in hex.

    The certificates that a CA signs have this value as their authority key identifier.
    """
    loaded = x509.load_pem_x509_certificate(certificate)
    return loaded.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value.digest.hex()


def _create_builder(
    subject: x509.Name, issuer: x509.Name, public_key: PublicKey, stamp: IssueStamp
) -> x509.CertificateBuilder:
    """Return a certificate builder with the fields that CAs and leaf certificates share."""
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(public_key)
        .serial_number(stamp.serial)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(public_key), critical=False)
    )


def _get_issue_time(stamp: IssueStamp) -> datetime:
    """Return a new certificate's issue time as a UTC datetime, in whole seconds."""
    return datetime.fromtimestamp(int(stamp.now), UTC)


def _compute_expiry(stamp: IssueStamp, days: float) -> datetime:
    if days <= 0:
        raise Invalid(f"Invalid certificate lifetime: {days} days.", "Use a lifetime of at least 1 day.")
    return _get_issue_time(stamp) + timedelta(days=days)


def _build_subject(common_name: str, organization: str) -> x509.Name:
    """Build an X.509 subject. Raises `Invalid` if a name is too long."""
    attributes = [(NameOID.ORGANIZATION_NAME, organization), (NameOID.COMMON_NAME, common_name)]
    for _, text in attributes:
        if (length := len(text.encode())) > MAX_NAME_LENGTH:
            raise Invalid(
                f"The name {text!r} is too long for a certificate: {length} bytes (limit: {MAX_NAME_LENGTH}).",
                "Use a shorter name.",
            )
    return x509.Name([x509.NameAttribute(oid, text) for oid, text in attributes if text])


def _build_key_usage(is_ca: bool = False, is_rsa: bool = False) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=True,
        content_commitment=False,
        # Only RSA keys support key exchange by encipherment.
        key_encipherment=is_rsa,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=is_ca,
        crl_sign=is_ca,
        encipher_only=False,
        decipher_only=False,
    )


def _build_extended_key_usage(profile: CertificateProfile) -> x509.ExtendedKeyUsage:
    enabled = {ExtendedKeyUsageOID.SERVER_AUTH: profile.server, ExtendedKeyUsageOID.CLIENT_AUTH: profile.client}
    usages = [usage for usage, is_enabled in enabled.items() if is_enabled]
    if not usages:
        # Without this extension, the certificate would be valid for every purpose.
        raise Invalid(
            f"The certificate for {profile.common_name!r} has no extended key usage.",
            "Specify server or client authentication.",
        )
    return x509.ExtendedKeyUsage(usages)


def _build_authority_key_identifier(issuer: x509.Certificate) -> x509.AuthorityKeyIdentifier:
    extension = issuer.extensions.get_extension_for_class(x509.SubjectKeyIdentifier)
    return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(extension.value)


def _build_alternative_names(profile: CertificateProfile) -> list[x509.GeneralName]:
    names: list[x509.GeneralName] = [x509.DNSName(name) for name in profile.dns_names]
    return names + [x509.IPAddress(ip_address(address)) for address in profile.ip_addresses]


def encode_public_key(public_key: PublicKey) -> bytes:
    """Return the public key as a PEM SubjectPublicKeyInfo."""
    return public_key.public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
