"""Limits restic's memory, which grows with the number of files and chunks in a repository. No I/O.

A fixed limit would make a large repository impossible to restore, so both limits depend on the node's memory. Near the
soft limit, Go only collects garbage more often. If the whole node runs out of memory, the kernel kills restic first.
"""

from __future__ import annotations

from fairlead_agent.effects import HostFailure
from fairlead_agent.runtime.temporary import ProcessState
from fairlead_wire.display.formatting import format_size

MIN_LIMIT_BYTES = 1 << 30
_KILLED = 137


def compute_memory_limit(node_bytes: int) -> int:
    """Return the container's limit, which includes its tmpfs and page cache."""
    return max(node_bytes // 2, MIN_LIMIT_BYTES)


def compute_soft_limit(node_bytes: int) -> int:
    """Return the value of GOMEMLIMIT."""
    return compute_memory_limit(node_bytes) // 2


def check_not_killed(state: ProcessState, limit_bytes: int) -> None:
    """Raise `HostFailure` if the kernel has killed restic. Docker does not notice every out-of-memory (OOM) kill."""
    if state.exit_code == _KILLED or (state.exit_code and state.is_oom_killed):
        cause = "ran out of memory (OOMKilled)" if state.is_oom_killed else "was killed, probably by the OOM killer"
        limit = f", with a memory limit of {format_size(limit_bytes)}" if limit_bytes else ""
        raise HostFailure(f"restic {cause}{limit}. Free up memory, or use a node with more memory")
