"""Generates, stores and rotates the versions of a cluster's CAs and keys.

Each version is one record. The active version has the key's name, such as `etcd`. The others have a suffix:
`etcd.next`, `etcd.previous` and `etcd.first`. A restored encryption key is `encryption.restored.ID`.
"""

from __future__ import annotations

from base64 import urlsafe_b64encode
from collections.abc import Iterable
from dataclasses import replace
from functools import lru_cache
from hashlib import sha256

from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_pem_public_key

from fairlead_controller.model.fleet import CaRecord
from fairlead_controller.model.security.keys import IDENTITY, KeyName, KeyRing, KeyVersion
from fairlead_controller.pki.key_archive import archive_keys
from fairlead_controller.pki.signing import (
    MAX_NAME_LENGTH,
    IssueStamp,
    encode_public_key,
    generate_ca,
    read_key_identifier,
)
from fairlead_controller.store.port import Repositories
from fairlead_controller.wiring.ports import Clock
from fairlead_wire.kubernetes.encryption import compute_key_id
from fairlead_wire.security.identity import encode_key_pem, generate_key

ENCRYPTION_KEY_BYTES = 32
_SUFFIXES = ("", ".next", ".previous", ".first")
"""The suffix of each record's name, in the order of the fields of `KeyRing`."""
_RESTORED = ".restored."


def generate_record(cluster: str, name: KeyName, clock: Clock) -> CaRecord:
    """Generate a new version of a cluster's CA or key. All versions of a CA have the same subject."""
    if name.is_ca:
        subject = f"Fairlead {name} {cluster}"[:MAX_NAME_LENGTH]
        return generate_ca(cluster, name.value, subject, IssueStamp.generate(clock))
    if name is KeyName.ENCRYPTION:
        secret = clock.random_bytes(ENCRYPTION_KEY_BYTES)
        return CaRecord(cluster, name.value, compute_key_id(secret).encode(), secret)
    key_pair = generate_key()
    return CaRecord(cluster, name.value, encode_public_key(key_pair.public_key()), encode_key_pem(key_pair))


def generate_version(cluster: str, name: KeyName, clock: Clock) -> KeyVersion:
    """Generate a new version of a cluster's CA or key, as for `with_next_key`."""
    return _to_version(name, generate_record(cluster, name, clock))


def build_rings(records: Iterable[CaRecord]) -> dict[KeyName, KeyRing]:
    """Group the records of one cluster into key rings."""
    by_name = {record.name: record for record in records}
    rings: dict[KeyName, KeyRing] = {}
    for name in KeyName:
        versions = (by_name.get(name + suffix) for suffix in _SUFFIXES)
        active, upcoming, previous, first = (_to_version(name, record) if record else None for record in versions)
        if active is not None:
            restored = (_to_version(name, by_name[key]) for key in sorted(by_name) if key.startswith(name + _RESTORED))
            rings[name] = KeyRing(active, upcoming, previous, first, tuple(restored))
    return rings


def read_rings(repositories: Repositories, cluster: str) -> dict[KeyName, KeyRing]:
    """Return the key rings of a cluster."""
    return build_rings(repositories.cas.list_scope(cluster))


def with_next_key(name: KeyName, ring: KeyRing | None, version: KeyVersion) -> KeyRing:
    """Return a ring that also trusts `version`. Only the encryption key can be without a ring."""
    ring = ring or KeyRing(IDENTITY)
    # The MetalLB memberlist key is derived from the first service account key. No other old secret is needed.
    first = ring.original if name is KeyName.SERVICE_ACCOUNT else replace(ring.original, secret=b"")
    return replace(ring, next=version, first=first)


def store_ring(repositories: Repositories, cluster: str, name: KeyName, ring: KeyRing) -> None:
    """Replace the stored versions of a key. Encryption keys are also archived for the cluster's snapshots."""
    if name is KeyName.ENCRYPTION:
        archive_keys(repositories, cluster, ring.trusted)
        for record in repositories.cas.list_scope(cluster):
            if record.name.startswith(name + _RESTORED):
                repositories.cas.remove(cluster, record.name)
        for key in ring.restored:
            repositories.cas.put(CaRecord(cluster, name + _RESTORED + key.id, key.public, key.secret))
    for suffix, version in zip(_SUFFIXES, (ring.active, ring.next, ring.previous, ring.first), strict=True):
        if version is None:
            repositories.cas.remove(cluster, name + suffix)
        else:
            repositories.cas.put(CaRecord(cluster, name + suffix, version.public, version.secret))


def _to_version(name: KeyName, record: CaRecord) -> KeyVersion:
    if name is KeyName.ENCRYPTION:
        key_id = record.certificate.decode()
    elif name.is_ca:
        key_id = read_key_identifier(record.certificate)
    else:
        key_id = _compute_token_key_id(record.certificate)
    return KeyVersion(key_id, record.certificate, record.key)


@lru_cache(maxsize=1024)
def _compute_token_key_id(public_key_pem: bytes) -> str:
    """Return the `kid` header that Kubernetes writes into the tokens that this key verifies."""
    der = load_pem_public_key(public_key_pem).public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    return urlsafe_b64encode(sha256(der).digest()).rstrip(b"=").decode()
