"""Finds the cluster's name in a spec without parsing the rest, so that the caller can be authorized first."""

from __future__ import annotations

import re
from contextlib import suppress

import yaml

from fairlead_controller.model.spec_fields import NAME_PATTERN
from fairlead_wire.kubernetes.manifest_paths import MAX_SPEC_LENGTH
from fairlead_wire.kubernetes.spec_yaml import MAX_DEPTH
from fairlead_wire.util.text_files import normalize_invisible

_PATH = ["metadata", "name"]


def find_cluster_name(spec_yaml: str) -> str:
    """Return `metadata.name`, or an empty string if it is missing or invalid. Only the full parse is authoritative."""
    if len(spec_yaml) > MAX_SPEC_LENGTH:
        return ""
    keys: list[str | None] = []  # for each open collection, the key whose value comes next
    with suppress(yaml.YAMLError):
        for event in yaml.parse(normalize_invisible(spec_yaml), yaml.CSafeLoader):
            if isinstance(event, yaml.CollectionStartEvent):
                keys.append(None)
            elif isinstance(event, yaml.CollectionEndEvent):
                keys.pop()
                if keys:  # the collection was the value of its parent's key
                    keys[-1] = None
            elif isinstance(event, yaml.ScalarEvent) and keys == _PATH:
                return event.value if re.fullmatch(NAME_PATTERN, event.value) else ""
            elif isinstance(event, yaml.ScalarEvent) and keys:
                keys[-1] = event.value if keys[-1] is None else None
            if len(keys) > MAX_DEPTH:
                break
    return ""
