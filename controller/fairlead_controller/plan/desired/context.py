"""The cluster and node inputs that component specs may depend on."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property, wraps
from ipaddress import IPv4Network
from typing import Any, Concatenate, ParamSpec, TypeVar, cast

from fairlead_controller.model.addons import get_enabled_addons
from fairlead_controller.model.cluster_spec import ClusterSpec
from fairlead_controller.model.cluster_state import Cluster, ClusterPki
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.node import NO_ETCD_MEMBER, Claim, EtcdBootstrap, Node, NodeRole
from fairlead_controller.model.pools import DEFAULT_POOL, find_pool_name, find_zone, get_pool_runtime, is_dedicated_pool
from fairlead_controller.model.rolling_operation import RollingKind
from fairlead_controller.model.spec_sections.network import Cidr, Network
from fairlead_controller.model.spec_sections.nodes import ComponentOptions, RuntimeName
from fairlead_controller.plan import addresses, catalog
from fairlead_controller.plan.desired.image_pins import merge_pins, resolve_addon_image, resolve_node_image
from fairlead_controller.plan.pod_runtimes import RUNTIMES, PodRuntime
from fairlead_controller.plan.rolling_tables import AWAIT_FINALIZE, find_open_upgrade, get_emulated_versions
from fairlead_wire.kubernetes.helm_releases import CHART_FILE_PREFIX, RELEASE_FILE_PREFIX
from fairlead_wire.kubernetes.manifest_paths import is_under
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.task import compute_digest, to_canonical_json

P = ParamSpec("P")
T = TypeVar("T")

_SECTIONS_WITHOUT_COMPONENTS = {"addons", "tenants", "manifests", "charts", "backups", "upgrades", "reboots"}
"""The sections of a spec that no component reads, apart from the add-ons and the CNI plugin that they enable."""


@dataclass(frozen=True)
class ControlPlaneNode:
    """The name and address of a control plane node. `has_etcd` is set if it runs an etcd member, or is about to."""

    name: str
    address: str
    has_etcd: bool = True


@dataclass(frozen=True)
class ClusterContext:
    """The cluster-wide inputs for building component specs.

    Instances compare only by `key`, a digest of everything that a node's components, checks and Node object depend on.
    It omits the content of DNS zones, which `zones.apply_zones` adds, and all that only add-on objects depend on. A
    change to these therefore rebuilds no node.
    """

    key: str
    cluster: Cluster = field(compare=False)
    pki: ClusterPki = field(compare=False, repr=False)
    release: catalog.KubernetesRelease = field(compare=False)
    control_planes: tuple[ControlPlaneNode, ...] = field(compare=False)
    has_workers: bool = field(compare=False)
    addon_images: Mapping[str, str] = field(compare=False)
    results: dict[Hashable, Any] = field(default_factory=dict, init=False, compare=False, repr=False)
    """The storage of `cache_per_cluster`."""

    @property
    def spec(self) -> ClusterSpec:
        return self.cluster.spec

    @cached_property
    def limits_bandwidth(self) -> bool:
        """Whether the nodes need the bandwidth CNI plugin."""
        return self.spec.spec.limits_bandwidth

    @cached_property
    def addons(self) -> frozenset[str]:
        """The names of the enabled add-ons."""
        return get_enabled_addons(self.cluster)

    def get_addon_image(self, name: str) -> str:
        """Return the image reference of an add-on workload, with a build tag if the revision pins the image."""
        return self.addon_images[name]

    def get_options(self, component: str) -> ComponentOptions:
        """Return the user's overrides for a component."""
        return self.spec.spec.components.get(component, ComponentOptions())


def cache_per_cluster(
    build: Callable[Concatenate[ClusterContext, P], T],
) -> Callable[Concatenate[ClusterContext, P], T]:
    """Cache a function's results in its first argument, so that all nodes share them and they are freed with it."""

    @wraps(build)
    def get_result(cluster: ClusterContext, /, *args: P.args, **kwargs: P.kwargs) -> T:
        key = (build, args, *kwargs.items())
        if key not in cluster.results:
            cluster.results[key] = build(cluster, *args, **kwargs)
        return cast(T, cluster.results[key])

    return get_result


@dataclass(frozen=True, slots=True)
class NodeContext:
    """The inputs for building one node's component specs."""

    cluster: ClusterContext
    name: str
    facts: Facts
    platform: str
    role: NodeRole
    range_index: int
    birth: EtcdBootstrap = NO_ETCD_MEMBER
    pool: str = DEFAULT_POOL
    zone: str = ""
    runtime: RuntimeName = "docker"

    @property
    def pod_runtime(self) -> PodRuntime:
        return RUNTIMES[self.runtime]

    @property
    def address(self) -> str:
        return self.facts.address

    @property
    def pod_cidr(self) -> IPv4Network:
        return addresses.get_pod_cidr(self.cluster.spec.spec.network, self.range_index)

    @property
    def pod_cidrs(self) -> tuple[Cidr, ...]:
        return addresses.list_pod_cidrs(self.network, self.range_index)

    @property
    def network(self) -> Network:
        return self.cluster.spec.spec.network

    @property
    def edition(self) -> Edition:
        return self.cluster.cluster.edition

    @property
    def is_control_plane(self) -> bool:
        return self.role is NodeRole.CONTROL_PLANE

    @property
    def other_control_planes(self) -> tuple[ControlPlaneNode, ...]:
        """All control plane nodes except this one."""
        return tuple(member for member in self.cluster.control_planes if member.name != self.name)

    @property
    def is_tainted(self) -> bool:
        """Whether the node has the control plane taint. With `schedulable: auto`, it does only if there are workers."""
        setting = self.cluster.spec.spec.control_plane.schedulable
        schedulable = not self.cluster.has_workers if setting == "auto" else setting
        return self.is_control_plane and not schedulable

    def get_image(self, component: str) -> str:
        """Return a component's image reference, with a build tag if the revision pins it for this node's platform."""
        reference = self.cluster.release.get_image(component)
        return resolve_node_image(reference, self.cluster.cluster.image_pins, self.platform)


def build_cluster_context(
    cluster: Cluster, pki: ClusterPki, nodes: Mapping[str, Node], claims: tuple[Claim, ...]
) -> ClusterContext:
    """Build the cluster-wide inputs for component specs. `nodes` is keyed by ID.

    Raise `catalog.UnknownKubernetesRelease` if the Kubernetes version is not supported.
    """
    control_planes = tuple(
        sorted(
            (
                ControlPlaneNode(nodes[claim.node_id].name, nodes[claim.node_id].address, claim.has_etcd_member)
                for claim in claims
                if claim.role is NodeRole.CONTROL_PLANE
            ),
            key=lambda member: member.name,
        )
    )
    # Workers in a tainted pool do not count, because ordinary pods would have no node left.
    config = cluster.spec.spec
    workers = (nodes[claim.node_id] for claim in claims if claim.role is NodeRole.WORKER)
    has_workers = any(not is_dedicated_pool(config, find_pool_name(config, node)) for node in workers)
    release = catalog.get_cluster_release(cluster)
    if upgrade := find_open_upgrade(cluster):
        upgraded = {name: release.images[name] for name in AWAIT_FINALIZE.replaces}
        old = catalog.get_cluster_release(replace(cluster, image_pins=upgrade.from_pins), upgrade.from_version)
        release = replace(release, images={**old.images, **upgraded})
        cluster = replace(cluster, image_pins=merge_pins(cluster.image_pins, upgrade.from_pins))
    platforms = {nodes[claim.node_id].platform for claim in claims}
    addon_images = {
        name: resolve_addon_image(reference, cluster.image_pins, platforms)
        for name, reference in release.images.items()
        if catalog.is_addon_image(name) or name == catalog.COREDNS
    }
    key = _compute_cache_key(cluster, pki, control_planes, has_workers, addon_images)
    return ClusterContext(key, cluster, pki, release, control_planes, has_workers, addon_images)


def build_node_context(
    cluster: ClusterContext, node: Node, claim: Claim, kept_runtime: RuntimeName | None = None
) -> NodeContext:
    """Build the inputs for one node's component specs. `kept_runtime` takes precedence over the spec's runtime."""
    pool = find_pool_name(cluster.spec.spec, node, claim.role)
    zone = find_zone(node, cluster.cluster.edition)
    runtime = kept_runtime or get_pool_runtime(cluster.spec.spec, pool)
    return NodeContext(
        cluster, node.name, node.facts, node.platform, claim.role, claim.range_index, claim.birth, pool, zone, runtime
    )


def has_helm_releases(cluster: Cluster) -> bool:
    """Return whether a revision installs or uninstalls a Helm release."""
    return any(path.startswith(RELEASE_FILE_PREFIX) for path in cluster.files)


def _compute_cache_key(
    cluster: Cluster,
    pki: ClusterPki,
    control_planes: tuple[ControlPlaneNode, ...],
    has_workers: bool,
    addon_images: Mapping[str, str],
) -> str:
    """Return a digest of the inputs of a `ClusterContext` that nodes depend on."""
    spec = to_canonical_json(cluster.spec.model_dump(mode="json", exclude={"spec": _SECTIONS_WITHOUT_COMPONENTS}))
    omitted = list_zone_only_paths(cluster) | _list_manifest_only_paths(cluster, spec)
    rolling = cluster.rolling
    inputs = [
        spec,
        {path: content for path, content in cluster.files.items() if path not in omitted},
        sorted(get_enabled_addons(cluster)),
        cluster.spec.spec.limits_bandwidth,
        has_helm_releases(cluster),  # control plane nodes then keep the Helm image
        {name: compute_digest(content) for name, content in (*pki.authorities.items(), *pki.secrets.items())},
        [[member.name, member.address, member.has_etcd] for member in control_planes],
        has_workers,
        cluster.edition,
        cluster.born_with_addons,
        cluster.image_pins,
        addon_images,
        get_emulated_versions(cluster),
        cluster.born_secure,
        find_open_upgrade(cluster) is None,
        {name: [[version.id for version in ring.trusted], ring.first is None] for name, ring in pki.rings.items()},
        [rolling.id, rolling.phase, rolling.rotation.min_not_before]
        if rolling and rolling.kind is RollingKind.ROTATION
        else None,
    ]
    return compute_digest(to_canonical_json(inputs).encode())


def _list_manifest_only_paths(cluster: Cluster, other_sections: str) -> frozenset[str]:
    """Return the paths of the manifests and charts that the JSON of the spec's other sections does not mention."""
    entries = [entry.path for entry in cluster.spec.spec.manifest_entries]
    paths = (
        path
        for path in cluster.files
        if path.startswith((CHART_FILE_PREFIX, RELEASE_FILE_PREFIX)) or any(is_under(path, entry) for entry in entries)
    )
    return frozenset(path for path in paths if to_canonical_json(path) not in other_sections)


def list_zone_only_paths(cluster: Cluster) -> frozenset[str]:
    """Return the paths of the spec's files that nothing but a DNS zone uses.

    Only `zones.apply_zones` depends on their content. A zone file is never a manifest.
    """
    config = cluster.spec.spec
    sections = (config.components, *(pool.components for pool in config.pools.values()))
    others = {source for section in sections for options in section.values() for source in options.files.values()}
    return frozenset(config.dns.zones.values()) - others
