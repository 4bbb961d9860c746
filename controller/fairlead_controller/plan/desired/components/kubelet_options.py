"""Rejects kubelet options that would keep the node out of the cluster."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from fairlead_controller.model.spec_sections.nodes import ComponentOptions
from fairlead_controller.plan import ports
from fairlead_controller.plan.desired.components import kubelet_quantities

_HEALTH_REASON = "the agent would not reach the kubelet's health endpoint"
_NO_NODE_REASON = "the kubelet would not register its Node, so no pods could run"
_RESTRICTED_FLAGS: Mapping[str, tuple[tuple[str, ...], str]] = {
    "register-node": (("true",), _NO_NODE_REASON),
    "healthz-port": ((str(ports.KUBELET_HEALTH),), _HEALTH_REASON),
    "healthz-bind-address": ((ports.LOCALHOST, ports.ANY_ADDRESS), _HEALTH_REASON),
}
"""The allowed values of each flag, and the reason that others are rejected."""


def validate_options(options: ComponentOptions) -> Iterator[tuple[str, str]]:
    """Yield the spec path and message of each kubelet option that would break the node."""
    for flag, (allowed, reason) in _RESTRICTED_FLAGS.items():
        if options.args.get(flag, allowed[0]) not in allowed:
            yield f"args.{flag}", f"{reason} (remove this flag)"
    if options.config.get("registerNode") is False:
        yield "config.registerNode", f"{_NO_NODE_REASON} (remove this setting)"
    yield from kubelet_quantities.validate_quantities(options)
