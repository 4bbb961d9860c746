"""Renders the table of Compose keys as a Markdown page."""

from __future__ import annotations

from collections.abc import Sequence

from fairlead_cli.deploy.translation.keys import PROJECT_RULES, SERVICE_RULES, KeyRule, Support
from reference_pages.markdown import escape_text, format_table

PAGE = """\
# Compose keys

`fairlead deploy` checks every key of a [Compose project](compose.md) against these tables.
The preview names each key that has no effect. A refused key stops the command before it builds or changes anything.

`*` stands for any name. A row with `KEY=VALUE` takes precedence for that value.
A key that is in no table is refused, except for the `x-` extensions of other programs, which have no effect.

## Keys of a service

{service}

## Top-level keys

{project}

*Search keywords: Docker Compose compatibility, support matrix, unsupported keys.*
"""
_TEXT_COLUMNS = {Support.SUPPORTED: "Behavior", Support.NO_EFFECT: "Reason", Support.REFUSED: "Alternative"}


def render_compose_key_reference() -> str:
    """Return the page."""
    return PAGE.format(service=_format_rules(SERVICE_RULES), project=_format_rules(PROJECT_RULES))


def _format_rules(rules: Sequence[KeyRule]) -> str:
    sections = []
    for support in Support:
        rows = ((_format_paths(rule), escape_text(rule.text)) for rule in rules if rule.support is support)
        sections.append(f"### {support.value}\n\n{format_table(('Keys', _TEXT_COLUMNS[support]), rows)}")
    return "\n\n".join(sections)


def _format_paths(rule: KeyRule) -> str:
    return ", ".join(f"`{path}`" for path in rule.paths.split())
