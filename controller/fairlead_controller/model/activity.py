"""Activities: the unfinished work of all drivers, in one form."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, StrEnum, auto
from math import inf


class ActivityKind(StrEnum):
    """The type of an activity. The API returns these values."""

    RESTORE = "restore"
    ROLLING = "rolling"
    CHANGE = "change"
    """An operation without phases: an apply, a deletion, or the removal or replacement of a node."""
    PAUSE = "pause"
    VOLUME_CHANGE = "volume-change"
    VOLUME_BACKUP = "volume-backup"
    AGENT_UPGRADE = "agent-upgrade"
    FLEET_CA_ROTATION = "fleet-ca-rotation"
    DATABASE_RESTORE = "database-restore"


class Condition(Enum):
    """A property of an activity's current phase that can conflict with a request."""

    RESTORING = auto()
    RESTORE_UNCONFIRMED = auto()
    ROLLING = auto()
    CHANGING_PHASES = auto()
    """A rolling operation that does not just await approval. A conversion follows nodes into any pool."""
    HOLDING_NODES = auto()
    """A phase of an upgrade in which nodes cannot join or leave."""
    APPLYING = auto()
    PAUSED = auto()
    CHANGING_VOLUMES = auto()
    BACKING_UP_VOLUMES = auto()
    USING_SESSIONS = auto()
    """Work in progress that can fail if agents reconnect, or if the fleet registry restarts."""
    UPGRADING_AGENTS = auto()
    ROTATING_FLEET_CA = auto()
    RECONNECTING_AGENTS = auto()
    """A phase of a fleet CA rotation that ends automatically."""
    DATABASE_UNCONFIRMED = auto()


@dataclass(frozen=True)
class Activity:
    """Unfinished work in a cluster, or in the whole fleet if `cluster` is empty.

    - `subject`, `state`: the two parts of a clause, such as "the upgrade of cluster prod" and "is in progress".
    - `next_step`: sentences with the commands that follow, continue or stop the activity.
    - `needs_user`: whether the activity continues only after a user's command.
    - `nodes`: the names of the nodes that it uses. Empty if it can use all nodes.
    - `checkpoint`: changes whenever the controller needs a new backup. Empty if it never does.
    - `stuck_at`: the Unix time from which an activity that cannot be canceled no longer prevents a cluster's deletion.
    """

    kind: ActivityKind
    subject: str
    state: str
    next_step: str
    conditions: frozenset[Condition]
    id: str = ""
    cluster: str = ""
    phase: str = ""
    needs_user: bool = False
    nodes: frozenset[str] = frozenset()
    checkpoint: str = ""
    stuck_at: float = inf

    @property
    def summary(self) -> str:
        """A clause that describes the activity and its phase."""
        clause = f"{self.subject} {self.state}"
        return f"{clause} (phase {self.phase})" if self.phase else clause

    def can_use_node(self, name: str) -> bool:
        """Return whether the activity may depend on a node of its cluster."""
        return not self.nodes or name in self.nodes
