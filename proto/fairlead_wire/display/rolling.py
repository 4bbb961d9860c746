"""Describes an unfinished minor upgrade, rollback, reboot or rotation for the CLI and the dashboard. No I/O."""

from __future__ import annotations

from collections.abc import Sequence

from fairlead.api.v1 import clusters_pb2, operations_pb2

AWAIT_FINALIZE = "await-finalize"
"""The phase in which an upgrade pauses before its point of no return."""
AWAIT_DROP = "await-drop"
"""The phase in which a rotation pauses before it drops the old keys."""
_KEY_NOUNS = {"service-account": "service account key", "encryption": "encryption key"}


def is_rolling(cluster: clusters_pb2.Cluster) -> bool:
    """Return whether the cluster has an unfinished rolling operation, even a paused or stopped one."""
    return cluster.phased_operation.HasField("rolling")


def get_running_phase(operation: operations_pb2.Operation) -> str:
    """Return the name of the phase that an operation is in, or an empty string."""
    return next((phase.name for phase in operation.phases if phase.state == "running"), "")


def get_rolling_state(operation: operations_pb2.Operation) -> str:
    """Return whether a rolling operation is "stopped", "paused" or "running"."""
    return "stopped" if operation.rolling.error else "paused" if operation.rolling.paused else "running"


def is_awaiting_approval(operation: operations_pb2.Operation) -> bool:
    """Return whether an upgrade or a rotation has paused before its point of no return, as requested."""
    return get_rolling_state(operation) == "paused" and get_running_phase(operation) in (AWAIT_FINALIZE, AWAIT_DROP)


def describe_keys(keys: Sequence[str]) -> str:
    """Return the subject of a rotation, such as "etcd CA and service account key"."""
    nouns = [_KEY_NOUNS.get(key, f"{key} CA") for key in keys] or ["node certificates"]
    return " and ".join(filter(None, (", ".join(nouns[:-1]), nouns[-1])))
