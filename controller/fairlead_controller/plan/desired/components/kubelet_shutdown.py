"""Graceful node shutdown: the kubelet delays a shutdown through systemd-logind until its pods have stopped.

On a host without systemd-logind, the kubelet logs one error and runs without this feature.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from fairlead_controller.model.edition import Edition
from fairlead_controller.model.spec_sections.nodes import ComponentOptions

LOGIND_CONFIG_PATH = "/etc/systemd/logind.conf.d/99-kubelet.conf"
"""The kubelet writes the delay that it needs to this file."""
_FEATURE_GATE = "GracefulNodeShutdown"
_DEFAULT_PERIODS = {"shutdownGracePeriod": "90s", "shutdownGracePeriodCriticalPods": "30s"}
"""Ordinary pods get up to 60 seconds, and critical pods then up to 30. The shutdown continues once all have stopped."""
_LINK_LOGIND_CONFIG = (
    "[ -d /run/systemd/system ] && mkdir -p /run/systemd/logind.conf.d && "
    f'ln -sf {LOGIND_CONFIG_PATH} /run/systemd/logind.conf.d/zz-kubelet.conf; exec "$@"'
)
"""logind uses the file whose name sorts last. The file of unattended-upgrades limits the delay to 30 seconds and sorts
after the kubelet's, so the kubelet would disable graceful shutdown. The link has no effect once its target is deleted.
"""


def build_shutdown_config(edition: Edition, options: ComponentOptions) -> Mapping[str, Any]:
    """Return the default grace periods, unless the user's own settings could conflict with them."""
    has_own_periods = has_grace_period(options.config)
    if edition < Edition.PUBLIC_SERVERS or has_own_periods or _may_disable_feature(options):
        return {}
    return _DEFAULT_PERIODS


def build_shutdown_wrapper(edition: Edition) -> tuple[str, ...]:
    """Return the command prefix that gives the kubelet's logind settings precedence on the host."""
    return ("sh", "-c", _LINK_LOGIND_CONFIG, "kubelet") if edition >= Edition.PUBLIC_SERVERS else ()


def has_grace_period(configuration: Mapping[str, Any]) -> bool:
    """Return whether a kubelet configuration sets any of the shutdown grace periods."""
    return any(name.startswith("shutdownGracePeriod") for name in configuration)


def _may_disable_feature(options: ComponentOptions) -> bool:
    """Return whether the user's feature gates turn graceful shutdown off. The kubelet then rejects grace periods."""
    configured = options.config.get("featureGates")
    gates = {name: str(value) for name, value in configured.items()} if isinstance(configured, dict) else {}
    for flag in ("feature-gates", "feature_gates"):
        for entry in str(options.args.get(flag, "")).split(","):
            name, _, value = entry.partition("=")
            gates[name.strip()] = value.strip()
    return gates.get(_FEATURE_GATE, gates.get("AllBeta", "true")).lower() in ("false", "f", "0")
