"""The destinations of notifications, their silences, and the alerts that have been reported."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import IntEnum, StrEnum
from hashlib import sha256

SETTINGS_TOPIC = "notification-settings"
"""The topic of the change feed for `NotificationSettings`."""
MAX_DESTINATIONS = 10
"""For the fleet, and for each tenant."""
FLAPPING_EPISODES = 4
MAX_SILENCES = 100
CONTROLLER_UNREACHABLE = "controller-unreachable"
"""The code of the controller's own loss. The holders of its backup report it, so it is not a status check."""


class Topic(StrEnum):
    """The kinds of message. Each lists all open alerts of its kind."""

    FAILURE = "failure"
    WARNING = "warning"
    ADVICE = "advice"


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

    @property
    def topic(self) -> Topic:
        """The kind of message that lists the concern."""
        if self.is_failure:
            return Topic.FAILURE
        return Topic.WARNING if self is Tier.WARNING else Topic.ADVICE


@dataclass(frozen=True)
class Destination:
    """An Apprise URL, or the URL of a heartbeat service.

    `failure` is the error of the latest attempt, if any. `reaches_some` is set if some recipients still got the
    message. A destination with a `tenant`, in the form CLUSTER/TENANT, receives only the concerns of that tenant.
    """

    name: str
    url: str = field(repr=False)
    service: str = ""
    is_heartbeat: bool = False
    failure: str = ""
    failing_since: float = 0.0
    reaches_some: bool = False
    tenant: str = ""

    @property
    def fingerprint(self) -> str:
        """A value that changes with the name and the URL."""
        return f"{self.name} {sha256(self.url.encode()).hexdigest()[:8]}"


@dataclass(frozen=True)
class ConcernKey:
    """Identifies a concern on one node, or on none. The text of a concern can change while its key stays the same.

    A key with a `tenant`, as in `Destination`, identifies that tenant's view of the concern.
    """

    code: str
    cluster: str = ""
    subject: str = ""
    node: str = ""
    tenant: str = ""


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

    def list_silences(self, now: float) -> list[Silence]:
        """Return the silences that have not expired."""
        return [silence for silence in self.silences if silence.until > now]

    @property
    def fleet_receivers(self) -> tuple[Destination, ...]:
        """The destinations that receive the messages about the whole fleet."""
        return tuple(item for item in self.receivers if not item.tenant)


@dataclass(frozen=True)
class Alert:
    """A concern that is due for a message. An ended alert is kept for a day. Times are Unix times.

    - `announced_at`: when the alert opened, or when it last became due for a reminder.
    - `notified`: the destinations that have received its latest announcement, or its end if it has ended.
    - `episodes`: the times at which it has caused a message by recurring, over the day before the latest.
    """

    key: ConcernKey
    tier: Tier
    summary: str
    opened_at: float
    announced_at: float
    ended_at: float = 0.0
    notified: tuple[str, ...] = ()
    episodes: tuple[float, ...] = ()

    @property
    def changed_at(self) -> float:
        """The time of the latest announcement, or of the end."""
        return self.ended_at or self.announced_at

    @property
    def is_flapping(self) -> bool:
        """Whether the concern has recurred too often to be resolved each time."""
        return len(self.episodes) >= FLAPPING_EPISODES


@dataclass(frozen=True)
class Sighting:
    """The Unix time at which a warning was first seen, so that its long delay survives a restart."""

    key: ConcernKey
    at: float


@dataclass(frozen=True)
class Incident:
    """The stored form of a message in version 0.5.0. `notifications.decisions.records` converts it to alerts."""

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


@dataclass(frozen=True)
class NotificationState:
    """The record of sent messages. The holders keep a copy, and the copy with the highest `version` is current.

    `destinations` has the fingerprints that `alerts` take into account. `holders` has the IDs of the nodes that may
    know the destinations' URLs. `adopted` has the IDs of the latest messages that holders have sent.
    """

    version: float = 0.0
    alerts: tuple[Alert, ...] = ()
    destinations: tuple[str, ...] = ()
    sightings: tuple[Sighting, ...] = ()
    holders: tuple[str, ...] = ()
    adopted: tuple[str, ...] = ()
    incidents: tuple[Incident, ...] = ()
