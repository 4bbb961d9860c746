"""The destinations of notifications, their silences, and the incidents that have been reported."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import IntEnum

SETTINGS_TOPIC = "notification-settings"
"""The topic of the change feed for `NotificationSettings`."""
MAX_DESTINATIONS = 10
MAX_SILENCES = 100
CONTROLLER_UNREACHABLE = "controller-unreachable"
"""The code of the controller's own loss. The holders of its backup report it, so it is not a status check."""


class Tier(IntEnum):
    """How a concern is notified. A failure can be the cause of the failures of lower tiers. The values are stored."""

    ADVICE = 0
    """A lasting choice, such as a single control plane node. It is sent once, without a resolution."""
    WARNING = 10
    WORKLOAD = 20
    SITE = 30
    CLUSTER = 40
    SERVER = 50

    @property
    def is_failure(self) -> bool:
        """Whether something has already stopped working."""
        return self > Tier.WARNING


@dataclass(frozen=True)
class Destination:
    """An Apprise URL, or the URL of a heartbeat service. `failure` is the error of the latest attempt, if any."""

    name: str
    url: str = field(repr=False)
    service: str = ""
    is_heartbeat: bool = False
    failure: str = ""
    failing_since: float = 0.0


@dataclass(frozen=True)
class ConcernKey:
    """Identifies a concern on one node, or on none. The text of a concern can change while its key stays the same."""

    code: str
    cluster: str = ""
    subject: str = ""
    node: str = ""


@dataclass(frozen=True)
class Silence:
    """Suppresses new notifications until a Unix time. An empty `code`, `cluster` or `node` matches every concern."""

    id: str
    until: float
    code: str = ""
    cluster: str = ""
    node: str = ""
    creator: str = ""

    def matches(self, key: ConcernKey) -> bool:
        """Return whether the silence applies to a concern, regardless of the time."""
        return self.code in ("", key.code) and self.cluster in ("", key.cluster) and self.node in ("", key.node)


@dataclass(frozen=True)
class PatchCheck:
    """The latest result of the daily check for newer patches. Times are Unix times, or 0.

    `newest` has the newest patch of each minor version in use, by program. `failure` is an error of the latest attempt.
    """

    checked_at: float = 0.0
    newest: Mapping[str, tuple[str, ...]] = field(default_factory=dict, hash=False)
    failure: str = ""
    failing_since: float = 0.0


@dataclass(frozen=True)
class NotificationSettings:
    """The settings that users have made. `patch_check` is None while the daily check is disabled."""

    destinations: tuple[Destination, ...] = ()
    silences: tuple[Silence, ...] = ()
    patch_check: PatchCheck | None = None

    @property
    def receivers(self) -> tuple[Destination, ...]:
        """The destinations that receive messages."""
        return tuple(item for item in self.destinations if not item.is_heartbeat)


@dataclass(frozen=True)
class Incident:
    """Related concerns that share one message and one resolution.

    `members` are the concerns that have not ended. An incident without members is resolved at `resolved_at`. `notified`
    has the names of the destinations that have received the message, but not the resolution. `consequences` are the
    members that the message is not mainly about. `cause_ended_at` is the latest time at which another member ended.
    `named` has the consequences that the message lists.
    """

    tier: Tier
    cluster: str
    opened_at: float
    summary: str
    body: str
    members: tuple[ConcernKey, ...]
    notified: tuple[str, ...] = ()
    resolved_at: float = 0.0
    consequences: tuple[ConcernKey, ...] = ()
    cause_ended_at: float = 0.0
    named: tuple[ConcernKey, ...] = ()

    @property
    def causes(self) -> tuple[ConcernKey, ...]:
        """The members that are not consequences."""
        consequences = set(self.consequences)
        return tuple(key for key in self.members if key not in consequences)


@dataclass(frozen=True)
class NotificationState:
    """The record of sent messages. The holders keep a copy, and the copy with the highest `version` is current.

    `holders` has the IDs of the nodes that may know the destinations. `adopted` has the IDs of the latest messages that
    holders have sent.
    """

    version: float = 0.0
    incidents: tuple[Incident, ...] = ()
    holders: tuple[str, ...] = ()
    adopted: tuple[str, ...] = ()
