"""Actions: one-time steps of a multi-phase operation in a node's assignment. `actions.proto` describes each field."""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import StrEnum
from functools import cached_property

from fairlead_wire.protocol.task import compute_digest, to_canonical_json, without_defaults

LOOPBACK_FLAG = "--bind-address=127.0.0.1"
"""Marks the API server through which `RECONCILE_OBJECTS` runs. It neither has a fallback nor serves as one."""


class ActionKind(StrEnum):
    """The type of an action, in the order in which an agent performs the actions of one assignment."""

    UNSPECIFIED = "unspecified"
    INSPECT_ETCD_DATA = "inspect-etcd-data"
    SAVE_ETCD_DATA = "save-etcd-data"
    STAGE_ETCD_DATA = "stage-etcd-data"
    SWITCH_ETCD_DATA = "switch-etcd-data"
    SET_ASIDE_ETCD_DATA = "set-aside-etcd-data"
    DISCARD_STAGED_ETCD_DATA = "discard-staged-etcd-data"
    DISCARD_PREVIOUS_ETCD_DATA = "discard-previous-etcd-data"
    REBOOT = "reboot"
    REWRITE_SECRETS = "rewrite-secrets"
    RENEW_TOKEN_SECRETS = "renew-token-secrets"  # noqa: S105
    RECONCILE_OBJECTS = "reconcile-objects"

    @property
    def is_rolling(self) -> bool:
        """Whether the action belongs to a rolling operation, and not to a restore."""
        return self in (ActionKind.REBOOT, ActionKind.REWRITE_SECRETS, ActionKind.RENEW_TOKEN_SECRETS)


@dataclass(frozen=True)
class EtcdDataParameters:
    """The parameters of an action on etcd data."""

    image: str = ""
    snapshot: str = ""
    sha256: str = ""
    initial_cluster: str = ""
    revision: int = 0


@dataclass(frozen=True)
class Reconciliation:
    """The inputs for adjusting restored Kubernetes objects."""

    prunes: bool = False
    is_recovery: bool = False
    volumes: tuple[str, ...] = ()
    token_key_ids: tuple[str, ...] = ()


@dataclass(frozen=True)
class Action:
    """A step that an agent performs once. Its observation has the name `kind.value` and the hash `digest`."""

    kind: ActionKind
    operation_id: str
    etcd: EtcdDataParameters = field(default_factory=EtcdDataParameters)
    key_id: str = ""
    reconciliation: Reconciliation = field(default_factory=Reconciliation)

    @cached_property
    def digest(self) -> str:
        """The hash of all fields, which separates this action's result from that of an earlier action."""
        return compute_digest(to_canonical_json(without_defaults(self)).encode())
