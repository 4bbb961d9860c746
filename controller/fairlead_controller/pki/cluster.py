"""Creates a cluster's CAs and signs the certificates that its assignments list."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from fairlead_controller.model.cluster_state import ClusterPki
from fairlead_controller.model.fleet import CaRecord
from fairlead_controller.model.security.keys import KeyName, KeyRing
from fairlead_controller.pki.csr import extract_public_key
from fairlead_controller.pki.key_rings import build_rings, generate_record, read_rings
from fairlead_controller.pki.signing import (
    CertificateProfile,
    IssueStamp,
    sign_certificate,
)
from fairlead_controller.store.port import Repositories
from fairlead_controller.wiring.ports import Clock
from fairlead_wire.errors import Missing
from fairlead_wire.protocol.assignment import CertificateSpec

CA_NAMES = ("cluster", "front-proxy", "etcd")
SERVICE_ACCOUNT = "service-account"


def generate_cluster_cas(cluster: str, clock: Clock) -> tuple[CaRecord, ...]:
    """Generate the three CAs and the service account key pair of a new cluster."""
    return tuple(generate_record(cluster, KeyName(name), clock) for name in (*CA_NAMES, SERVICE_ACCOUNT))


def ensure_cluster_pki(repositories: Repositories, cluster: str, clock: Clock) -> ClusterPki:
    """Return the cluster's PKI, and generate and store its CAs first if it has none."""
    if repositories.cas.get(cluster, CA_NAMES[0]) is None:
        for record in generate_cluster_cas(cluster, clock):
            repositories.cas.put(record)
    return read_cluster_pki(repositories, cluster)


def read_cluster_pki(repositories: Repositories, cluster: str) -> ClusterPki:
    """Return the CA certificates and keys that the cluster's assignments need. The result is empty without CAs."""
    return build_cluster_pki(repositories.cas.list_scope(cluster))


def build_cluster_pki(records: Iterable[CaRecord]) -> ClusterPki:
    """Build a cluster's PKI from the records of `generate_cluster_cas`, whether stored or not."""
    return ClusterPki.from_rings(build_rings(records))


def sign_planned_certificate(
    rings: Mapping[KeyName, KeyRing], cluster: str, spec: CertificateSpec, csr: bytes, stamp: IssueStamp
) -> bytes:
    """Sign the certificate that `spec` describes with one of the cluster's `rings`, and return it as PEM.

    Only the public key of the CSR (PKCS #10, DER) is used. Raises `Invalid` for a bad CSR, and `Missing` if the cluster
    does not have the CA.
    """
    ring = _require_ring(rings, cluster, spec.authority)
    # During a rotation, an assignment can still name the previous version.
    version = next((version for version in ring.trusted if version.id == spec.issuer), ring.active)
    ca = CaRecord(cluster, spec.authority, version.public, version.secret)
    return sign_certificate(
        ca, extract_public_key(csr), build_profile(spec), stamp.with_serial_suffix(spec.serial_suffix)
    )


def build_profile(spec: CertificateSpec) -> CertificateProfile:
    """Convert the spec of a node's certificate to the subject, names, usages and lifetime to sign it with."""
    return CertificateProfile(
        spec.common_name,
        spec.organization,
        spec.dns_names,
        spec.ip_addresses,
        spec.server,
        spec.client,
        spec.days,
    )


def issue_kubeconfig_certificate(
    repositories: Repositories, cluster: str, profile: CertificateProfile, csr: bytes, stamp: IssueStamp
) -> tuple[bytes, bytes]:
    """Sign a user's client certificate for the API server, and return it with the trusted CA certificates as PEM.

    `profile` is the subject that the planner chose. Raises `Invalid` and `Missing` like `sign_planned_certificate`.
    """
    ring = _require_ring(read_rings(repositories, cluster), cluster, KeyName.CLUSTER.value)
    ca = CaRecord(cluster, KeyName.CLUSTER.value, ring.active.public, ring.active.secret)
    return sign_certificate(ca, extract_public_key(csr), profile, stamp), ring.bundle


def _require_ring(rings: Mapping[KeyName, KeyRing], cluster: str, name: str) -> KeyRing:
    """Return the versions of the cluster's CA with this name. Raises `Missing` if it does not exist."""
    ring = rings.get(KeyName(name)) if name in CA_NAMES else None
    if ring is None:
        raise Missing(
            f"Certificate authority {name!r} of cluster {cluster!r} not found.",
            "Apply the cluster's spec again. If the error persists, restore a database backup.",
        )
    return ring
