"""Ensures that only one command modifies a lab at a time."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from fairlead_cli.bringup.processes import StepError
from fairlead_cli.lab.names import Lab
from fairlead_wire.util.config_paths import get_state_home


@contextmanager
def lock_lab(lab: Lab) -> Iterator[None]:
    """Hold the lab's exclusive lock inside the block. Raises StepError if another command holds it.

    The lock file is outside the lab's directory, so that removing the directory does not remove a lock in use.
    """
    import fcntl  # missing on Windows, where `fairlead lab --help` must still work

    path = get_state_home() / "labs" / f".{lab.name}.lock"
    path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    with path.open("w") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise StepError(
                f"lab `{lab.name}` is locked by another command", "Wait for that command to finish, then try again"
            ) from None
        yield
