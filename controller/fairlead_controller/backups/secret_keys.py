"""Finds the keys that decrypt the Secrets in a snapshot. They are not the keys that encrypt the snapshot's copies."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass, replace

from fairlead_controller.model.backups.snapshot import SnapshotRecord
from fairlead_controller.model.cluster_state import ClusterPki
from fairlead_controller.model.security.keys import IDENTITY, KeyName, KeyRing, KeyVersion
from fairlead_controller.pki.key_archive import read_archived_keys
from fairlead_controller.pki.key_rings import read_rings
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import Invalid, Refused
from fairlead_wire.kubernetes.encryption import compute_key_id, parse_encryption_config, render_encryption_config
from fairlead_wire.reasons import Reason

_ENCRYPTED_VALUE = re.compile(rb"k8s:enc:secretbox:v1:([0-9a-f]{16}):")
_OVERLAP_BYTES = 64
MAX_KEYS = 1000
"""Limits the memory for a file that only looks like it has many keys."""


@dataclass(frozen=True)
class SnapshotKeys:
    """The keys that a snapshot may need: those that the controller has, and the IDs of those that it does not."""

    available: tuple[KeyVersion, ...] = (IDENTITY,)
    missing_ids: tuple[str, ...] = ()

    def add_to_ring(self, ring: KeyRing | None) -> KeyRing:
        """Return a cluster's encryption keys, extended so that its API servers can also read the snapshot."""
        ring = ring or KeyRing(IDENTITY)
        # The next and previous keys are listed too, because an undo can drop them without writing the Secrets again.
        restored = {version.id: version for version in (*ring.restored, *self.available) if version != ring.active}
        return replace(ring, restored=tuple(restored[key_id] for key_id in sorted(restored)))

    def add_to_pki(self, pki: ClusterPki) -> ClusterPki:
        """Return a cluster's keys with the ring from `add_to_ring`."""
        ring = self.add_to_ring(pki.rings.get(KeyName.ENCRYPTION))
        return replace(pki, rings={**pki.rings, KeyName.ENCRYPTION: ring})


class KeyIdScanner:
    """Collects the key IDs of the encrypted values in a snapshot file.

    The result can have too many IDs, because the file also contains deleted values and users' own data.
    """

    def __init__(self) -> None:
        self._ids: set[str] = set()
        self._tail = b""

    def feed(self, chunk: bytes) -> None:
        """Scan the next part of the file."""
        data = self._tail + chunk
        for match in _ENCRYPTED_VALUE.finditer(data):
            if len(self._ids) < MAX_KEYS:
                self._ids.add(match[1].decode())
        self._tail = data[-_OVERLAP_BYTES:]

    @property
    def key_ids(self) -> tuple[str, ...]:
        """The IDs so far. They include `IDENTITY`, because a scan cannot rule out unencrypted Secrets."""
        return (*sorted(self._ids), IDENTITY.id)


def read_trusted_ids(repositories: Repositories, cluster: str) -> tuple[str, ...]:
    """Return the IDs of the keys that the Secrets in a cluster's etcd can be stored with now."""
    ring = read_rings(repositories, cluster).get(KeyName.ENCRYPTION, KeyRing(IDENTITY))
    return tuple(version.id for version in ring.trusted)


def read_snapshot_keys(repositories: Repositories, record: SnapshotRecord) -> SnapshotKeys:
    """Return the keys for a snapshot. If its record does not list them, they are all keys of its cluster."""
    archive = read_archived_keys(repositories, record.cluster)
    ids = tuple(archive) if record.secret_key_ids is None else record.secret_key_ids
    missing = tuple(key_id for key_id in ids if key_id not in archive)
    return SnapshotKeys(tuple(archive[key_id] for key_id in ids if key_id in archive), missing)


def read_exported_keys(repositories: Repositories, record: SnapshotRecord, scanned_ids: Iterable[str]) -> bytes:
    """Return the key file for an exported snapshot, with the keys that an import of the snapshot looks for."""
    ids = tuple(dict.fromkeys((*(record.secret_key_ids or ()), *scanned_ids)))
    return render_keys(read_snapshot_keys(repositories, replace(record, secret_key_ids=ids)).available)


def read_sandbox_config(repositories: Repositories, cluster: str, keys: SnapshotKeys) -> bytes:
    """Return the EncryptionConfiguration that the cluster would have after a restore, or nothing if it has no keys."""
    return render_keys(keys.add_to_ring(read_rings(repositories, cluster).get(KeyName.ENCRYPTION)).trusted)


def render_keys(versions: Iterable[KeyVersion]) -> bytes:
    """Return an EncryptionConfiguration with these keys, or nothing if none of them encrypts."""
    pairs = [(version.id, version.secret) for version in versions]
    return render_encryption_config(pairs) if any(secret for _, secret in pairs) else b""


def parse_keys(content: bytes) -> tuple[KeyVersion, ...]:
    """Return the keys in an exported key file. Raises `Invalid`. A key's ID is its digest, so none can be forged."""
    keys = parse_encryption_config(content)
    if not 0 < len(keys) <= MAX_KEYS or any(compute_key_id(secret) != key_id for key_id, secret in keys.items()):
        raise Invalid(
            "The key file is damaged or was not written by Fairlead. Nothing was imported.",
            "Use an unchanged file from `fairlead backup snapshot export --keys-out FILE`.",
        )
    return tuple(KeyVersion(key_id, key_id.encode(), secret) for key_id, secret in keys.items())


def build_missing_keys_error(record: SnapshotRecord, keys: SnapshotKeys, verb: str) -> Refused:
    """Return the error for a snapshot whose Secrets cannot be decrypted. `verb` is like "restore"."""
    advice = f" If the key is no longer in use, `fairlead backup snapshot verify {record.name}` confirms that."
    return Refused(
        f"Cannot {verb} snapshot {record.name}: its Secrets are encrypted with key {', '.join(keys.missing_ids[:5])}, "
        f"which the controller does not have for cluster {record.cluster}. Nothing was changed.",
        "Export the snapshot with `--keys-out KEYS` where it was created, and run `fairlead backup snapshot import "
        f"FILE --keys KEYS --cluster {record.cluster}`.{'' if verb == 'verify' else advice}",
        reason=Reason.SNAPSHOT_KEY_MISSING,
    )
