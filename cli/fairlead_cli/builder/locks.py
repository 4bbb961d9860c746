"""Locks on cache entries, so that threads and processes that need the same artifact build it only once."""

from __future__ import annotations

import contextlib
import sys
import time
from collections.abc import Callable, Iterator

from fairlead_cli.builder.cache import BuildCache
from fairlead_cli.images.errors import ImageError

WHOLE_CACHE = "cache"
"""Builds share this lock, and deleting the cache requires it exclusively."""
POLL_INTERVAL_SECONDS = 0.1
LOCK_TIMEOUT_SECONDS = 4 * 3600.0  # longer than the timeouts of everything that a holder runs


@contextlib.contextmanager
def lock_entry(cache: BuildCache, name: str, on_wait: Callable[[], None], *, shared: bool = False) -> Iterator[None]:
    """Hold a lock. `on_wait` is called repeatedly while another holder blocks it, and may raise to give up."""
    assert sys.platform != "win32"
    import fcntl  # not available on Windows, where the rest of the CLI works

    path = cache.root / "locks" / name
    path.parent.mkdir(parents=True, exist_ok=True)
    deadline = time.monotonic() + LOCK_TIMEOUT_SECONDS
    with path.open("a+") as file:  # on NFS, a shared lock needs read access
        while True:
            with contextlib.suppress(BlockingIOError):
                fcntl.flock(file, (fcntl.LOCK_SH if shared else fcntl.LOCK_EX) | fcntl.LOCK_NB)
                break
            if time.monotonic() > deadline:
                raise ImageError(
                    f"Timed out waiting for another process to build {name}.",
                    f"Run `fuser {path}` to find the process, stop it, and try again.",
                )
            on_wait()
            time.sleep(POLL_INTERVAL_SECONDS)
        yield


def use_cache(cache: BuildCache) -> contextlib.AbstractContextManager[None]:
    """Keep `fairlead lab cache` from deleting anything while a command uses the cache."""
    return lock_entry(cache, WHOLE_CACHE, lambda: None, shared=True)
