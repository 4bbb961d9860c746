"""The only writer of a cluster's operation state. `plan.operations.lifecycle` computes what it stores."""

from __future__ import annotations

from collections.abc import Mapping

from fairlead_controller.model.cluster_state import Cluster, ClusterPhase
from fairlead_controller.model.security.keys import KeyName, KeyVersion
from fairlead_controller.pki.key_rings import read_rings, store_ring, with_next_key
from fairlead_controller.plan.rolling_tables import align_rings
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason


def store_operations(
    repositories: Repositories, cluster: Cluster, next_keys: Mapping[KeyName, KeyVersion] | None = None
) -> None:
    """Store a cluster's operations and its pause, with the keys of the phase. `next_keys` start a rotation."""
    before = repositories.clusters.get(cluster.name)
    assert before is not None
    if before.rotation or cluster.rotation:
        _store_keys(repositories, before, cluster, next_keys or {})
    repositories.clusters.set_operations(cluster)


def _store_keys(
    repositories: Repositories, before: Cluster, after: Cluster, next_keys: Mapping[KeyName, KeyVersion]
) -> None:
    """Store the key rings that the rotation's phase requires. Raises `Refused` if keys would stay half rotated."""
    name = after.name
    rings = read_rings(repositories, name)
    is_half_rotated = any(ring.next or ring.previous for ring in rings.values())
    if is_half_rotated and (next_keys or _ends_rotation(before, after)):
        raise Refused(
            f"The keys of cluster {name} are half rotated. Nothing was changed.",
            f"Run `fairlead rollout resume {name}` to finish that rotation first.",
            reason=Reason.OPERATION_IN_PROGRESS,
        )
    added = {key: with_next_key(key, rings.get(key), version) for key, version in next_keys.items()}
    for key, ring in align_rings(after.rotation, rings | added).items():
        if ring != rings.get(key):
            store_ring(repositories, name, key, ring)


def _ends_rotation(before: Cluster, after: Cluster) -> bool:
    """Return whether a change ends or replaces the rotation of a cluster that is not being deleted."""
    if before.rotation is None or after.phase is not ClusterPhase.ACTIVE:
        return False
    return after.rotation is None or after.rotation.id != before.rotation.id
