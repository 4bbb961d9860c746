"""Finds the protections that a revision kept from an earlier one, and that its submitted YAML therefore omits."""

from __future__ import annotations

import json
from typing import Any

import yaml

from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.spec.line_numbers import load_yaml_with_lines


def find_inherited_protections(spec: Any, config: ClusterConfig) -> dict[str, Any]:
    """Return the sections that a YAML spec needs for the protections that its revision kept from an earlier one.

    A new cluster has no earlier revision, so it would lose them.
    """
    sections: dict[str, Any] = {}
    if config.security is not None and spec.get("security") is None:
        sections["security"] = config.security.model_dump(mode="json", by_alias=True, exclude_defaults=True)
    addons = spec.get("addons") or {}
    sets_policies = any(addons.get(key) is not None for key in ("networkPolicies", "network_policies"))
    if config.addons.network_policies is not None and not sets_policies:
        sections["addons"] = {**addons, "networkPolicies": config.addons.network_policies.enabled}
    return sections


def list_inherited_settings(cluster: Cluster, spec_yaml: str) -> list[str]:
    """Return each inherited protection as "PATH: VALUE", such as "spec.addons.networkPolicies: true"."""
    config = cluster.spec.spec
    may_inherit_security = config.security is not None and not cluster.born_secure
    may_inherit_policies = config.addons.network_policies is not None and not cluster.born_with_addons
    if not may_inherit_security and not may_inherit_policies:
        return []
    try:
        document, _ = load_yaml_with_lines(spec_yaml, "cluster.yaml")
        spec = document["spec"]
    except (yaml.YAMLError, TypeError):  # The status of a cluster must not depend on YAML from an earlier version.
        return []
    sections = find_inherited_protections(spec, config)
    settings = []
    if "security" in sections:
        settings.append(f"spec.security: {json.dumps(sections['security'])}")
    if "addons" in sections:
        settings.append(f"spec.addons.networkPolicies: {json.dumps(sections['addons']['networkPolicies'])}")
    return settings
