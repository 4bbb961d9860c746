"""Finds kubelet options that the kubelet accepts but that have no effect, most of them because of cri-dockerd.

The kubelet sends cgroup v2 settings in the `Unified` field of a container's resources, which cri-dockerd never reads
(`core/helpers_linux.go`). Options that the kubelet applies to the pod's cgroup itself do work.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from fairlead_controller.model.cluster_spec import ClusterSpec
from fairlead_controller.model.spec_sections.nodes import ComponentOptions
from fairlead_controller.plan.catalog import KUBELET
from fairlead_controller.plan.desired.rendering import split_flag_list
from fairlead_controller.plan.validation.go_types import BOOLEANS
from fairlead_wire.errors import Problem

_INEFFECTIVE_GATES = {
    "ContainerStopSignals": "ignores a container's stop signal",
    "EventedPLEG": "does not stream container events",
    "PodAndContainerStatsFromCRI": "does not report pod statistics",
}
"""The limitation of cri-dockerd behind each feature gate that is useless to enable."""


def find_ineffective_options(spec: ClusterSpec) -> Iterator[Problem]:
    """Yield a problem for each kubelet option in a spec that has no effect. The message includes the option's value."""
    options = spec.spec.components.get(KUBELET, ComponentOptions())
    if spec.spec.runtime == "docker":
        for path, setting, limitation in (*_check_memory_config(options.config), *_check_feature_gates(options)):
            yield Problem(
                f"spec.components.{KUBELET}.{path}",
                f"{setting} has no effect on containers, because cri-dockerd {limitation}. Remove this setting, or "
                "set `runtime: containerd`.",
            )
    for flag in ("node-labels", "node_labels"):
        if flag in options.args:
            yield Problem(
                f"spec.components.{KUBELET}.args.{flag}",
                f"--{flag}={options.args[flag]} has no effect on existing nodes, because a kubelet sets labels only "
                "when it registers. Use `labels` in spec.pools instead (see docs/reference/node-pools.md).",
            )


def _check_memory_config(config: Mapping[str, object]) -> Iterator[tuple[str, str, str]]:
    """Yield the path, the setting and the limitation of cri-dockerd for each ineffective memory setting."""
    swap = config.get("memorySwap")
    if isinstance(swap, Mapping) and swap.get("swapBehavior") == "LimitedSwap":
        yield "config.memorySwap.swapBehavior", "LimitedSwap", "does not set memory.swap.max"
    if (factor := config.get("memoryThrottlingFactor")) is not None:
        yield "config.memoryThrottlingFactor", f"memoryThrottlingFactor: {factor}", "does not set memory.high"
    if config.get("singleProcessOOMKill") is False:
        yield "config.singleProcessOOMKill", "singleProcessOOMKill: false", "does not set memory.oom.group"


def _check_feature_gates(options: ComponentOptions) -> Iterator[tuple[str, str, str]]:
    """Yield the path, the setting and the limitation of cri-dockerd for each ineffective feature gate."""
    config_gates = options.config.get("featureGates")
    enabled = [
        (f"config.featureGates.{gate}", gate)
        for gate, value in (config_gates.items() if isinstance(config_gates, Mapping) else ())
        if value is True
    ]
    for flag in ("feature-gates", "feature_gates"):
        entries = (entry.partition("=") for entry in split_flag_list(options.args.get(flag, "")))
        enabled += [(f"args.{flag}", gate.strip()) for gate, _, value in entries if BOOLEANS.get(value.strip())]
    for path, gate in enabled:
        if gate in _INEFFECTIVE_GATES:
            yield path, f"feature gate {gate}", _INEFFECTIVE_GATES[gate]
