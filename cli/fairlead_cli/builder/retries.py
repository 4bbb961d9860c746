"""Repeats a download or pull that failed for a reason that may be temporary."""

from __future__ import annotations

import re
import time
from collections.abc import Callable
from typing import TypeVar

from fairlead_cli.images.errors import ImageError
from fairlead_cli.images.progress import StepReporter

T = TypeVar("T")

DELAYS_SECONDS = (1, 4, 15)
MAX_REQUESTED_DELAY_SECONDS = 60
"""A longer Retry-After is not awaited, because a login or a mirror is faster."""
REQUESTED_DELAY = re.compile(r"\(retry after (\d+) s\)")
PERMANENT_FAILURE = re.compile(
    "not found|no matching manifest|unknown revision|410:? gone|denied|forbidden|unauthorized"
    "|certificate|checksum mismatch|larger than|no space left|no such file|not installed|lists no proxy"
    "|has the checksum|not a valid archive",
    re.IGNORECASE,
)
"""Go and `DownloadFailed` report the cause only as text. An unknown cause is retried."""


def may_be_temporary(message: str) -> bool:
    """Return whether another attempt may succeed after an error with this message."""
    return not PERMANENT_FAILURE.search(message)


def retry_transfer(
    transfer: Callable[[], T], step: StepReporter, should_retry: Callable[[str], bool] = may_be_temporary
) -> T:
    """Return the result of the first attempt that succeeds, or raise the ImageError of the last one."""
    for attempt, delay in enumerate(DELAYS_SECONDS, start=1):
        try:
            return transfer()
        except ImageError as error:
            if not should_retry(error.message):
                raise
            requested = map(int, REQUESTED_DELAY.findall(error.message))
            delays = [delay, *(seconds for seconds in requested if seconds <= MAX_REQUESTED_DELAY_SECONDS)]
            cause = error.message.strip().splitlines()[-1].strip()
            step.update(f"retrying ({attempt} of {len(DELAYS_SECONDS)}) after an error: {cause}")
        for _ in range(max(delays)):
            time.sleep(1)
            step.tick()  # stops a canceled build
    return transfer()
