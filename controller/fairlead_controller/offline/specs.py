"""Gives the CLI the typed values of a spec.

Only the models are imported at first, because the validation rules would slow down `fairlead kubeconfig`.
"""

from __future__ import annotations

import yaml
from pydantic import ValidationError

from fairlead_controller.model.addons import get_acme_settings, list_new_cluster_addons
from fairlead_controller.model.cluster_spec import ClusterConfig, ClusterSpec
from fairlead_wire.errors import Invalid
from fairlead_wire.kubernetes.spec_yaml import load_spec_document

__all__ = [
    "ClusterConfig",
    "get_acme_settings",
    "list_new_cluster_addons",
    "parse_effective_spec",
    "parse_spec_text",
    "parse_stored_text",
    "read_name_and_version",
]


def parse_spec_text(spec_yaml: str, file_name: str = "cluster.yaml") -> ClusterSpec:
    """Parse a spec as the controller does, but without its files. Raises `Invalid` with line numbers."""
    from fairlead_controller.spec.parse import parse_fields

    return parse_fields(spec_yaml, file_name)


def parse_effective_spec(spec_json: str) -> ClusterSpec:
    """Parse the spec that a controller has validated. The fields of a newer controller are ignored."""
    return ClusterSpec.model_validate_json(spec_json, extra="ignore")


def parse_stored_text(spec_yaml: str) -> ClusterSpec:
    """Parse a spec that a controller before 0.5.0 has accepted, without the rules that were added since."""
    try:
        return ClusterSpec.model_validate(load_spec_document(spec_yaml).content, extra="ignore")
    except (yaml.YAMLError, ValidationError):
        raise Invalid(
            "The controller has stored a spec that this version cannot read.",
            "Save the output of `fairlead cluster show NAME --spec`, correct it with `fairlead cluster validate`, and "
            "apply it.",
        ) from None


def read_name_and_version(spec_yaml: str) -> tuple[str, str] | None:
    """Return the cluster's name and Kubernetes version, even if other fields are invalid, or None without both."""
    try:
        content = load_spec_document(spec_yaml).content
    except yaml.YAMLError:
        return None
    match content:
        case {"metadata": {"name": str(name)}, "spec": {"kubernetes": str(version)}}:
            return name, version
    return None
