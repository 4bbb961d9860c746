"""Ensures that only one command modifies a lab at a time."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from fairlead_cli.lab.host import machine
from fairlead_cli.lab.host.processes import LabError
from fairlead_cli.lab.names import Lab


@contextmanager
def lock_lab(lab: Lab) -> Iterator[None]:
    """Hold the lab's exclusive lock inside the block. Raises LabError if another command holds it.

    The lock file is outside the lab's directory, so that removing the directory does not remove a lock in use.
    """
    import fcntl  # missing on Windows, where `fairlead lab --help` must still work

    path = machine.get_state_home() / "labs" / f".{lab.name}.lock"
    path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    with path.open("w") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise LabError(
                f"lab `{lab.name}` is locked by another command", "Wait for that command to finish, then try again"
            ) from None
        yield
