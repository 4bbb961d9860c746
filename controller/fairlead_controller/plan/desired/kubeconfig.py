"""Builds the kubeconfig files of components.

They refer to certificate and key files by path, so they contain no secret and do not change on renewal.
"""

from __future__ import annotations

from functools import lru_cache

from fairlead_controller.model.edition import Edition
from fairlead_controller.plan import paths, ports
from fairlead_controller.plan.catalog import CONTROLLER_MANAGER, SCHEDULER
from fairlead_controller.plan.desired import certificates
from fairlead_controller.plan.desired.context import NodeContext
from fairlead_controller.plan.desired.rendering import render_config
from fairlead_wire.protocol.assignment import FileSpec


def get_path(component: str) -> str:
    """Return the path of a component's kubeconfig."""
    return f"{paths.get_config_dir(component)}/kubeconfig"


def build_kubeconfig(component: str, node: NodeContext) -> FileSpec:
    """Build the kubeconfig file of a component, which reaches the API servers through api-proxy.

    A client that depends on one API server backs off further with each of its restarts. The controller manager then
    misses the nodes' heartbeats, and marks healthy nodes NotReady. The version skew policy holds with any API server,
    because an upgrade replaces all of them first.
    """
    is_direct = component in (CONTROLLER_MANAGER, SCHEDULER) and node.edition < Edition.APPLICATION_UPTIME
    server = ports.format_url(ports.LOCALHOST, ports.APISERVER if is_direct else ports.API_PROXY)
    return _render_kubeconfig(component, node.cluster.cluster.name, server)


@lru_cache(maxsize=1024)
def _render_kubeconfig(component: str, cluster_name: str, server: str) -> FileSpec:
    """Render a kubeconfig, which is the same on every node. Hardening benchmarks require mode 0600."""
    certificate = certificates.get_client_cert_path(component)
    cluster = {"server": server, "certificate-authority": paths.CLUSTER_CA}
    user = {"client-certificate": certificate, "client-key": paths.get_key_path(certificate)}
    content = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": cluster_name, "cluster": cluster}],
        "users": [{"name": component, "user": user}],
        "contexts": [{"name": cluster_name, "context": {"cluster": cluster_name, "user": component}}],
        "current-context": cluster_name,
    }
    return FileSpec.from_content(get_path(component), render_config(content), mode=0o600)
