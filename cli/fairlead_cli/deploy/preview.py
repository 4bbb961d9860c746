"""Formats the preview and the outcome of a release. No I/O."""

from __future__ import annotations

from collections.abc import Sequence

from fairlead_cli.deploy.changes import Action, Change
from fairlead_cli.deploy.rollout import FailedRelease
from fairlead_cli.deploy.translation.findings import Note
from fairlead_cli.deploy.waiting import JOB_RUNNING
from fairlead_cli.render.tables import format_table
from fairlead_wire.errors import FairleadError
from fairlead_wire.reasons import Reason

_NOUNS = {
    "Deployment": "service",
    "Job": "one-time service",
    "CronJob": "scheduled service",
    "PersistentVolumeClaim": "volume",
    "Ingress": "hostname",
    "Service": "DNS name",
}


def format_preview(changes: Sequence[Change], notes: Sequence[Note]) -> str:
    """Format the changes in Compose's terms, then the notes, then what users will notice."""
    changed_services = {
        change.service for change in changes if change.has_effect and change.kind in ("Deployment", "Ingress")
    }
    rows = []
    for kind, noun in _NOUNS.items():
        for change in (change for change in changes if change.kind == kind):
            is_implied = kind == "Service" and (not change.has_effect or change.service in changed_services)
            if not is_implied:
                rows.append((change.action.value, noun, _format_name(change), change.details))
    warnings = "\n".join(f"Warning: {change.warning}" for change in changes if change.warning)
    sections = (
        format_table(("ACTION", "KIND", "NAME", "DETAILS"), rows) if rows else "",
        format_notes(notes),
        warnings,
    )
    return "\n\n".join(filter(None, sections))


def summarize_changes(changes: Sequence[Change]) -> str:
    """Format the changed services and hostnames in one line, for the history."""
    names: dict[str, list[str]] = {}
    for change in changes:
        if change.has_effect and change.kind in ("Deployment", "CronJob", "Ingress"):
            text = change.details if change.action is Action.UPDATE else f"{change.action.value}d"
            names.setdefault(text, []).append(_format_name(change))
    return "; ".join(f"{', '.join(items)}: {text}" for text, items in names.items())


def _format_name(change: Change) -> str:
    if change.kind == "Job":
        return change.service
    return change.name.removeprefix("site-") if change.kind == "Ingress" else change.name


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


def build_release_error(number: int, outcome: FailedRelease) -> FairleadError:
    """Return the error for a failed release, which states what runs now."""
    failure = outcome.failure
    sentences = [f"Release {number} failed in {failure.service}: {failure.cause.rstrip('.')}."]
    if second := outcome.undo_failure:
        sentences.append(f"Release {outcome.restored} was restored, but {second.service} is not ready: {second.cause}.")
    elif outcome.restored:
        sentences.append(f"Release {outcome.restored} is running again.")
    elif failure.code == JOB_RUNNING:
        sentences.append("The release stays unfinished.")
    else:
        sentences.append("There is no earlier release, so the started services remain.")
    if kept := ", ".join(outcome.kept_services):
        sentences.append(f"The new image of {kept} stays, because it may have upgraded the files in its volume.")
    if outcome.started_jobs:
        sentences.append(f"The changes that {', '.join(outcome.started_jobs)} made to data were not undone.")
    return FairleadError(" ".join(sentences), failure.fix, reason=Reason.RELEASE_FAILED)
