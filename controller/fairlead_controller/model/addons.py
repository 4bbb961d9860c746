"""Add-on names, as keys in the cluster spec, and the rules that enable each add-on."""

from __future__ import annotations

from pydantic.alias_generators import to_camel

from fairlead_controller.model.acme import Acme
from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_controller.model.cluster_state import Cluster

LOCAL_STORAGE, SHARED_STORAGE = "localStorage", "sharedStorage"
METRICS_SERVER, NETWORK_POLICIES = "metricsServer", "networkPolicies"
LOAD_BALANCER, INGRESS = "loadBalancer", "ingress"
RUNTIME_CLASSES, RESERVES = "runtimeClasses", "reserves"
TENANTS, MANIFESTS, MONITORING = "tenants", "manifests", "monitoring"
"""These keys are siblings of `addons` in a spec, but are managed and displayed like add-ons."""
ACME = "acme"
"""The certificate issuer, which `addons.ingress.acme` enables."""
CLUSTER_DNS = "clusterDns"
"""The DNS pods of a cluster with a custom CNI. The spec has no key for them."""

DEFAULT_ADDONS = (LOCAL_STORAGE, METRICS_SERVER, NETWORK_POLICIES, RUNTIME_CLASSES, RESERVES)
"""The add-ons that are enabled by default, because they need no input from the user."""


def has_always_pull_images(spec: ClusterConfig) -> bool:
    """Return whether the spec enables the AlwaysPullImages admission plugin.

    Every pod then contacts its image's registry, even if the node has the image. Servers may have no registry access,
    so such a cluster is created without the default add-ons.
    """
    apiserver = spec.components.get("kube-apiserver")
    return apiserver is not None and "AlwaysPullImages" in apiserver.args.get("enable-admission-plugins", "")


def has_ingress_host_ports(spec: ClusterConfig) -> bool:
    """Return whether the ingress add-on is enabled and uses the HTTP and HTTPS ports of the nodes."""
    ingress = spec.addons.ingress
    return ingress is not None and ingress.enabled and ingress.host_ports


def get_acme_settings(spec: ClusterConfig) -> Acme | None:
    """Return the ACME settings, or None unless both they and the ingress add-on are enabled."""
    ingress = spec.addons.ingress
    return ingress.acme if ingress is not None and ingress.enabled else None


def read_addon_switches(spec: ClusterConfig) -> dict[str, bool]:
    """Return the add-ons that the spec enables or disables, by name.

    Tenants implicitly enable the add-ons that their settings depend on.
    """
    implied = {
        TENANTS: bool(spec.tenants),
        NETWORK_POLICIES: bool(spec.tenants),
        RUNTIME_CLASSES: any(tenant.runtime for tenant in spec.tenants.values()),
        ACME: get_acme_settings(spec) is not None,
        MANIFESTS: bool(spec.manifests),
        MONITORING: spec.monitoring.expose_components,
    }
    explicit = {to_camel(name): addon.enabled for name, addon in spec.addons if addon is not None}
    return {name: True for name, is_on in implied.items() if is_on} | explicit


def get_enabled_addons(cluster: Cluster) -> frozenset[str]:
    """Return the names of a cluster's enabled add-ons, including the defaults."""
    switches = dict.fromkeys(DEFAULT_ADDONS, cluster.born_with_addons) | read_addon_switches(cluster.spec.spec)
    if cluster.spec.spec.network.has_custom_cni:
        switches |= {CLUSTER_DNS: True, NETWORK_POLICIES: False}
    return frozenset(name for name, is_on in switches.items() if is_on)


def list_new_cluster_addons(spec: ClusterConfig) -> set[str]:
    """Return the names of the add-ons that a new cluster with this spec has."""
    switches = dict.fromkeys(DEFAULT_ADDONS, True) | read_addon_switches(spec)
    return {name for name, is_enabled in switches.items() if is_enabled}
