"""Validates a spec, or the ACME contact address of `fairlead install`, without a controller."""

from __future__ import annotations

from fairlead.api.v1 import clusters_pb2
from fairlead_controller.plan.desired.addons.acme import is_email_address, list_acme_notes
from fairlead_controller.spec import option_schemas, source
from fairlead_controller.spec.schema import build_json_schema

__all__ = ["build_json_schema", "is_email_address", "list_acme_notes", "validate_cluster"]


def validate_cluster(request: clusters_pb2.ValidateClusterRequest) -> clusters_pb2.ValidateClusterResponse:
    """Return what the controller's `ValidateCluster` returns. Raises `Invalid` with all problems."""
    return source.describe_source(source.read_source(request.source, option_schemas.load_option_schemas))
