"""The state outside a container that must change together with it."""

from __future__ import annotations

from fairlead_agent.upgrade.record import UpgradeFiles, UpgradeRecord


class ProgramState:
    """The files of the program whose container is replaced. An agent upgrade changes none of them.

    The updater repeats a method after an interruption. Every method can raise `OSError`.
    """

    def __init__(self, files: UpgradeFiles) -> None:
        self._files = files

    def prepare(self) -> None:
        """Save and change the files, after the old container has stopped and before the new one starts."""

    def has_passed(self, record: UpgradeRecord) -> bool:
        """Return whether the new container has passed its trial."""
        return self._files.has_passed(record.id)

    def needs_restore(self) -> bool:
        """Return whether `prepare` has completed, and `restore` has not."""
        return False

    def restore(self) -> None:
        """Make the files usable for the old container again, while neither container runs."""

    def commit(self, record: UpgradeRecord) -> None:
        """Make a successful replacement permanent."""
