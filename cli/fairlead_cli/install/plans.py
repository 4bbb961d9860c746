"""A plan: the steps of a command, with the changes that they make."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import cast

from fairlead_cli.bringup.steps import SetupStep, StepAction

WORKSTATION = "This machine"


@dataclass
class Plan:
    """A step and its description are added together, so the preview cannot differ from what runs.

    `changes` lists the descriptions by machine. `preview` has the paragraphs that precede them, and `overview` has
    the same facts for programs. The steps store what the user needs afterward in `result` and `notes`.
    `warnings` are the paragraphs of the preview that are shown even if nothing changes.
    """

    steps: list[SetupStep] = field(default_factory=list)
    changes: dict[str, list[str]] = field(default_factory=dict)
    preview: list[str] = field(default_factory=list)
    overview: dict[str, object] = field(default_factory=dict)
    result: dict[str, object] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    exit_code: int = 0

    def add(self, title: str, action: StepAction, *after: str, on: str = "", change: str = "") -> str:
        """Add a step, and return its title for `after`. An empty title in `after` is a step that is not needed."""
        self.steps.append(SetupStep(title, title, lambda: None, action, tuple(filter(None, after))))
        if change:
            self.changes.setdefault(on, []).append(change)
        return title

    def add_warning(self, warning: str) -> None:
        """Add a warning to the preview and the overview."""
        paragraph = f"Warning: {warning}"
        self.preview.append(paragraph)
        self.warnings.append(paragraph)
        cast(list[str], self.overview.setdefault("warnings", [])).append(warning)

    @property
    def titles(self) -> list[str]:
        """The titles of all steps so far."""
        return [step.name for step in self.steps]

    def format_changes(self) -> str:
        """Return the preview, and the changes as an indented list."""
        changes = "\n".join("\n  - ".join((f"{machine}:", *items)) for machine, items in self.changes.items())
        return "\n\n".join((*self.preview, changes or "No changes."))
