"""The TLS 1.2 cipher suites that the Kubernetes components accept. The suites of TLS 1.3 are not configurable."""

from __future__ import annotations

from fairlead_controller.model.security.settings import resolve_security
from fairlead_controller.plan.desired.context import NodeContext

CIPHER_SUITES = (
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305",
)
"""Fairlead's certificates have ECDSA keys. The RSA suites are for certificates that users add."""


def build_cipher_flags(node: NodeContext, component: str) -> dict[str, str]:
    """Return the flag that limits a control plane component's cipher suites, unless the user sets that flag."""
    user_flags = {name.replace("_", "-") for name in node.cluster.get_options(component).args}
    is_needed = resolve_security(node.cluster.cluster).has_modern_ciphers and "tls-cipher-suites" not in user_flags
    return {"tls-cipher-suites": ",".join(CIPHER_SUITES)} if is_needed else {}


def build_cipher_config(node: NodeContext) -> dict[str, list[str]]:
    """Return the setting that limits the kubelet's cipher suites."""
    return {"tlsCipherSuites": [*CIPHER_SUITES]} if resolve_security(node.cluster.cluster).has_modern_ciphers else {}
