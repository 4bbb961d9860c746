"""Enables or disables the encryption of Secrets when a spec is applied.

The spec is compared with the cluster's keys, not with the previous spec. The next apply therefore starts a rotation
again that was undone. Each change is a rotation from or to the `identity` provider.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from fairlead_controller.fleet_state.operation_state import store_operations
from fairlead_controller.model.cluster_state import Cluster, ClusterState
from fairlead_controller.model.rolling_operation import RotationSettings
from fairlead_controller.model.security.keys import IDENTITY, KeyName, KeyRing, KeyVersion
from fairlead_controller.model.security.settings import get_apiserver_flags, resolve_security
from fairlead_controller.pki.key_rings import generate_version, read_rings, store_ring
from fairlead_controller.plan.operations import lifecycle
from fairlead_controller.plan.operations.conflicts import build_rolling_error
from fairlead_controller.plan.operations.rotation import check_nodes_reachable, start_rotation
from fairlead_controller.store.port import Repositories
from fairlead_controller.wiring.ports import Clock
from fairlead_wire.errors import Refused
from fairlead_wire.kubernetes.encryption import CONFIG_FLAG
from fairlead_wire.reasons import Reason

_PLACEHOLDER = KeyVersion("planned", b"planned", b"")
"""Stands for the key in a plan. The real key is generated when the revision is accepted."""
_UNENCRYPTED = KeyRing(IDENTITY)
_STEPS = "Each API server restarts up to three times, and every Secret is written again."


def preview_encryption(newest: Cluster | None, state: ClusterState) -> tuple[ClusterState, tuple[str, ...]]:
    """Return the state with the keys that the planned revision leads to, and the plan's notes. Raises `Refused`."""
    candidate = state.cluster
    ring = state.pki.rings.get(KeyName.ENCRYPTION, _UNENCRYPTED)
    encrypts = resolve_security(candidate).encrypts_secrets
    if newest is None:
        return (_with_ring(state, KeyRing(_PLACEHOLDER)) if encrypts else state), ()
    if candidate.rolling is not None:
        _check_no_conflict(newest, candidate, ring)
        return state, ()
    if not _needs_rotation(candidate, ring):
        return state, ()
    # After an undo or a restore, every apply needs a rotation, including one that replaces a failed node.
    if encrypts != resolve_security(newest).encrypts_secrets:
        check_nodes_reachable(state)
    final = KeyRing(_PLACEHOLDER if encrypts else IDENTITY, first=ring.original)
    return _with_ring(state, final), tuple(_describe_change(newest, candidate, ring))


def apply_encryption_setting(repositories: Repositories, name: str, clock: Clock, *, is_new: bool = False) -> None:
    """Create the key of a new cluster, or start the rotation that the cluster's newest revision needs, if any."""
    cluster = repositories.clusters.get(name)
    ring = read_rings(repositories, name).get(KeyName.ENCRYPTION, _UNENCRYPTED)
    if cluster is None or cluster.rolling is not None or not _needs_rotation(cluster, ring):
        return
    encrypts = resolve_security(cluster).encrypts_secrets
    version = generate_version(name, KeyName.ENCRYPTION, clock) if encrypts else IDENTITY
    if is_new:
        store_ring(repositories, name, KeyName.ENCRYPTION, KeyRing(version))
        return
    rolling = start_rotation(clock.random_bytes(6).hex(), RotationSettings((KeyName.ENCRYPTION,)), clock.now())
    store_operations(repositories, lifecycle.continue_with(cluster, rolling), {KeyName.ENCRYPTION: version})


def _needs_rotation(cluster: Cluster, ring: KeyRing) -> bool:
    """Return whether the spec disagrees with the keys. A restore can leave keys in a cluster that does not encrypt."""
    return ring.active == IDENTITY if resolve_security(cluster).encrypts_secrets else ring.trusted != (IDENTITY,)


def _with_ring(state: ClusterState, ring: KeyRing) -> ClusterState:
    return replace(state, pki=replace(state.pki, rings={**state.pki.rings, KeyName.ENCRYPTION: ring}))


def _check_no_conflict(newest: Cluster, candidate: Cluster, ring: KeyRing) -> None:
    """Raise `Refused` if a revision needs a rotation, but starts or continues another rolling operation."""
    rolling = newest.rolling
    encrypts = resolve_security(candidate).encrypts_secrets
    is_undo = rolling is not None and rolling.rotation.is_undo
    final = ring.active if is_undo else ring.next or ring.active
    if encrypts == (final != IDENTITY):
        return
    change = f"{'enable' if encrypts else 'disable'} the encryption of Secrets"
    if rolling is None:
        raise Refused(
            f"Cannot {change} of cluster {newest.name} together with a minor upgrade. Nothing was changed.",
            f"Apply the spec with `kubernetes: {newest.spec.spec.kubernetes}` first, and upgrade afterward.",
            reason=Reason.CLUSTER_FIXED,
        )
    if encrypts != resolve_security(newest).encrypts_secrets:
        raise build_rolling_error(newest, rolling, change)


def _describe_change(newest: Cluster, candidate: Cluster, ring: KeyRing) -> Iterator[str]:
    if resolve_security(candidate).encrypts_secrets:
        yield (
            f"Secrets will be encrypted at rest. {_STEPS} The unencrypted values can remain in etcd's files and in "
            "older snapshots, so change the credentials that must stay confidential afterward."
        )
        if CONFIG_FLAG in get_apiserver_flags(newest.spec.spec):
            yield f"Secrets that your own {CONFIG_FLAG} has encrypted become unreadable. Decrypt them first."
    elif ring.active == IDENTITY:
        yield f"The Secrets that a restore has left encrypted will be decrypted. {_STEPS}"
    else:
        yield f"Secrets will be decrypted and stored unencrypted in etcd and in new snapshots. {_STEPS}"
        if CONFIG_FLAG in get_apiserver_flags(candidate.spec.spec):
            yield f"Your own {CONFIG_FLAG} takes effect afterward. It must include the provider `identity`."
