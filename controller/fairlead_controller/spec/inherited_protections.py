"""Finds the protections that a revision kept from an earlier one, and that its submitted YAML therefore omits."""

from __future__ import annotations

import json
from typing import Any

from pydantic.alias_generators import to_camel

from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.tenant_spec import NEW_TENANT_LIMITS, UNLIMITED
from fairlead_controller.spec.parse import parse_fields
from fairlead_wire.errors import Invalid


def find_inherited_protections(spec_yaml: str, config: ClusterConfig) -> dict[tuple[str, ...], Any]:
    """Return the protections that a revision kept from an earlier one, by their path below `spec`.

    A new cluster has no earlier revision, so it would lose them.
    """
    try:
        submitted = parse_fields(spec_yaml, "cluster.yaml").spec
    except Invalid:  # An earlier version accepted this YAML, and that version inherited no protections.
        return {}
    settings: dict[tuple[str, ...], Any] = {}
    if config.security is not None and submitted.security is None:
        settings[("security",)] = config.security.model_dump(mode="json", by_alias=True, exclude_defaults=True)
    if config.addons.network_policies is not None and submitted.addons.network_policies is None:
        settings["addons", "networkPolicies"] = config.addons.network_policies.enabled
    for name, tenant in submitted.tenants.items():
        for field in tenant.list_unset_limits():
            if name in config.tenants and getattr(config.tenants[name], field) == UNLIMITED:
                settings["tenants", name, to_camel(field)] = UNLIMITED
    return settings


def has_unlimited_tenants(config: ClusterConfig) -> bool:
    """Return whether a tenant has an unlimited setting, which it may have inherited."""
    return any(getattr(tenant, field) == UNLIMITED for tenant in config.tenants.values() for field in NEW_TENANT_LIMITS)


def list_inherited_settings(cluster: Cluster, spec_yaml: str) -> list[str]:
    """Return each inherited protection as "PATH: VALUE", such as "spec.addons.networkPolicies: true"."""
    config = cluster.spec.spec
    may_inherit_security = config.security is not None and not cluster.born_secure
    may_inherit_policies = config.addons.network_policies is not None and not cluster.born_with_addons
    if not may_inherit_security and not may_inherit_policies and not has_unlimited_tenants(config):
        return []
    inherited = find_inherited_protections(spec_yaml, config)
    return [f"spec.{'.'.join(path)}: {json.dumps(value)}" for path, value in inherited.items()]
