"""Finds the flags, configuration fields and feature gates that only one of two Kubernetes versions accepts."""

from __future__ import annotations

from collections.abc import Mapping

from fairlead_controller.model.cluster_spec import ClusterSpec
from fairlead_controller.model.preflight import Finding
from fairlead_controller.model.spec_sections.nodes import ComponentOptions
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


def return_to_version(current: ClusterSpec, earlier: ClusterSpec, schema_lookup: SchemaLookup) -> ClusterSpec:
    """Return the current spec with an earlier version. Only the options that this version rejects are reverted."""
    version = earlier.spec.kubernetes

    def update(**parts: object) -> ClusterSpec:
        return current.model_copy(update={"spec": current.spec.model_copy(update={"kubernetes": version, **parts})})

    def revert(
        components: Mapping[str, ComponentOptions], old: Mapping[str, ComponentOptions]
    ) -> dict[str, ComponentOptions]:
        spec = update(components=components)
        rejected = {item.where for item in {*find_problems(spec, schema_lookup(version))} - {*find_problems(spec, {})}}

        def select(name: str, part: str) -> dict[str, object]:
            values = getattr(components[name], part)
            old_values = getattr(old.get(name), part, {})
            paths = {key: f"spec.components.{name}.{part}.{key}" for key in values}
            invalid = {
                key
                for key, path in paths.items()
                if any(f"{where}.".startswith((f"{path}.", f"{path}[")) for where in rejected)
            }
            return {
                key: (old_values if key in invalid else values)[key]
                for key in values
                if key not in invalid or key in old_values
            }

        return {
            name: options.model_copy(update={part: select(name, part) for part in ("args", "config")})
            for name, options in components.items()
        }

    old_pools = {name: pool.components for name, pool in earlier.spec.pools.items()}
    pools = {
        name: pool.model_copy(update={"components": revert(pool.components, old_pools.get(name, {}))})
        for name, pool in current.spec.pools.items()
    }
    return update(components=revert(current.spec.components, earlier.spec.components), pools=pools)
