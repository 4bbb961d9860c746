"""Converts a cluster's CAs, keys and certificates to API messages. No I/O."""

from __future__ import annotations

from collections.abc import Iterator
from functools import lru_cache

from cryptography import x509
from cryptography.x509.oid import NameOID

from fairlead.api.v1 import certificates_pb2
from fairlead_controller.api.resource_names import NODES, format_resource_name
from fairlead_controller.api.views.messages import to_timestamp
from fairlead_controller.model.cluster_state import ClusterPki
from fairlead_controller.model.security.keys import IDENTITY, KeyName, KeyVersion
from fairlead_controller.plan.status.keys.inventory import NodeCertificate


def build_key_messages(pki: ClusterPki) -> Iterator[certificates_pb2.ClusterKey]:
    """Yield every trusted version of a cluster's CAs and keys, without its secret."""
    for name, role, version in _list_versions(pki):
        subject, expires_at = _read_ca(version.public) if name.is_ca else ("", 0.0)
        yield certificates_pb2.ClusterKey(
            name=name, id=version.id, role=role, subject=subject, expire_time=to_timestamp(expires_at)
        )


def build_certificate_message(
    certificate: NodeCertificate, pki: ClusterPki, now: float
) -> certificates_pb2.NodeCertificate:
    """Return the API message of a node's certificate."""
    return certificates_pb2.NodeCertificate(
        node=format_resource_name(NODES, certificate.node),
        name=certificate.name,
        path=certificate.spec.path,
        subject=certificate.spec.common_name,
        issuer=certificate.spec.authority,
        issuer_id=certificate.issuer_id,
        issuer_role=next((role for _, role, version in _list_versions(pki) if version.id == certificate.issuer_id), ""),
        expire_time=to_timestamp(certificate.expires_at),
        state=certificate.get_status(now),
        reachable=certificate.is_reachable,
    )


def read_ca_expiries(pki: ClusterPki) -> dict[KeyName, float]:
    """Return when each CA of a cluster expires. The active and the previous version are both in use."""
    return {
        name: min(_read_ca(key.public)[1] for key in (ring.active, ring.previous) if key)
        for name, ring in pki.rings.items()
        if name.is_ca
    }


def _list_versions(pki: ClusterPki) -> Iterator[tuple[KeyName, str, KeyVersion]]:
    """Yield the name, role and version of every trusted key."""
    for name, ring in pki.rings.items():
        roles = {ring.next: "next", ring.previous: "previous", ring.active: "active"}
        yield from ((name, roles.get(key, "restored"), key) for key in ring.trusted if key.id != IDENTITY.id)


@lru_cache(maxsize=1024)
def _read_ca(certificate: bytes) -> tuple[str, float]:
    """Return the common name and the expiry of a PEM certificate."""
    loaded = x509.load_pem_x509_certificate(certificate)
    names = loaded.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
    return "".join(str(name.value) for name in names), loaded.not_valid_after_utc.timestamp()
