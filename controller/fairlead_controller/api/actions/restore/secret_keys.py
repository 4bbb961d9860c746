"""Gives a cluster the encryption keys for reading the Secrets in the snapshot that it is restored from."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.backups.secret_keys import SnapshotKeys, build_missing_keys_error
from fairlead_controller.model.backups.snapshot import SnapshotRecord
from fairlead_controller.model.cluster_state import Cluster, ClusterState
from fairlead_controller.model.security.keys import IDENTITY, KeyName, KeyRing
from fairlead_controller.model.security.settings import get_apiserver_flags
from fairlead_controller.pki.key_rings import read_rings, store_ring
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import Refused
from fairlead_wire.kubernetes.encryption import CONFIG_FLAG
from fairlead_wire.reasons import Reason


def choose_restore_keys(
    state: ClusterState, restored: Cluster, record: SnapshotRecord, keys: SnapshotKeys
) -> SnapshotKeys:
    """Return the keys that a restore gives to the API servers. Raises `Refused` if they could not read the Secrets."""
    if keys.missing_ids:
        raise build_missing_keys_error(record, keys, "restore")
    ring = state.pki.rings.get(KeyName.ENCRYPTION, KeyRing(IDENTITY))
    has_own_keys = CONFIG_FLAG in get_apiserver_flags(restored.spec.spec) and ring.trusted == (IDENTITY,)
    if not has_own_keys or keys.available == (IDENTITY,):
        return keys
    if record.secret_key_ids is None:
        return SnapshotKeys()
    raise Refused(
        f"Cannot restore snapshot {record.name}: its Secrets are encrypted with Fairlead's keys, and cluster "
        f"{record.cluster} has its own {CONFIG_FLAG}. Nothing was changed.",
        "Choose another snapshot, or remove the flag from the spec and apply it first.",
        reason=Reason.SNAPSHOT_INCOMPATIBLE,
    )


def store_restore_keys(repositories: Repositories, cluster: str, keys: SnapshotKeys) -> None:
    """Add the keys to the cluster's ring, where they stay until a rotation has written all Secrets again."""
    ring = read_rings(repositories, cluster).get(KeyName.ENCRYPTION, KeyRing(IDENTITY))
    if (extended := keys.add_to_ring(ring)) != ring:
        store_ring(repositories, cluster, KeyName.ENCRYPTION, extended)


def describe_key_effects(state: ClusterState, keys: SnapshotKeys) -> Iterator[str]:
    """Yield the consequences of restoring Secrets that may not be stored with the cluster's active key."""
    name, active = state.cluster.name, state.pki.rings.get(KeyName.ENCRYPTION, KeyRing(IDENTITY)).active
    others = [version.id for version in keys.available if version != active]
    command = "fairlead apply" if active == IDENTITY else f"fairlead cluster secrets rotate-key {name}"
    if old_ids := [key_id for key_id in others if key_id != IDENTITY.id]:
        yield (
            f"The snapshot's Secrets can be encrypted with key {', '.join(old_ids)}. The API servers keep that key for "
            f"reading until the next `{command}` has written all Secrets again."
        )
    if IDENTITY.id in others:
        yield f"Secrets that are unencrypted in the snapshot stay unencrypted until you run `{command}`."
