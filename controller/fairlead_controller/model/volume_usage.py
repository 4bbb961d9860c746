"""The disk space that the local volumes use. Times are Unix times on the controller's clock."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum


@dataclass(frozen=True, slots=True)
class VolumeDirectory:
    """A directory of the local storage add-on, as its agent last measured it.

    `purpose` names its disk in the node's usage. If `is_partial` is set, the sizes are lower bounds. `first_seen_at`
    is when this controller first received the directory.
    """

    node: str
    root: str
    name: str
    purpose: str
    used_bytes: int
    files: int = 0
    is_partial: bool = False
    measured_at: float = 0.0
    first_seen_at: float = 0.0
    is_limited: bool = False
    """Whether a project quota enforces the volume's size."""

    @property
    def path(self) -> str:
        """The directory's path on its node."""
        return f"{self.root}/{self.name}"


class UsageState(StrEnum):
    """How a directory relates to the cluster's claims."""

    BOUND = "bound"
    RELEASED = "released"
    COPY = "copy"
    """The contents that volume operations keep."""
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class VolumeUsage:
    """A directory with its current or former claim, as NAMESPACE/NAME. The directory of all copies has no claim."""

    directory: VolumeDirectory
    state: UsageState
    claim: str = ""
    requested_bytes: int = 0

    @property
    def is_over_capacity(self) -> bool:
        """Whether the volume uses more space than its claim requests, or 90 % of a size that it cannot exceed."""
        share = 0.9 if self.directory.is_limited else 1
        return 0 < self.requested_bytes * share < self.directory.used_bytes
