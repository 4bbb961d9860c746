"""A rolling upgrade of the fleet's agents."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from enum import StrEnum


class UpgradeState(StrEnum):
    """The state of an agent upgrade. The names match `AgentUpgradeState` in `agents.proto`."""

    PLANNED = "planned"
    RUNNING = "running"
    SUCCEEDED = "succeeded"
    FAILED = "failed"
    CANCELED = "canceled"


class NodeState(StrEnum):
    """The state of one node in an agent upgrade. The names match `NodeUpgradeState` in `agents.proto`."""

    PENDING = "pending"
    UPGRADING = "upgrading"
    UPGRADED = "upgraded"
    CURRENT = "current"
    SKIPPED = "skipped"
    FAILED = "failed"
    ROLLED_BACK = "rolled-back"


@dataclass(frozen=True)
class AgentBuild:
    """The agent image for one platform: its build tag, and the IDs that Docker may report for it."""

    reference: str
    image_ids: tuple[str, ...]


@dataclass(frozen=True)
class NodeUpgrade:
    """The progress of one node.

    `wave` is an estimate while the node is pending. `reason` is the reason code of a skipped node. `image_id` is the
    image that the agent last reported.
    """

    node_id: str
    name: str
    platform: str
    state: NodeState = NodeState.PENDING
    wave: int = 0
    reason: str = ""
    message: str = ""
    log: str = ""
    image_id: str = ""


@dataclass(frozen=True)
class AgentUpgrade:
    """An upgrade of agents to one image. `builds` is keyed by platform, and times are Unix times.

    `wave` is the number of the latest wave that has started.
    """

    id: str
    image: str
    builds: Mapping[str, AgentBuild]
    nodes: tuple[NodeUpgrade, ...]
    state: UpgradeState = UpgradeState.PLANNED
    wave: int = 0
    cancel_requested: bool = False
    request_id: str = ""
    created_at: float = 0.0
    ended_at: float = 0.0

    @property
    def is_running(self) -> bool:
        """Whether the upgrade has started and not finished."""
        return self.state is UpgradeState.RUNNING

    def list_nodes(self, *states: NodeState) -> list[NodeUpgrade]:
        """Return the nodes that are in one of the states."""
        return [node for node in self.nodes if node.state in states]

    def replace_nodes(self, *changed: NodeUpgrade) -> AgentUpgrade:
        """Return a copy with new progress for some nodes."""
        by_id = {node.node_id: node for node in changed}
        return replace(self, nodes=tuple(by_id.get(node.node_id, node) for node in self.nodes))
