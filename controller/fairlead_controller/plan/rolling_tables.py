"""The phases of each rolling operation, in order. The tables are plain data, which `plan.operations` evaluates.

An upgrade replaces etcd and the kubelets after its point of no return. etcd raises its storage version with its last
member, and a kubelet must not be newer than the emulated version. The second snapshot exists because an upgrade can be
paused for days.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum, auto
from functools import partial

from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.rolling_operation import RollingKind, RollingOperation, UpgradeSettings
from fairlead_controller.model.security.keys import KeyName, KeyRing, KeyStep
from fairlead_controller.plan.catalog import (
    APISERVER,
    CONTROL_PLANE,
    CONTROLLER_MANAGER,
    REPLACEMENT_ORDER,
    SCHEDULER,
    get_minor_version,
)


class Awaited(Enum):
    """The condition that completes a phase, in addition to its replacements."""

    NOTHING = auto()
    IMAGES = auto()
    SNAPSHOT = auto()
    REHEARSAL = auto()
    RESUME = auto()
    FINAL_SNAPSHOT = auto()
    WAVES = auto()
    KEYS = auto()
    """Every node has written the files and certificates of the phase, and has completed its actions."""


@dataclass(frozen=True)
class RollingPhase:
    """One row in the table of a rolling operation.

    - `replaces`: the components that may be replaced. The phase ends when all of them are up to date and healthy.
    - `emulates`: the components that run with `--emulated-version` of the previous minor version.
    - `configures`: whether nodes may join and leave, and files and Kubernetes objects may change.
    - `key_step`: the change to the rotated keys at the start of the phase.
    - `rewrites`: the key whose Secrets are written again, if it is rotated. Renewing a service account token Secret
      revokes its old token, so that happens only after the point of no return.
    - `holds_serving_certificate`: whether the previous cluster CA still signs the API servers' serving certificates.
    """

    name: str
    title: str
    awaits: Awaited = Awaited.NOTHING
    replaces: tuple[str, ...] = ()
    emulates: tuple[str, ...] = ()
    configures: bool = False
    can_roll_back: bool = False
    key_step: KeyStep | None = None
    rewrites: KeyName | None = None
    holds_serving_certificate: bool = False


_CONTROLLERS = (CONTROLLER_MANAGER, SCHEDULER)
_API = (APISERVER, *_CONTROLLERS)


def _reversible(name: str, title: str, awaits: Awaited, replaces: tuple[str, ...] = ()) -> RollingPhase:
    """Return a phase before the point of no return. Emulation keeps the stored data readable for the old version."""
    return RollingPhase(name, title, awaits, replaces, emulates=_API, can_roll_back=True)


IMAGES = _reversible("images", "Pull the images", Awaited.IMAGES)
SNAPSHOT = _reversible("snapshot", "Create a snapshot", Awaited.SNAPSHOT)
REHEARSAL = _reversible("rehearsal", "Rehearse the upgrade on the snapshot", Awaited.REHEARSAL)
APISERVERS = _reversible("apiservers", "Upgrade the API servers", Awaited.NOTHING, (APISERVER,))
CONTROLLERS = _reversible("controllers", "Upgrade the controller managers and schedulers", Awaited.NOTHING, _API)
AWAIT_FINALIZE = _reversible("await-finalize", "Wait for approval", Awaited.RESUME, _API)
FINAL_SNAPSHOT = _reversible("final-snapshot", "Create a second snapshot", Awaited.FINAL_SNAPSHOT, _API)
FINALIZE_APISERVERS = RollingPhase(
    "finalize-apiservers", "Enable the new version in the API servers", replaces=_API, emulates=_CONTROLLERS
)
FINALIZE_CONTROLLERS = RollingPhase("finalize-controllers", "Enable the new version in the controllers", replaces=_API)
ETCD = RollingPhase("etcd", "Upgrade etcd", replaces=CONTROL_PLANE, configures=True)
NODES = RollingPhase("nodes", "Upgrade the nodes in waves", Awaited.WAVES, CONTROL_PLANE, configures=True)
UNDO_CONTROLLERS = RollingPhase(
    "undo-controllers", "Roll back the controller managers and schedulers", replaces=_CONTROLLERS
)
UNDO_APISERVERS = RollingPhase("undo-apiservers", "Roll back the API servers", replaces=_API, configures=True)
REBOOT = RollingPhase("reboot", "Reboot the nodes in waves", Awaited.WAVES, configures=True)
CONVERT = RollingPhase("convert", "Change the pod runtime in waves", Awaited.WAVES, configures=True)

_rotation = partial(RollingPhase, awaits=Awaited.KEYS, replaces=REPLACEMENT_ORDER, configures=True)
_before_switch = partial(_rotation, can_roll_back=True, holds_serving_certificate=True)

RENEW = _rotation("renew", "Reissue the certificates of all nodes")
TRUST = _before_switch("trust", "Trust both the old and the new keys")
REISSUE = _before_switch(
    "reissue", "Use the new keys in the control plane", replaces=CONTROL_PLANE, key_step=KeyStep.ACTIVATE
)
REFRESH = _before_switch("refresh", "Use the new keys on the nodes and for stored data", rewrites=KeyName.ENCRYPTION)
AWAIT_DROP = _before_switch("await-drop", "Wait for approval", awaits=Awaited.RESUME)
SWITCH = _rotation("switch", "Serve the Kubernetes API with the new CA", can_roll_back=True)
DROP = _rotation("drop", "Drop the old keys", key_step=KeyStep.DROP, rewrites=KeyName.SERVICE_ACCOUNT)
UNDO_REISSUE = _rotation(
    "undo-reissue", "Use the old keys in the control plane", replaces=CONTROL_PLANE, key_step=KeyStep.DEACTIVATE
)
UNDO_REFRESH = _rotation(
    "undo-refresh", "Use the old keys on the nodes and for stored data", rewrites=KeyName.ENCRYPTION
)
UNDO_DROP = _rotation("undo-drop", "Drop the new keys", key_step=KeyStep.DROP, rewrites=KeyName.SERVICE_ACCOUNT)

POINT_OF_NO_RETURN = FINALIZE_APISERVERS
_TABLES: Mapping[RollingKind, tuple[RollingPhase, ...]] = {
    RollingKind.UPGRADE: (
        IMAGES,
        SNAPSHOT,
        REHEARSAL,
        APISERVERS,
        CONTROLLERS,
        AWAIT_FINALIZE,
        FINAL_SNAPSHOT,
        FINALIZE_APISERVERS,
        FINALIZE_CONTROLLERS,
        ETCD,
        NODES,
    ),
    RollingKind.ROLLBACK: (UNDO_CONTROLLERS, UNDO_APISERVERS),
    RollingKind.REBOOT: (REBOOT,),
    RollingKind.CONVERSION: (CONVERT,),
    RollingKind.ROTATION: (TRUST, REISSUE, REFRESH, AWAIT_DROP, SWITCH, DROP),
}
_UNDO_ROTATION = (UNDO_REISSUE, UNDO_REFRESH, UNDO_DROP)


def _get_table(rolling: RollingOperation) -> tuple[RollingPhase, ...]:
    if rolling.kind is RollingKind.ROTATION and not rolling.rotation.keys:
        return (RENEW,)
    return _UNDO_ROTATION if rolling.rotation.is_undo else _TABLES[rolling.kind]


def get_phase(rolling: RollingOperation) -> RollingPhase:
    """Return the definition of the phase that an operation is in."""
    return next(phase for phase in _get_table(rolling) if phase.name == rolling.phase)


def list_phases(cluster: Cluster) -> tuple[RollingPhase, ...]:
    """Return the phases of the cluster's rolling operation, or nothing if it has none."""
    rolling = cluster.rolling
    if rolling is None:
        return ()
    is_needed = {
        AWAIT_FINALIZE: cluster.spec.spec.upgrade_options.pause_before_finalize,
        AWAIT_DROP: rolling.rotation.pauses,
        SWITCH: KeyName.CLUSTER in rolling.rotation.keys,
    }
    return tuple(phase for phase in _get_table(rolling) if is_needed.get(phase, True) or phase.name == rolling.phase)


def get_emulated_versions(cluster: Cluster) -> dict[str, str]:
    """Return the `--emulated-version` of each component that needs one in the current phase, such as "1.36"."""
    rolling = cluster.rolling
    if rolling is None:
        return {}
    return dict.fromkeys(get_phase(rolling).emulates, get_minor_version(rolling.upgrade.from_version).lstrip("v"))


def can_undo(rolling: RollingOperation) -> bool:
    """Return whether an operation is an upgrade or a rotation that has not passed its point of no return."""
    return get_phase(rolling).can_roll_back


def awaits_approval(cluster: Cluster) -> bool:
    """Return whether the cluster's operation takes its irreversible step only after a user has approved that."""
    return cluster.paused and cluster.rolling is not None and get_phase(cluster.rolling).awaits is Awaited.RESUME


def is_paused_by_user(cluster: Cluster) -> bool:
    """Return whether replacements are on hold. A pending approval does not hold them."""
    return cluster.rolling.is_held if cluster.rolling and awaits_approval(cluster) else cluster.paused


def find_open_upgrade(cluster: Cluster) -> UpgradeSettings | None:
    """Return the upgrade that lets other changes pass. They use the old version of all components outside the API."""
    rolling = cluster.upgrade
    return (
        rolling.upgrade
        if rolling and rolling.phase == AWAIT_FINALIZE.name and rolling.upgrade.has_other_changes
        else None
    )


def align_rings(rolling: RollingOperation | None, rings: Mapping[KeyName, KeyRing]) -> dict[KeyName, KeyRing]:
    """Return a cluster's keys after the steps of all phases up to the current one. Repeating a step has no effect."""
    aligned = dict(rings)
    if rolling is not None:
        table = _get_table(rolling)
        for step in filter(None, (phase.key_step for phase in table[: table.index(get_phase(rolling)) + 1])):
            aligned |= {name: aligned[name].apply_step(step) for name in rolling.rotation.keys}
    return aligned
