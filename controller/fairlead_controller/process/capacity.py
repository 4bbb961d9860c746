"""What the process needs to hold thousands of agents."""

from __future__ import annotations

import gc
import resource
from contextlib import suppress

OPEN_FILES = 65_536
"""An agent takes one, and a second once it has carried a relay. systemd and newer Dockers begin with 1,024."""
YOUNG_OBJECTS = 50_000
"""Between two runs of the collector. With Python's 700 it walks all sessions and assignments again and again."""


def make_room() -> None:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = OPEN_FILES if hard == resource.RLIM_INFINITY else min(OPEN_FILES, hard)
    if 0 <= soft < wanted:
        with suppress(OSError, ValueError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
    gc.set_threshold(YOUNG_OBJECTS)
