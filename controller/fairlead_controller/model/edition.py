"""Editions: versions of the component settings that Fairlead chooses.

A revision keeps the edition that was current when it was accepted, so upgrading the controller replaces no container in
a running cluster. The next `apply` moves the cluster to the latest edition, and its plan shows the changes. A component
checks the edition only for a setting that would change its container.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import IntEnum


class Edition(IntEnum):
    """A version of Fairlead's built-in component settings, stored with each revision."""

    FIRST = 1
    ORDINARY_SERVERS = 2
    """Pods can mount the server's directories."""
    LIGHT_ADDONS = 3
    """Add-on pods are spread across nodes and use less memory."""
    STRICTER_ADDONS = 4
    """More admission policies for tenants and Ingresses, a longer ingress read timeout, a retaining StorageClass."""
    REAL_HOSTS = 5
    """CoreDNS uses systemd-resolved and queries DNS servers in order, and the ingress add-on runs a newer Traefik."""
    SCHEDULED_SNAPSHOTS = 6
    """etcd snapshots are scheduled unless the spec disables them."""
    NODE_POOLS = 7
    """Nodes get their zone label, and the kubelet uses the default streaming protocol."""
    ACCESS_AND_ROTATION = 8
    """Clusters get the RBAC role and bindings for read-only kubeconfigs, and a separate file for the signing CA."""
    POD_RUNTIMES = 9
    """cri-dockerd supports CDI devices and other CNIs, and an admission policy warns about its missing features."""
    PUBLIC_SERVERS = 10
    """CoreDNS ignores public clients, and pods stop gracefully at shutdown and get a higher limit of open files.

    On containerd, pods also use the fleet's images and mirrors.
    """
    NODE_FIREWALL = 11
    """Agents close the components' ports to untrusted clients. No container changes."""
    TENANT_TLS_SECRETS = 12
    """A tenant's Ingresses can name a TLS Secret only if the spec allows it. No container changes."""
    TENANT_INGRESS_KEYS = 13
    """A tenant cannot share or refer to another namespace's objects in Traefik. No container changes."""
    LEAK_GUARD = 14
    """Agents keep Service and pod traffic off the default route. No container changes."""
    APPLICATION_UPTIME = 15
    """Pods leave a failed node sooner, the ingress retries and changes without an outage, and reserves are larger."""
    RECORDED_VERSIONS = 16
    """A revision records the versions of its programs, also without the fleet's images. No container changes."""
    TENANT_MEMBERS = 17
    """Tenants have roles for members, private images, and the permissions that ordinary charts need."""
    ETCD_MEMBERSHIP = 18
    """etcd 3.6 saves its Raft state more often, so that restarts do not revert a change of members."""
    VERSION_0_6 = 19
    """The ACME issuer does not redirect the requests of a trusted proxy that terminates TLS.

    Traefik serves request metrics, and tenants' pods reach only its ports 80 and 443. Cluster DNS accepts underscores
    for the hyphens in a Service's name. A tenant's default memory limit is at least the container's request.
    The ingress serves a health URL on its host ports, and agents withdraw a node that cannot serve visitors.
    Local volumes are copied to another node by default. api-proxy moves its clients away from an overloaded API server.
    The storage add-ons stay ready while an API server is slow.
    """
    VERSION_0_7 = 20
    """The ingress can keep visitors waiting while a release replaces a site's only pod.

    The directory of a deleted local volume stays until its final copy is verified.
    Traefik closes idle connections before applications do. A tenant's NetworkPolicies let a Compose project's
    `networks` isolate its services. The kubelet's default disk thresholds have an upper bound.
    """


LATEST_EDITION = max(Edition)

EDITION_CHANGES: Mapping[Edition, Mapping[str, str]] = {
    Edition.ORDINARY_SERVERS: {
        "kubelet": "resolves `subPath` and `local` volumes on the host instead of inside the kubelet's container",
        "etcd": "raises the database size limit from 2 GiB to 8 GiB (etcd rejects writes above the limit)",
        "kube-apiserver": "keeps NodeRestriction enabled when `enable-admission-plugins` is set, stops in 1 second "
        "instead of 30, and connects to etcd through the local api-proxy so that an unresponsive etcd "
        "member cannot block requests",
        "kube-proxy": "serves NodePorts on all network interfaces instead of only the node's IP address",
        "coredns": "picks up changes to the host's DNS servers, and never forwards queries to itself",
        "flannel": "also uses nftables on kernels older than 5.13, and no longer requires the br_netfilter module",
    },
    Edition.REAL_HOSTS: {
        "kube-controller-manager": "allows a larger burst of API requests, so that a new leader starts sooner",
        "coredns": "queries upstream DNS servers in order instead of at random, and uses systemd-resolved if the host "
        "does",
    },
    Edition.NODE_POOLS: {
        "cri-dockerd": "supports WebSockets for exec, attach and port-forward",
        "kubelet": "no longer disables the ExtendWebSocketsToKubelet feature gate, and reads its taints from a drop-in "
        "file so that later changes to taints need no restart",
    },
    Edition.ACCESS_AND_ROTATION: {
        "kube-controller-manager": "reads the CA that signs certificates from a separate file, so that the cluster CA "
        "can be rotated",
    },
    Edition.POD_RUNTIMES: {
        "cri-dockerd": "passes CDI devices, such as GPUs, to Docker instead of ignoring them (containers with such "
        "devices start only if CDI is enabled in Docker), installs the standard CNI plugins in /opt/cni/bin, and "
        "runs other programs' plugins with the host's files",
        "network-policies": "uses the image that also supports dual-stack clusters",
    },
    Edition.PUBLIC_SERVERS: {
        "containerd": "sets the limit of open files of new pods to 1,048,576 instead of inheriting Docker's limit, "
        "pulls pods' images from the fleet registry and the fleet's mirrors first, prefers a registry's own settings "
        "to `_default/hosts.toml`, reloads the node's trust store, and runs the image service as a separate process",
        "coredns": "ignores queries from public IP addresses, except for the zones in `dns.zones` (a source build "
        "must be from Fairlead 0.4.0 or later)",
        "kubelet": "delays a shutdown or reboot by up to 90 seconds to terminate pods gracefully (a reboot then "
        "deletes their emptyDir data, and a pod without a Deployment or another controller does not return)",
    },
    Edition.APPLICATION_UPTIME: {
        "kube-controller-manager": "uses another API server while the local one restarts, and marks a silent node "
        "NotReady after 20 seconds instead of 50 (not with one control plane node on Kubernetes 1.36 or with "
        "`emulated-version`)",
        "kube-scheduler": "uses another API server while the local one restarts, and spreads a workload's replicas "
        "over nodes, even if one node has more free resources",
        "kubelet": "reports every 5 seconds instead of 10, pulls up to 3 images at a time, and with the reserves "
        "add-on reserves up to 512 MiB more memory (320 MiB on workers), so that a leaking pod cannot stall the node",
        "kube-apiserver": "lets new pods stay on a failed node for 30 seconds instead of 300, and collects garbage "
        "more often on servers with up to 8 GiB",
    },
    Edition.ETCD_MEMBERSHIP: {
        "etcd": "saves its Raft state more often on Kubernetes 1.36, where two restarts could otherwise revert a "
        "recent change of members",
    },
    Edition.VERSION_0_6: {
        "api-proxy": "moves its connections away from an overloaded API server, which could otherwise make healthy "
        "nodes NotReady",
    },
    Edition.VERSION_0_7: {
        "kubelet": "on a disk of over 100 GiB, evicts pods below 15 GiB of free space instead of 15%, and deletes "
        "unused images correspondingly later",
    },
}
"""Descriptions for the plan of what each edition changes and why, by edition and component."""


def list_edition_changes(component: str, since: Edition, target: Edition = LATEST_EDITION) -> tuple[str, ...]:
    """Return descriptions of how a component changes from one edition to another, which is older in a rollback."""
    prefix = "reverts this default: " if target < since else ""
    return tuple(
        prefix + changes[component]
        for edition, changes in sorted(EDITION_CHANGES.items())
        if min(since, target) < edition <= max(since, target) and component in changes
    )
