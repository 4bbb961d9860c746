"""Formats the result of a search for updates."""

from __future__ import annotations

from fairlead_cli.render.console import colorize
from fairlead_cli.update.survey import Survey

_MAX_PACKAGES = 4


def format_survey(survey: Survey) -> str:
    """Return the newer versions, the images to rebuild, and what could not be checked."""
    lines = [f"Updates for cluster {colorize(survey.cluster, 'bold')}:"] if survey.has_updates else []
    width = max(map(len, (*(change.program for change in survey.changes), *survey.rebuilds)), default=0)
    for change in survey.changes:
        mark = "" if change.is_tested else colorize("  (not tested with this release of Fairlead)", "yellow")
        lines.append(f"  {change.program:<{width}}  {change.current} → {change.new}{mark}")
    for image, packages in sorted(survey.rebuilds.items()):
        more = f" and {len(packages) - _MAX_PACKAGES} more" if len(packages) > _MAX_PACKAGES else ""
        reason = f"Debian's security updates for {', '.join(packages[:_MAX_PACKAGES])}{more}"
        if survey.has_bundle:
            action = f"use the bundle's build, with {reason}" if packages else "use the bundle's build"
        else:
            action = f"rebuild with {reason if packages else 'the current Debian packages'}"
        lines.append(f"  {image:<{width}}  {action}")
    if not survey.has_updates:
        lines.append(f"No updates were found for cluster {survey.cluster}.")
    by_reason: dict[str, list[str]] = {}
    for program, reason in sorted(survey.failures.items()):
        by_reason.setdefault(reason, []).append(program)
    lines += (f"Not checked: {', '.join(programs)}. {reason}" for reason, programs in by_reason.items())
    return "\n".join(lines)


def format_advice(survey: Survey) -> str:
    """Return the steps that need another command, after an empty line, or nothing if there are none."""
    lines = [f"  {item.reason}\n    {item.command}" for item in survey.advice]
    return "\n".join(("", "", "Also due:", *lines)) if lines else ""
