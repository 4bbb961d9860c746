"""Groups the copies and backups of a project's volumes by instant, and chooses those for a restore."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass

from fairlead_wire.errors import Missing
from fairlead_wire.protocol.projects import CopyPurpose
from fairlead_wire.reasons import Reason

ID_LENGTH = 8
MAX_CLOCK_SKEW_SECONDS = 300
MAX_DETOUR_SECONDS = 3600
"""An instant with all volumes is preferred to a newer one with only some, if it is at most this much older."""


@dataclass(frozen=True)
class StoredVolume:
    """One copy or backup of a volume. The volume had these contents from `valid_since` until `created_at`."""

    volume: str
    id: str
    instant: str
    created_at: float
    valid_since: float
    purpose: str = ""
    """Empty for a backup in S3."""
    release: int = 0
    is_on_same_server: bool = False


RestorePoint = Sequence[StoredVolume]
"""The volumes from one instant."""


@dataclass(frozen=True)
class Selection:
    """The user's choice: the start of a restore point's ID, a Unix time, or the number of a release.

    The copy from before a release is not older than `started_at`. A removed project has used the same numbers.
    """

    point_id: str = ""
    time: float = 0.0
    before_release: int = 0
    started_at: float = 0.0


def group_points(stored: Iterable[StoredVolume]) -> list[RestorePoint]:
    """Return the restore points, newest first."""
    points = defaultdict(list)
    for item in sorted(stored, key=lambda item: (-item.created_at, item.volume)):
        points[item.instant].append(item)
    return list(points.values())


def get_point_id(point: RestorePoint) -> str:
    """Return the ID that users select."""
    return point[0].instant[:ID_LENGTH]


def choose_volumes(
    points: Sequence[RestorePoint], selection: Selection, existing: Collection[str]
) -> list[StoredVolume]:
    """Return the selected point, and the last earlier copy of each other existing volume. Raises `Missing`.

    If no volume exists, the project was removed, and all its volumes return.
    """
    point = _choose_point(points, selection)
    chosen = {item.volume: item for item in point}
    instant = min(point[0].created_at, selection.time or point[0].created_at)
    for item in (item for other in points for item in other if item.valid_since <= instant):
        if item.volume in existing or not existing:
            chosen.setdefault(item.volume, item)
    return list(chosen.values())


def list_release_points(points: Sequence[RestorePoint], number: int, started_at: float) -> list[RestorePoint]:
    """Return the copies from just before the release with this number and start time."""
    own = (point for point in points if (point[0].purpose, point[0].release) == (CopyPurpose.BEFORE_RELEASE, number))
    return [point for point in own if point[0].created_at >= started_at - MAX_CLOCK_SKEW_SECONDS]


def _choose_point(points: Sequence[RestorePoint], selection: Selection) -> RestorePoint:
    if selection.time:
        wanted = "from that time or earlier"
        found = [point for point in points if point[0].valid_since <= selection.time]
        near = [point for point in found if found[0][0].created_at - point[0].created_at <= MAX_DETOUR_SECONDS]
        found = sorted(near, key=len, reverse=True)
    elif selection.before_release:
        wanted = f"from just before release {selection.before_release}"
        found = list_release_points(points, selection.before_release, selection.started_at)
    else:
        wanted = f"that the ID {selection.point_id!r} identifies"
        found = [point for point in points if point[0].instant.startswith(selection.point_id)]
        found = found if len(found) == 1 else []
    if not found:
        raise Missing(
            f"The project has no copy {wanted}. Nothing was changed.",
            "Run `fairlead app backup --list`, and restore one of those copies by its ID.",
            reason=Reason.VOLUME_BACKUP_NOT_FOUND,
        )
    return found[0]
