"""Changes the values of a spec that was loaded as YAML. A field can be written in camelCase or in snake_case."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from pydantic.alias_generators import to_snake


def set_field(section: dict[str, Any], path: Sequence[str], value: object) -> None:
    """Set the field at a path of camelCase keys, which replaces its other spelling."""
    key, *rest = path
    previous = section.pop(to_snake(key)) if key != to_snake(key) and to_snake(key) in section else section.get(key)
    if rest:
        section[key] = previous or {}
        set_field(section[key], rest, value)
    else:
        section[key] = value
