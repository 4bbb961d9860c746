"""Starts child processes and reads their output with a deadline, for the image builder and the lab."""

from __future__ import annotations

import os
import queue
import subprocess
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import IO

TICK_INTERVAL_SECONDS = 1.0


def start_process(
    command: Sequence[str | Path],
    *,
    env: Mapping[str, str] | None = None,
    cwd: Path | None = None,
    stdin: int | IO[bytes] = subprocess.DEVNULL,
    stdout: int | IO[bytes] = subprocess.PIPE,
    stderr: int | IO[bytes] = subprocess.PIPE,
    new_session: bool = False,
) -> subprocess.Popen[str]:
    """Start a child process in text mode, with `env` added to the current environment.

    Raises FileNotFoundError if the program is not installed.
    """
    return subprocess.Popen(
        [str(argument) for argument in command],
        cwd=cwd,
        env={**os.environ, **(env or {})},
        stdin=stdin,
        stdout=stdout,
        stderr=stderr,
        text=True,
        errors="replace",
        start_new_session=new_session,
    )


def read_output_lines(
    process: subprocess.Popen[str], timeout: float, *, extend_on_output: bool = False
) -> Iterator[str | None]:
    """Yield each line of a process's standard output, with its newline, and None for each second without one.

    Stops when the process exits or after `timeout` seconds. After a timeout `process.returncode` is None, and the
    caller must stop the process. With `extend_on_output`, each line restarts the timeout.
    """
    assert process.stdout is not None
    lines: queue.Queue[str | None] = queue.Queue()
    threading.Thread(target=_enqueue_lines, args=(process.stdout, lines), daemon=True).start()
    deadline = time.monotonic() + timeout
    while (remaining := deadline - time.monotonic()) > 0:
        try:
            line = lines.get(timeout=min(TICK_INTERVAL_SECONDS, remaining))
        except queue.Empty:
            yield None
            continue
        if line is None:
            process.wait(timeout=max(1.0, deadline - time.monotonic()))
            return
        if extend_on_output:
            deadline = time.monotonic() + timeout
        yield line


def _enqueue_lines(stream: IO[str], lines: queue.Queue[str | None]) -> None:
    """Put every line of a stream into the queue, followed by None."""
    with suppress(ValueError):  # The caller closes the stream after a timeout, while a grandchild may still write.
        for line in stream:
            lines.put(line)
    lines.put(None)
