"""Finds and stops the lab's background processes by their command lines, which remain valid after a PID is reused."""

from __future__ import annotations

import os
import signal
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from fairlead_cli.bringup.processes import StepError
from fairlead_cli.bringup.wait import wait_until

STOP_TIMEOUT_SECONDS = 15.0
POLL_INTERVAL_SECONDS = 0.05


@dataclass(frozen=True)
class ProcessStatus:
    """The state letter, the parent and the process group of a process, as in proc(5)."""

    state: str
    parent: int
    group: int


def read_status(pid: int) -> ProcessStatus | None:
    """Return the status of a process, or None if it has exited."""
    try:
        state, parent, group = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].decode().split()[:3]
    except (OSError, ValueError):
        return None
    return None if state in "ZX" else ProcessStatus(state, int(parent), int(group))


def find_process(*arguments: str | Path, without: str = "") -> int | None:
    """Return the PID of the process that has all `arguments` and not the argument `without`, or None.

    A forked child has its parent's command line for a moment, so the parent is preferred.
    """
    required = {os.fsencode(argument) for argument in arguments}
    parents = {}
    for path in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            actual = set((path / "cmdline").read_bytes().split(b"\0")) - {b""}
            if required <= actual and os.fsencode(without) not in actual and (status := read_status(int(path.name))):
                parents[int(path.name)] = status.parent
    return next((pid for pid, parent in parents.items() if parent not in parents), None)


def send_signal(pid: int, number: signal.Signals) -> None:
    """Send a signal to a process, unless it has exited."""
    with suppress(ProcessLookupError):
        os.kill(pid, number)


def stop_process(pid: int, signals: Sequence[signal.Signals] = ()) -> None:
    """Send each signal in turn until the process exits, even if it is frozen. Raises StepError if it keeps running.

    The default is SIGTERM and then SIGKILL, which Windows does not have when it imports this module.
    """
    signals = signals or (signal.SIGTERM, signal.SIGKILL)
    for number in signals:
        send_signal(pid, number)
        send_signal(pid, signal.SIGCONT)
        try:
            wait_until(
                lambda: read_status(pid) is None,
                description=f"process {pid} exits",
                timeout=STOP_TIMEOUT_SECONDS,
                advice=lambda: f"Run `ps -l {pid}` to check the process, then try again",
                period=POLL_INTERVAL_SECONDS,
            )
        except StepError:
            if number is signals[-1]:
                raise
        else:
            return
