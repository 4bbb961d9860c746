"""Rejects changes to spec fields that are immutable while a cluster has nodes.

Kubernetes cannot change these fields, or all pods depend on them.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from fairlead_controller.model.cluster_spec import ClusterSpec
from fairlead_controller.model.spec_sections.network import Cidr, Network
from fairlead_controller.model.spec_sections.nodes import ComponentOptions
from fairlead_controller.plan import addresses, catalog
from fairlead_wire.errors import Problem

ETCD_PREFIX_FLAG = "etcd-prefix"
DEFAULT_ETCD_PREFIX = "/registry"
"""kube-apiserver stores all objects under this prefix and would find none under another."""


def find_problems(current: ClusterSpec, desired: ClusterSpec, range_indexes: Iterable[int]) -> tuple[Problem, ...]:
    """Return a problem for each immutable field that `desired` changes.

    `range_indexes` are the indexes of the pod CIDRs that nodes already have.
    """
    before = current.spec.network
    after = desired.spec.network
    cidrs = [*_check_families(before, after)] or [
        *_check_pod_cidr(before, after, range_indexes),
        *_check_service_cidr(before, after),
    ]
    network = (*cidrs, *_check_plugin(before, after), *_check_cluster_domain(before, after))
    return (*network, *_check_etcd_prefix(current, desired))


def _check_families(before: Network, after: Network) -> Iterator[Problem]:
    if before.is_dual_stack != after.is_dual_stack:
        yield Problem(
            "spec.network.pods",
            "cannot be changed between IPv4 and dual stack, because Kubernetes cannot change a node's pod CIDRs (set "
            f"pods back to {_format_cidrs(before.pod_cidrs)} and services to {_format_cidrs(before.service_cidrs)}, "
            "or create a new cluster)",
        )


def _check_plugin(before: Network, after: Network) -> Iterator[Problem]:
    if before.plugin != after.plugin:
        yield Problem(
            "spec.network.plugin",
            "cannot be changed, because running pods keep the addresses and routes of their CNI (set it back to "
            f"{before.plugin}, or create a new cluster)",
        )
    if before.encryption != after.encryption:
        yield Problem(
            "spec.network.encryption",
            "cannot be changed, because nodes with and without WireGuard cannot reach each other's pods, and running "
            f"pods keep their MTU (set it back to {before.encryption}, or create a new cluster)",
        )
    if before.kube_proxy != after.kube_proxy:
        yield Problem(
            "spec.network.kubeProxy",
            "cannot be changed, because moving Services between kube-proxy and the CNI breaks their connections (set "
            f"it back to {str(before.kube_proxy).lower()}, or create a new cluster)",
        )


def _format_cidrs(cidrs: tuple[Cidr, ...]) -> str:
    """Return the value of `pods` or `services` as YAML."""
    return str(cidrs[0]) if len(cidrs) == 1 else f"[{cidrs[0]}, {cidrs[1]}]"


def _check_pod_cidr(before: Network, after: Network, range_indexes: Iterable[int]) -> Iterator[Problem]:
    """Yield a problem if any node's pod CIDR would change. The cluster's pod CIDR may grow."""
    pods = _format_cidrs(before.pod_cidrs)
    if before.node_prefix != after.node_prefix:
        yield Problem(
            "spec.network.nodePrefix",
            f"cannot be changed, because nodes keep their /{before.node_prefix} pod CIDRs (set it back to "
            f"{before.node_prefix})",
        )
    elif any(_list_node_cidrs(before, index) != _list_node_cidrs(after, index) for index in range_indexes):
        wider = addresses.widen_cidr(before.ipv4_pods) if before.ipv4_pods != after.ipv4_pods else None
        more = f", or expand it to {_format_cidrs((wider, *before.pod_cidrs[1:]))} for more nodes" if wider else ""
        yield Problem(
            "spec.network.pods",
            f"cannot be changed to this CIDR, because nodes keep their pod CIDRs (set it back to {pods}{more})",
        )
    elif before.has_custom_cni and any(
        new.prefixlen > old.prefixlen for old, new in zip(before.pod_cidrs, after.pod_cidrs, strict=True)
    ):
        yield Problem(
            "spec.network.pods", f"cannot shrink, because your CNI may use any part of the CIDR (set it back to {pods})"
        )


def _list_node_cidrs(network: Network, index: int) -> tuple[Cidr, ...]:
    """Return the per-node pod CIDRs with this index, or nothing if the index is out of range."""
    return addresses.list_pod_cidrs(network, index) if index < addresses.count_pod_cidrs(network) else ()


def _check_service_cidr(before: Network, after: Network) -> Iterator[Problem]:
    if before.services != after.services:
        yield Problem(
            "spec.network.services",
            "cannot be changed, because Services keep their IP addresses (set it back to "
            f"{_format_cidrs(before.service_cidrs)}, and create a ServiceCIDR object if you need more addresses)",
        )


def _check_cluster_domain(before: Network, after: Network) -> Iterator[Problem]:
    if before.domain != after.domain:
        yield Problem(
            "spec.network.domain",
            "cannot be changed, because pod DNS settings and service account tokens contain the cluster domain (set "
            f"it back to {before.domain})",
        )


def _check_etcd_prefix(current: ClusterSpec, desired: ClusterSpec) -> Iterator[Problem]:
    before = _get_etcd_prefix(current)
    if before != _get_etcd_prefix(desired):
        yield Problem(
            f"spec.components.{catalog.APISERVER}.args.{ETCD_PREFIX_FLAG}",
            "cannot be changed, because the API server would no longer find the cluster's objects (set it back to "
            f"{before})",
        )


def _get_etcd_prefix(spec: ClusterSpec) -> str:
    options = spec.spec.components.get(catalog.APISERVER, ComponentOptions())
    return "/" + options.args.get(ETCD_PREFIX_FLAG, DEFAULT_ETCD_PREFIX).strip("/")
