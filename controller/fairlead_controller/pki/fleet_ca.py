"""Creates the fleet's CA and signs the certificates of nodes, users, the controller, registries and the dashboard."""

from __future__ import annotations

from collections.abc import Sequence
from ipaddress import ip_address, ip_network

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric import ec

from fairlead_controller.model.fleet import FLEET, CaRecord
from fairlead_controller.pki.csr import extract_public_key
from fairlead_controller.pki.signing import (
    MAX_NAME_LENGTH,
    CertificateProfile,
    IssueStamp,
    PublicKey,
    generate_ca,
    sign_certificate,
)
from fairlead_wire.security.channels import build_server_name
from fairlead_wire.security.identity import Principal, Role, build_seed_name, build_subject_attributes, parse_principal

NODE_VALIDITY_DAYS = 30
SERVER_VALIDITY_DAYS = 365


def generate_fleet_ca(fleet_id: str, stamp: IssueStamp) -> CaRecord:
    """Generate the CA that all members of the fleet trust exclusively."""
    return generate_ca(FLEET, FLEET, f"Fairlead fleet {fleet_id}", stamp)


def issue_node_certificate(ca: CaRecord, node_id: str, csr: bytes, stamp: IssueStamp) -> bytes:
    """Sign a 30-day client certificate for a node and return its PEM chain. Raises `Invalid` for a bad CSR (DER)."""
    profile = CertificateProfile(node_id, Role.AGENT.value, client=True, days=NODE_VALIDITY_DAYS)
    return issue_chain(ca, extract_public_key(csr), profile, stamp)


def issue_user_certificate(
    ca: CaRecord, principal: Principal, public_key: PublicKey, days: float, stamp: IssueStamp
) -> bytes:
    """Sign a client certificate for a user or program and return its PEM chain."""
    profile = CertificateProfile(
        principal.name, principal.role.value, client=True, days=days, attributes=build_subject_attributes(principal)
    )
    return issue_chain(ca, public_key, profile, stamp)


def reissue_client_certificate(
    ca: CaRecord, certificate: x509.Certificate, public_key: PublicKey, stamp: IssueStamp
) -> bytes:
    """Sign a certificate with the user, renewal policy and expiry of `certificate`, and return its PEM chain."""
    principal = parse_principal(certificate)
    assert principal is not None  # the caller has authenticated with the certificate
    days = (certificate.not_valid_after_utc.timestamp() - int(stamp.now)) / 86_400
    return issue_user_certificate(ca, principal, public_key, days, stamp)


def issue_server_certificate(
    ca: CaRecord, fleet_id: str, public_key: ec.EllipticCurvePublicKey, stamp: IssueStamp
) -> bytes:
    """Sign the controller's server certificate and return its PEM chain.

    Agents look for the pinned CA digest in this chain.
    """
    name = build_server_name(fleet_id)
    return issue_chain(
        ca, public_key, CertificateProfile(name, dns_names=(name,), server=True, days=SERVER_VALIDITY_DAYS), stamp
    )


def issue_registry_certificate(
    ca: CaRecord, fleet_id: str, host: str | Sequence[str], public_key: ec.EllipticCurvePublicKey, stamp: IssueStamp
) -> bytes:
    """Sign the server certificate of the fleet's registry and return its PEM chain.

    Docker verifies the certificate against `host`, one or more hosts at which nodes reach the registry. Raises
    `Invalid` if a host is neither a name nor an address.
    """
    hosts = (host,) if isinstance(host, str) else host
    return issue_chain(ca, public_key, _build_server_profile(f"registry.{fleet_id}", *hosts), stamp)


def generate_web_ca(name: str, host: str, stamp: IssueStamp) -> CaRecord:
    """Generate a dashboard CA that is constrained to `host`, so that users can safely trust it in their browsers.

    The CA's key cannot be used to impersonate another site. A name type without a constraint is unrestricted, so both
    DNS names and IP addresses are constrained.
    """
    if _is_ip_address(host):
        constraints = x509.NameConstraints([x509.IPAddress(ip_network(host)), x509.DNSName("invalid")], None)
    else:
        addresses = [x509.IPAddress(ip_network(cidr)) for cidr in ("0.0.0.0/0", "::/0")]
        constraints = x509.NameConstraints([x509.DNSName(host)], addresses)
    return generate_ca(FLEET, name, f"Fairlead dashboard at {host}"[:MAX_NAME_LENGTH], stamp, constraints)


def issue_web_certificate(ca: CaRecord, host: str, public_key: PublicKey, stamp: IssueStamp) -> bytes:
    """Sign the dashboard's server certificate and return its PEM chain."""
    return issue_chain(ca, public_key, _build_server_profile("Fairlead dashboard", host), stamp)


def _build_server_profile(common_name: str, *hosts: str) -> CertificateProfile:
    names, addresses = tuple(host for host in hosts if not _is_ip_address(host)), tuple(filter(_is_ip_address, hosts))
    return CertificateProfile(common_name, "", names, addresses, server=True, days=SERVER_VALIDITY_DAYS)


def issue_seed_certificate(ca: CaRecord, node_id: str, address: str, csr: bytes, stamp: IssueStamp) -> bytes:
    """Sign the server certificate of a zone's seed for its node's address, and return its PEM chain.

    The certificate has no role and no client usage, so it is not an identity. Raises `Invalid` for a bad CSR (DER).
    """
    profile = CertificateProfile(
        build_seed_name(node_id), "", ip_addresses=(address,), server=True, days=SERVER_VALIDITY_DAYS
    )
    return issue_chain(ca, extract_public_key(csr), profile, stamp)


def _is_ip_address(host: str) -> bool:
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


def issue_chain(ca: CaRecord, public_key: PublicKey, profile: CertificateProfile, stamp: IssueStamp) -> bytes:
    """Sign a certificate and return it as PEM, followed by the CA certificate."""
    return sign_certificate(ca, public_key, profile, stamp) + ca.certificate


def is_issued_by(ca: CaRecord, certificate: x509.Certificate) -> bool:
    """Return whether the CA signed the certificate. The caller must check the expiry."""
    try:
        certificate.verify_directly_issued_by(x509.load_pem_x509_certificate(ca.certificate))
    except (ValueError, TypeError, InvalidSignature):
        return False
    return True
