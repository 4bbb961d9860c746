"""Keys, certificate signing requests, and the identity in a fleet certificate.

The common name is the principal's name, and the organization is its role.
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from enum import StrEnum

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from fairlead_wire.security.renewal_policy import FIXED, RENEWABLE, is_renewable

PrivateKey = ec.EllipticCurvePrivateKey


class Role(StrEnum):
    """The role of a caller. `RANKED_ROLES` orders the roles of users and programs."""

    TENANT_READ_ONLY = "tenant-read-only"
    TENANT_DEVELOPER = "tenant-developer"
    TENANT_ADMIN = "tenant-admin"
    VIEWER = "viewer"
    PLANNER = "planner"
    OPERATOR = "operator"
    ADMIN = "admin"
    AGENT = "agent"


@dataclass(frozen=True)
class TenantScope:
    """One tenant of one cluster. Its text, CLUSTER/TENANT, takes the place of a cluster's name in a role's scope."""

    cluster: str
    name: str

    def __str__(self) -> str:
        return f"{self.cluster}/{self.name}"


def parse_tenant_scope(text: str) -> TenantScope | None:
    """Return the tenant in an entry of a role's scope, or None if the entry names a whole cluster."""
    cluster, separator, name = text.partition("/")
    return TenantScope(cluster, name) if separator else None


@dataclass(frozen=True)
class Principal:
    """An authenticated caller: the name and role from a verified certificate. An agent's name is its node ID.

    `clusters` limits the role to these clusters, and is empty for the whole fleet. `epoch` increases each time the name
    is revoked, which invalidates certificates with a lower epoch. `invited` marks a short-lived certificate that is
    renewed while it is in use. `renewable` marks a one-year certificate that is renewed in the same way.

    A member of a tenant has a tenant role, and a `TenantScope` as the only entry of `clusters`. That entry equals no
    cluster's name, so code that filters by cluster shows a member nothing.
    """

    name: str
    role: Role
    clusters: tuple[str, ...] = ()
    epoch: int = 0
    invited: bool = False
    renewable: bool = False

    @property
    def tenant(self) -> TenantScope | None:
        """The tenant of a member, or None for any other principal."""
        is_member = self.role in TENANT_ROLES and len(self.clusters) == 1
        return parse_tenant_scope(self.clusters[0]) if is_member else None

    def can_access(self, cluster: str) -> bool:
        """Return whether the role applies to this cluster. An empty name stands for resources outside any cluster."""
        return not self.clusters or cluster in self.clusters


USER_ROLES = (Role.VIEWER, Role.PLANNER, Role.OPERATOR, Role.ADMIN)
"""The roles for the fleet or for whole clusters, from the lowest to the highest."""
TENANT_ROLES = (Role.TENANT_READ_ONLY, Role.TENANT_DEVELOPER, Role.TENANT_ADMIN)
"""The roles of a tenant's members, from the lowest to the highest."""
RANKED_ROLES = (*TENANT_ROLES, *USER_ROLES)
_CLUSTER_OID, _EPOCH_OID, _INVITED_OID = NameOID.ORGANIZATIONAL_UNIT_NAME, NameOID.GENERATION_QUALIFIER, NameOID.TITLE
_POLICY_OID = x509.ObjectIdentifier("2.5.4.13")  # description


def build_seed_name(node_id: str) -> str:
    """Return the common name of the server certificate of a node's seed, a pull-through cache for images."""
    return f"seed.{node_id}"


def generate_key() -> PrivateKey:
    """Generate a P-256 private key. This is much faster than RSA-2048 (55,000 keys per second instead of 23)."""
    return ec.generate_private_key(ec.SECP256R1())


def encode_key_pem(key: PrivateKey) -> bytes:
    """Encode a private key as unencrypted PKCS #8 PEM."""
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def load_key(pem: bytes) -> PrivateKey:
    """Load a private key from PEM. Raises `ValueError` if it is not an unencrypted EC key."""
    key = serialization.load_pem_private_key(pem, password=None)
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise ValueError("not an EC private key")
    return key


def build_csr(key: PrivateKey, common_name: str = "fairlead") -> bytes:
    """Return a PKCS #10 certificate signing request in DER. The signer uses only its public key."""
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])
    request = x509.CertificateSigningRequestBuilder().subject_name(name).sign(key, hashes.SHA256())
    return request.public_bytes(serialization.Encoding.DER)


def encode_certificate_pem(certificate: x509.Certificate) -> bytes:
    """Encode a certificate as PEM."""
    return certificate.public_bytes(serialization.Encoding.PEM)


def hash_public_key(certificate: x509.Certificate) -> bytes:
    """Return the 32-byte SHA-256 of the certificate's SubjectPublicKeyInfo.

    The hash stays the same when the certificate is reissued for the same key.
    """
    info = certificate.public_key().public_bytes(
        serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
    )
    return hashlib.sha256(info).digest()


def parse_principal(certificate: x509.Certificate) -> Principal | None:
    """Return the principal in a fleet certificate, or None if the certificate has no valid name and role."""
    subject = certificate.subject

    def read_attribute(attribute: x509.ObjectIdentifier) -> tuple[str, ...]:
        return tuple(str(entry.value) for entry in subject.get_attributes_for_oid(attribute))

    names, roles = read_attribute(NameOID.COMMON_NAME), read_attribute(NameOID.ORGANIZATION_NAME)
    if len(names) != 1 or len(roles) != 1 or roles[0] not in set(Role):
        return None
    epoch = max(map(int, read_attribute(_EPOCH_OID)), default=0)
    validity = certificate.not_valid_after_utc - certificate.not_valid_before_utc
    invited = bool(read_attribute(_INVITED_OID))
    renewable = not invited and is_renewable("".join(read_attribute(_POLICY_OID)), validity.total_seconds())
    principal = Principal(names[0], Role(roles[0]), read_attribute(_CLUSTER_OID), epoch, invited, renewable)
    return None if principal.role in TENANT_ROLES and principal.tenant is None else principal


def build_subject_attributes(principal: Principal) -> tuple[x509.NameAttribute[str], ...]:
    """Return the certificate subject attributes for a user's clusters, epoch and renewal policy."""
    attributes = [(_CLUSTER_OID, cluster) for cluster in principal.clusters]
    attributes.append((_EPOCH_OID, str(principal.epoch or "")))
    if principal.invited:
        attributes.append((_INVITED_OID, "invited"))
    else:
        attributes.append((_POLICY_OID, RENEWABLE if principal.renewable else FIXED))
    return tuple(x509.NameAttribute(attribute, text) for attribute, text in attributes if text)
