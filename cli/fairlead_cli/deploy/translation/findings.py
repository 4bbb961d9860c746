"""Collects the notes and refusals of a translation, so that the user sees all of them at once."""

from __future__ import annotations

from dataclasses import dataclass, field

from fairlead_wire.errors import Invalid, Problem
from fairlead_wire.reasons import Reason


@dataclass(frozen=True)
class Note:
    """A difference from Compose, or advice. `code` is stable, and `service` is empty for the whole project."""

    code: str
    service: str
    message: str


@dataclass
class Findings:
    """The notes and refusals so far."""

    notes: list[Note] = field(default_factory=list)
    problems: list[Problem] = field(default_factory=list)

    def add_note(self, code: str, service: str, message: str) -> None:
        """Add a note for the preview."""
        self.notes.append(Note(code, service, message))

    def refuse(self, key: str, message: str) -> None:
        """Add the reason why a key cannot be deployed. The message ends with an alternative."""
        self.problems.append(Problem(key, message))

    def raise_refusals(self) -> None:
        """Raise `Invalid` if anything was refused."""
        if self.problems:
            raise Invalid(
                "Cannot deploy this Compose project. Nothing was changed.",
                "Change these keys, for example in a second file for `-f`. See docs/reference/compose.md.",
                list(dict.fromkeys(self.problems)),
                Reason.COMPOSE_UNSUPPORTED,
            )
