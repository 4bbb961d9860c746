"""Describes an unfinished minor upgrade, rollback or reboot for the CLI and the dashboard. No I/O."""

from __future__ import annotations

from fairlead.api.v1 import clusters_pb2, operations_pb2

AWAIT_FINALIZE = "await-finalize"
"""The phase in which an upgrade pauses before its point of no return."""


def is_rolling(cluster: clusters_pb2.Cluster) -> bool:
    """Return whether the cluster has an unfinished upgrade, rollback or reboot, even a paused or stopped one."""
    return cluster.phased_operation.HasField("rolling")


def get_running_phase(operation: operations_pb2.Operation) -> str:
    """Return the name of the phase that an operation is in, or an empty string."""
    return next((phase.name for phase in operation.phases if phase.state == "running"), "")


def get_rolling_state(operation: operations_pb2.Operation) -> str:
    """Return whether an upgrade, rollback or reboot is "stopped", "paused" or "running"."""
    return "stopped" if operation.rolling.error else "paused" if operation.rolling.paused else "running"


def is_awaiting_approval(operation: operations_pb2.Operation) -> bool:
    """Return whether an upgrade has paused before its point of no return, as its spec requested."""
    return get_rolling_state(operation) == "paused" and get_running_phase(operation) == AWAIT_FINALIZE
