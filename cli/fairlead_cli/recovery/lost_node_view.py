"""Reads what the emergency kubeconfigs show about a lost node. This works without the controller."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from urllib.parse import urlsplit

from fairlead_cli.kubeconfigs import emergency_kubeconfig
from fairlead_cli.kubeconfigs.api_client import ApiAccess, ApiClient
from fairlead_cli.kubeconfigs.api_server_probe import list_responding
from fairlead_cli.kubeconfigs.kubeconfig_file import get_servers
from fairlead_cli.local_state.contexts import Context
from fairlead_cli.render.console import print_err
from fairlead_wire.applications.fields import Document, is_node_ready
from fairlead_wire.errors import FairleadError
from fairlead_wire.kubernetes.object_fields import get_field, get_list

LEASE_SECONDS = 12.0
"""A kubelet renews its Lease every 10 seconds."""
NOT_READY_SECONDS = 120.0
"""Kubernetes marks a failed node within this time, even if the node ran the leading controller manager."""
POLL_SECONDS = 2.0


@dataclass(frozen=True)
class LostNodeView:
    """The lost node's cluster. `cluster` is empty if no API server that responds knows the node.

    `survivors` has the host of each API server that responds, and `addresses` the node of each IP address.
    """

    cluster: str = ""
    is_running: bool = False
    claims: Sequence[str] = ()
    survivors: Mapping[str, str] = field(default_factory=dict)
    addresses: Mapping[str, str] = field(default_factory=dict)


def read_lost_node_view(context: Context, node: str) -> LostNodeView:
    """Find a node in the clusters for which this machine has an emergency kubeconfig."""
    for cluster in emergency_kubeconfig.list_clusters(context):
        if emergency := emergency_kubeconfig.find_own(context, cluster):
            with suppress(OSError, ValueError, FairleadError):
                if view := _read_cluster(cluster, emergency, node):
                    return view
    return LostNodeView()


def _read_cluster(cluster: str, emergency: emergency_kubeconfig.EmergencyKubeconfig, node: str) -> LostNodeView | None:
    servers = {name.partition("@")[2]: server for name, server in get_servers(emergency.config).items()}
    responding = list_responding(servers, emergency.ca_bundle)
    survivors = {name: str(urlsplit(servers[name]["server"]).hostname) for name in responding if name}
    with closing(ApiClient(ApiAccess(servers, emergency.ca_bundle, emergency.certificate, emergency.key))) as api:
        api.find_server()
        nodes = {item["metadata"]["name"]: item for item in get_list(api.get("/api/v1/nodes", 0), "items")}
        if node not in nodes:
            return None
        has_kubelet = _stays_ready if emergency.is_read_only else _is_lease_renewed
        is_running = node in survivors or (is_node_ready(nodes[node]) and has_kubelet(api, node))
        volumes = get_list(api.get("/api/v1/persistentvolumes", 0), "items")
    references = (item["spec"]["claimRef"] for item in volumes if _is_bound_on(item, node))
    claims = sorted(f"{item['namespace']}/{item['name']}" for item in references)
    addresses = {entry["address"]: name for name in nodes for entry in get_list(nodes[name], "status", "addresses")}
    return LostNodeView(cluster, is_running, claims, survivors, addresses)


def _is_lease_renewed(api: ApiClient, node: str) -> bool:
    """Return whether a node's kubelet runs. The Node stays Ready for almost a minute after its server has failed."""
    path = f"/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/{node}"
    print_err(f"Checking that the kubelet on {node} has stopped…")
    before = get_field(api.get(path), "spec", "renewTime")
    time.sleep(LEASE_SECONDS)
    return bool(get_field(api.get(path), "spec", "renewTime") != before)


def _stays_ready(api: ApiClient, node: str) -> bool:
    """Return whether a node's kubelet runs, without its Lease, which read-only access does not include."""
    print_err(f"Waiting until Kubernetes reports that {node} is not ready…")
    deadline = time.monotonic() + NOT_READY_SECONDS
    while is_node_ready(api.get(f"/api/v1/nodes/{node}") or {}):
        if time.monotonic() >= deadline:
            return True
        time.sleep(POLL_SECONDS)
    return False


def _is_bound_on(volume: Document, node: str) -> bool:
    terms = get_list(volume, "spec", "nodeAffinity", "required", "nodeSelectorTerms")
    is_on_node = any(item.get("values") == [node] for term in terms for item in get_list(term, "matchExpressions"))
    return is_on_node and get_field(volume, "status", "phase") == "Bound"
