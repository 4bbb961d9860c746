"""Finds the flags, configuration fields and feature gates that only the old Kubernetes version accepts."""

from __future__ import annotations

from fairlead_controller.model.cluster_spec import ClusterSpec
from fairlead_controller.model.preflight import Finding
from fairlead_controller.plan.validation.component_options import SchemaLookup, find_problems
from fairlead_controller.plan.validation.upgrade.names import REMOVED_OPTIONS, build_error


def check_removed_options(spec: ClusterSpec, old_version: str, schema_lookup: SchemaLookup) -> list[Finding]:
    """Return an error for each option of a spec that is valid in `old_version`, but not in the spec's version.

    An option that is invalid in both versions is an ordinary spec error.
    """
    old_schemas = schema_lookup(old_version)
    if not old_schemas:
        return []
    old_spec = spec.model_copy(update={"spec": spec.spec.model_copy(update={"kubernetes": old_version})})
    invalid_before = {problem.where for problem in find_problems(old_spec, old_schemas)}
    return [
        build_error(
            REMOVED_OPTIONS,
            f"This option was valid in {old_version}, but is not in {spec.spec.kubernetes} ({problem.what}).",
            "Remove or replace the option in the same spec as the upgrade.",
            problem.where,
        )
        for problem in find_problems(spec, schema_lookup(spec.spec.kubernetes))
        if problem.where not in invalid_before
    ]
