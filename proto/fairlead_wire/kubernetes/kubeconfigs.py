"""Builds the kubeconfigs of users, for the controller and the CLI.

The fields are those of client-go's clientcmd/api/v1.
"""

from __future__ import annotations

import base64
from collections.abc import Mapping, Sequence
from types import MappingProxyType
from typing import Any

import yaml

from fairlead.api.v1.clusters_pb2 import IssueKubeconfigResponse, WayIn
from fairlead.api.v1.kubeconfigs_pb2 import KubernetesAccess, KubernetesCredential

Kubeconfig = dict[str, Any]


def embed_credential(
    cluster: str, access: KubernetesAccess, credential: KubernetesCredential | IssueKubeconfigResponse, key: bytes
) -> Kubeconfig:
    """Build the static kubeconfig for an issued certificate. `key` is PEM data, or empty if it is not known."""
    return build_kubeconfig(
        format_access_label(cluster, access),
        credential.server,
        credential.authority.encode(),
        credential.certificate.encode(),
        key,
        list_node_servers(credential.control_planes),
        access.tenant,
    )


def format_access_label(cluster: str, access: KubernetesAccess) -> str:
    """Return the part of a kubeconfig context name that distinguishes an access, such as "lab/shop/alice"."""
    groups = "".join(f"+{group}" for group in access.groups)
    limit = "+read-only" if access.read_only else groups
    return "/".join(filter(None, (cluster + limit, access.tenant, access.user)))


def list_node_servers(control_planes: Sequence[WayIn]) -> dict[str, str]:
    """Return the API server URL of each control plane node, or nothing if there is no other node to switch to."""
    return {endpoint.node: endpoint.server for endpoint in control_planes} if len(control_planes) > 1 else {}


def build_kubeconfig(
    cluster: str,
    server: str,
    ca_certificate: bytes,
    certificate: bytes,
    key: bytes,
    control_planes: Mapping[str, str] = MappingProxyType({}),
    namespace: str = "",
) -> Kubeconfig:
    """Build a static kubeconfig that embeds `ca_certificate`, `certificate` and `key`, which are PEM data."""
    trust = {"certificate-authority-data": _encode_base64(ca_certificate)}
    user = {"client-certificate-data": _encode_base64(certificate)}
    if key:
        user["client-key-data"] = _encode_base64(key)
    return assemble_kubeconfig(cluster, server, trust, user, control_planes, namespace)


def assemble_kubeconfig(
    cluster: str,
    server: str,
    trust: Mapping[str, str],
    user: Mapping[str, Any],
    control_planes: Mapping[str, str],
    namespace: str,
) -> Kubeconfig:
    """Build a kubeconfig with a current context for the cluster and one more context per control plane node.

    `trust` has the field that specifies the CA. `control_planes` maps node names to URLs.
    """
    name = f"fairlead-{cluster}"
    servers = {name: server} | {build_node_context_name(name, node): url for node, url in control_planes.items()}
    namespace_field = {"namespace": namespace} if namespace else {}
    return {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [
            {"name": context_name, "cluster": {"server": url, **trust}} for context_name, url in servers.items()
        ],
        "users": [{"name": name, "user": user}],
        "contexts": [
            {"name": context_name, "context": {"cluster": context_name, "user": name, **namespace_field}}
            for context_name in servers
        ],
        "current-context": name,
    }


def build_node_context_name(context: str, node: str) -> str:
    """Return the name of the kubeconfig context that uses the API server of one control plane node."""
    return f"{context}@{node}"


def dump_kubeconfig(content: Kubeconfig) -> str:
    """Serialize a kubeconfig as YAML."""
    return yaml.safe_dump(content, sort_keys=False)


def _encode_base64(pem: bytes) -> str:
    """Encode a PEM certificate or key as base64 text for a kubeconfig."""
    return base64.b64encode(pem).decode()
