"""The location and names of the encrypted copies that nodes store for the controller. No I/O."""

from __future__ import annotations

import re
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime

HOLDER_COUNT = 2
COPIES_DIR = "copies"
"""The directory in the agent's state directory. It has one subdirectory for each fleet ID."""
CONTROLLER_DIR = "controller"
PART_BYTES = 256 * 1024
"""Copies travel in the agent's session, so a part must not delay a heartbeat on a slow link."""
_TIME_FORMAT = "%Y%m%dT%H%M%SZ"
_NAME_PATTERN = re.compile(r"(\d{1,18})-(\d{1,18})-(\d{8}T\d{6}Z)-(\d[\w.+]*)-(\d{1,5})\.db\.gz\.enc", re.ASCII)


@dataclass(frozen=True, order=True)
class CopyName:
    """Identifies a backup of the controller's database on a node. Newer backups sort later.

    The fleet's `generation` and the database's newest `event_id` define the order, so a wrong clock cannot change it.
    A takeover needs the controller's `version` and `web_port` (0 if disabled) to create the new container.
    """

    generation: int
    event_id: int
    created_at: int
    version: str
    web_port: int = 0

    def __str__(self) -> str:
        created = f"{datetime.fromtimestamp(self.created_at, UTC):{_TIME_FORMAT}}"
        return f"{self.generation:04}-{self.event_id:010}-{created}-{self.version}-{self.web_port}.db.gz.enc"

    @property
    def path(self) -> str:
        """The path in the fleet's directory."""
        return f"{CONTROLLER_DIR}/{self}"

    @property
    def time_text(self) -> str:
        """The time of the backup, for messages."""
        return f"{datetime.fromtimestamp(self.created_at, UTC):%Y-%m-%d %H:%M:%S} UTC"


def parse_copy_names(files: Iterable[str]) -> list[CopyName]:
    """Return the controller backups among the files of a directory, oldest first. Other files are ignored."""
    names = []
    for match in filter(None, map(_NAME_PATTERN.fullmatch, files)):
        with suppress(ValueError):
            created = datetime.strptime(match[3], _TIME_FORMAT).replace(tzinfo=UTC)
            names.append(CopyName(int(match[1]), int(match[2]), int(created.timestamp()), match[4], int(match[5])))
    return sorted(names)
