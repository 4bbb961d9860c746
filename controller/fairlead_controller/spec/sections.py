"""Parses some sections of a spec without the files that its other sections refer to."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

import yaml

from fairlead_controller.model.cluster_spec import ClusterConfig


def read_sections(spec_yaml: str, keys: Iterable[str]) -> ClusterConfig | None:
    """Return a configuration with these keys of `spec` and defaults for the others, or None if one is invalid."""
    with suppress(yaml.YAMLError, AttributeError, KeyError, TypeError, ValueError, RecursionError):
        spec = yaml.safe_load(spec_yaml)["spec"]
        return ClusterConfig.model_validate({key: spec[key] for key in keys if spec.get(key)})
    return None
