"""Formats the preview and the outcome of a release. No I/O."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from fairlead_cli.deploy.decisions.changes import Action, Step, Undo, build_step, format_name
from fairlead_cli.deploy.rollout import Outcome
from fairlead_cli.deploy.translation.findings import Note
from fairlead_cli.deploy.translation.objects import get_name
from fairlead_cli.deploy.waiting import CRASH_FIX, WorkloadFailure
from fairlead_cli.render.tables import format_table
from fairlead_wire.errors import FairleadError
from fairlead_wire.reasons import Reason

_NOUNS = {
    "Deployment": "app",
    "CronJob": "cron",
    "PersistentVolumeClaim": "volume",
    "Ingress": "hostname",
    "Service": "DNS name",
    "isolation": "isolation",
}
_UNDO_TEXTS = {
    Undo.RESTORE: "restored",
    Undo.REMOVE: "removed",
    Undo.KEEP: "not undone",
    Undo.KEEP_IMAGE: "keeps the new image once it has started",
}


def format_preview(steps: Sequence[Step], notes: Sequence[Note], warnings: Sequence[str]) -> str:
    """Format the steps in Compose's terms, then the notes, then what users will notice."""
    policies = [step for step in steps if step.is_change and step.kind == "NetworkPolicy"]
    isolation = [replace(step, kind="isolation", name="networks") for step in policies[:1]]
    rows = list(_list_rows([*isolation, *steps]))
    sections = (
        format_table(("ACTION", "KIND", "NAME", "DETAILS", "IF THE RELEASE FAILS"), rows) if rows else "",
        format_notes(notes),
        "\n".join(f"Warning: {warning}" for warning in warnings),
    )
    return "\n\n".join(filter(None, sections))


def _list_rows(steps: Sequence[Step]) -> Iterator[tuple[str, ...]]:
    """Yield the rows of the steps, except for the waits and the objects that a service implies."""
    changed = {step.service for step in steps if step.is_change and step.kind in ("Deployment", "Ingress")}
    for step in steps:
        noun = step.role or _NOUNS.get(step.kind)
        is_implied = step.kind == "Service" and (not step.is_change or step.service in changed)
        if step.action is Action.HOLD:
            yield step.action.value, "requests", step.service, step.details, ""
        elif step.action is Action.COPY:
            yield step.action.value, "volumes", ", ".join(map(get_name, step.documents)), step.details, ""
        elif step.action is Action.CHECK:
            for ingress in step.documents:
                yield step.action.value, "hostname", format_name(build_step(step.action, ingress)), "", ""
        elif noun and not is_implied:
            yield step.action.value, noun, format_name(step), step.details, _UNDO_TEXTS.get(step.undo, "")


def summarize_steps(steps: Sequence[Step]) -> str:
    """Format the changed services and hostnames in one line, for the history."""
    names: dict[str, list[str]] = {}
    for step in steps:
        if step.is_change and step.kind in ("Deployment", "CronJob", "Ingress"):
            text = {Action.CREATE: "created", Action.DELETE: "deleted"}.get(step.action, step.details)
            names.setdefault(text, []).append(format_name(step))
    return "; ".join(f"{', '.join(items)}: {text}" for text, items in names.items())


def format_notes(notes: Sequence[Note]) -> str:
    """Format each distinct note once, after the names of its services."""
    services: dict[str, list[str]] = {}
    for note in notes:
        services.setdefault(note.message, []).append(note.service)
    lines = (f"  {', '.join(names)}: {text}" if any(names) else f"  {text}" for text, names in services.items())
    return "\n".join(("Notes:", *lines)) if notes else ""


def format_log_lines(service: str, lines: Sequence[str]) -> str:
    """Format the last log lines of a failed service."""
    return "\n".join((f"Last log lines of {service}:", *(f"  {line}" for line in lines)))


def build_release_error(
    number: int, failure: WorkloadFailure, outcome: Outcome, is_unfinished: bool, restore_commands: Mapping[int, str]
) -> FairleadError:
    """Return the error for a failed release, which states what runs now, and how to undo its changes to data."""
    sentences = [f"Release {number} failed in {failure.service}: {failure.cause.rstrip('.')}."]
    if second := outcome.undo_failure:
        sentences.append(f"The undo failed in {second.service}: {second.cause.rstrip('.')}.")
    elif outcome.kept_stores:
        sentences.append(f"The previous version is running again, as release {outcome.restored}.")
    elif outcome.restored:
        sentences.append(f"Release {outcome.restored} is running again.")
    elif not is_unfinished:
        sentences.append("There is no earlier release, so the started services remain.")
    if is_unfinished:
        sentences.append("The release stays unfinished.")
    if kept := ", ".join(outcome.kept_stores):
        sentences.append(f"The new image of {kept} stays, because it may have upgraded the files in its volume.")
    if outcome.started_jobs:
        sentences.append(f"The changes that {', '.join(outcome.started_jobs)} made to data were not undone.")
    fixes = [failure.fix]
    if command := restore_commands.get(number):  # A second run of a failed migration can repeat its damage.
        restore = f"To return the data and the site to their state before this release, run `{command}`."
        fixes = [restore] if failure.fix == CRASH_FIX else [restore, f"Afterward: {failure.fix}"]
    if (first := min(restore_commands, default=number)) != number:
        fixes.append(f"Release {first} had already failed. To undo its changes too, run `{restore_commands[first]}`.")
    fix = " ".join(fixes)
    return FairleadError(" ".join(sentences), fix, reason=Reason.RELEASE_FAILED)
