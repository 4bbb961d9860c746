"""Loads the option schemas of components. The file of one release applies to all patches of its minor version."""

from __future__ import annotations

import json
from functools import cache
from pathlib import Path

from fairlead_controller.plan.catalog import list_patch_versions
from fairlead_controller.plan.validation.component_options import OptionSchema, OptionSchemas

SCHEMA_DIRECTORY = Path(__file__).with_name("schemas")
"""Files that are generated from the component binaries. See deploy/images/README.md."""


def load_option_schemas(version: str) -> OptionSchemas:
    """Return the option schemas of a Kubernetes version, or an empty mapping if its minor version is not supported."""
    paths = {path.stem: path for path in SCHEMA_DIRECTORY.glob("*.json")}
    return next((_read_schema_file(paths[patch]) for patch in list_patch_versions(version) if patch in paths), {})


@cache
def _read_schema_file(path: Path) -> OptionSchemas:
    return {component: OptionSchema(**schema) for component, schema in json.loads(path.read_bytes()).items()}
