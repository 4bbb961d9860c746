"""The interface and configuration of temporary containers, which run next to a live control plane. No I/O.

Reasons for the configuration:

- No component label: the agent never mistakes a temporary container for a component or an orphan.
- No network: a program that runs on a copy of the cluster's data must not reach the cluster, webhooks or the host.
- A low CPU weight, a memory limit and the highest OOM score: components and pods have priority.
- NET_BIND_SERVICE only: upstream's kube-apiserver has this file capability, and cannot be executed without it.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Protocol

from fairlead_agent.runtime.container_spec import build_create_body
from fairlead_wire.protocol.task import TaskSpec

TEMPORARY_LABEL = "fairlead.temporary"
MIN_CPU_SHARES = 2
REHEARSAL_CPU_SHARES = 512
"""Half the weight of a component. With the minimum, a busy node would fail a rehearsal by starving it."""
MAX_OOM_SCORE = 1000


@dataclass(frozen=True)
class ProcessState:
    """The state of a container's main process. `pid` is its ID on the host, or 0 if it is not running."""

    pid: int
    exit_code: int = 0
    is_oom_killed: bool = False


class TemporaryRuntime(Protocol):
    """The Docker operations for temporary containers. Every method has a deadline and can raise RuntimeFailure."""

    async def create_temporary(
        self, spec: TaskSpec, owner: str, network_of: str = "", cpu_shares: int = MIN_CPU_SHARES
    ) -> str:
        """Create a temporary container without starting it, and return its ID.

        `owner` is the value of `TEMPORARY_LABEL`. The container has only a loopback interface, which it shares with the
        container `network_of` if that is set.
        """
        ...

    async def start(self, container_id: str) -> None:
        """Start a container unless it is already running."""
        ...

    async def inspect_process(self, container_id: str) -> ProcessState:
        """Return the state of a container's main process."""
        ...

    async def logs(self, container_id: str, lines: int) -> str:
        """Return the last lines of a container's stdout and stderr."""
        ...

    async def remove(self, container_id: str) -> None:
        """Force-remove a container, ignoring one that no longer exists."""
        ...

    async def remove_labelled(self, label: str) -> int:
        """Force-remove every container that has the label "key=value", and return the number removed."""
        ...


def build_temporary_body(
    spec: TaskSpec, owner: str, network_of: str, cpu_shares: int = MIN_CPU_SHARES
) -> dict[str, Any]:
    """Build the body of POST /containers/create for a temporary container."""
    body = build_create_body("", spec)
    body["Labels"] = {TEMPORARY_LABEL: owner}
    body["HostConfig"] |= {
        "NetworkMode": f"container:{network_of}" if network_of else "none",
        "RestartPolicy": {"Name": "no"},
        "CpuShares": cpu_shares,
        "MemorySwap": spec.limits.memory_bytes,
        "OomScoreAdj": MAX_OOM_SCORE,
        "ReadonlyRootfs": True,
        "CapDrop": ["ALL"],
        "CapAdd": ["NET_BIND_SERVICE"],
    }
    return body


def parse_process_state(inspected: Mapping[str, Any]) -> ProcessState:
    """Parse the state in a response of GET /containers/{id}/json."""
    state = inspected["State"]
    return ProcessState(state["Pid"] if state["Running"] else 0, state["ExitCode"], state["OOMKilled"])
