"""Gives the CLI the typed values of a spec.

Only the models are imported at first, because the validation rules would slow down `fairlead kubeconfig`.
"""

from __future__ import annotations

from fairlead_controller.model.addons import get_acme_settings, list_new_cluster_addons
from fairlead_controller.model.cluster_spec import ClusterConfig, ClusterSpec

__all__ = ["ClusterConfig", "get_acme_settings", "list_new_cluster_addons", "parse_effective_spec", "parse_spec_text"]


def parse_spec_text(spec_yaml: str, file_name: str = "cluster.yaml") -> ClusterSpec:
    """Parse a spec as the controller does, but without its files. Raises `Invalid` with line numbers."""
    from fairlead_controller.spec.parse import parse_fields

    return parse_fields(spec_yaml, file_name)


def parse_effective_spec(spec_json: str) -> ClusterSpec:
    """Parse the spec that a controller has validated. The fields of a newer controller are ignored."""
    return ClusterSpec.model_validate_json(spec_json, extra="ignore")
