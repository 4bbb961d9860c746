"""Rejects changes to spec fields that are immutable while a cluster has nodes.

Kubernetes cannot change these fields, or all pods depend on them.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from ipaddress import IPv4Network

from fairlead_controller.model.cluster_spec import ClusterSpec, ComponentOptions, Network
from fairlead_controller.plan import addresses, catalog
from fairlead_wire.errors import Problem

ETCD_PREFIX_FLAG, DEFAULT_ETCD_PREFIX = "etcd-prefix", "/registry"
"""kube-apiserver stores all objects under this prefix and would find none under another."""


def find_problems(current: ClusterSpec, desired: ClusterSpec, range_indexes: Iterable[int]) -> tuple[Problem, ...]:
    """Return a problem for each immutable field that `desired` changes.

    `range_indexes` are the indexes of the pod CIDRs that nodes already have.
    """
    before, after = current.spec.network, desired.spec.network
    network = (
        *_check_pod_cidr(before, after, range_indexes),
        *_check_service_cidr(before, after),
        *_check_cluster_domain(before, after),
    )
    return (*network, *_check_etcd_prefix(current, desired))


def _check_pod_cidr(before: Network, after: Network, range_indexes: Iterable[int]) -> Iterator[Problem]:
    """Yield a problem if any node's pod CIDR would change. The cluster's pod CIDR may grow."""
    if before.node_prefix != after.node_prefix:
        yield Problem(
            "spec.network.nodePrefix",
            f"cannot be changed, because nodes keep their /{before.node_prefix} pod CIDRs (set it back to "
            f"{before.node_prefix})",
        )
    elif any(_get_node_cidr(before, index) != _get_node_cidr(after, index) for index in range_indexes):
        wider = addresses.widen_cidr(before.pods)
        more = f", or expand it to {wider} for more nodes" if wider else ""
        yield Problem(
            "spec.network.pods",
            f"cannot be changed to this CIDR, because nodes keep their pod CIDRs (set it back to {before.pods}{more})",
        )


def _get_node_cidr(network: Network, index: int) -> IPv4Network | None:
    """Return the per-node pod CIDR with this index, or None if the index is out of range."""
    return addresses.get_pod_cidr(network, index) if index < addresses.count_pod_cidrs(network) else None


def _check_service_cidr(before: Network, after: Network) -> Iterator[Problem]:
    if before.services != after.services:
        yield Problem(
            "spec.network.services",
            f"cannot be changed, because Services keep their IP addresses (set it back to {before.services}, and "
            "create a ServiceCIDR object if you need more addresses)",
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
