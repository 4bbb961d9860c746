"""Writes TOML, which the standard library can only read."""

from __future__ import annotations

import json
from collections.abc import Mapping


def render_toml(table: Mapping[str, object], path: tuple[str, ...] = ()) -> str:
    """Render JSON-like data in its own order, with a header for each table. Keys with the value None are omitted."""
    tables = {key: value for key, value in table.items() if isinstance(value, Mapping)}
    lines = _render_pairs({key: value for key, value in table.items() if key not in tables})
    if path and (lines or not tables):
        lines.insert(0, f"[{'.'.join(map(_render_value, path))}]")
    return "".join((*(f"{line}\n" for line in lines), *(render_toml(tables[key], (*path, str(key))) for key in tables)))


def _render_pairs(table: Mapping[str, object]) -> list[str]:
    return [f"{_render_value(str(key))} = {_render_value(value)}" for key, value in table.items() if value is not None]


def _render_value(value: object) -> str:
    if isinstance(value, Mapping):
        return f"{{{', '.join(_render_pairs(value))}}}"
    if isinstance(value, list | tuple):
        return f"[{', '.join(map(_render_value, value))}]"
    return json.dumps(value, ensure_ascii=False, default=str).replace("\x7f", "\\u007f")
