"""Builds the components of a one-node cluster with given security settings."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any

from fairlead_controller.model.node import Claim, NodeRole
from fairlead_controller.plan.desired.components.component_spec import ComponentSpec
from fairlead_controller.plan.desired.components.registry import COMPONENTS
from fairlead_controller.plan.desired.context import build_cluster_context, build_node_context
from fairlead_testing.planner.world import CLUSTER_PKI, build_cluster, build_node


def build_component(name: str, born_secure: bool = True, **spec_fields: Any) -> ComponentSpec:
    """Build a component of the control plane node, with the given fields in the spec."""
    node, cluster = build_node(), replace(build_cluster(**spec_fields), born_secure=born_secure)
    claim = Claim(node.id, cluster.name, NodeRole.CONTROL_PLANE, 0)
    context = build_cluster_context(cluster, CLUSTER_PKI, {node.id: node}, (claim,))
    return COMPONENTS[name].build(build_node_context(context, node, claim))


def get_flags(component: ComponentSpec) -> dict[str, str]:
    """Return a component's flags without their dashes. Fails if a flag is repeated in any spelling."""
    pairs = [argument.removeprefix("--").split("=", 1) for argument in component.task.args]
    flags = {name.replace("_", "-"): value for name, value in pairs}
    assert len(flags) == len(pairs), component.task.args
    return flags


def read_config(component: ComponentSpec, flag: str) -> Any:
    """Return the decoded content of the configuration file that a flag names."""
    return json.loads(next(file.content for file in component.files if file.path == get_flags(component)[flag]))
