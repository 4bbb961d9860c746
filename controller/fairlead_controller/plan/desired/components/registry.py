"""The table of all components, with the builder and the permitted user options of each."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace

from fairlead_controller.model.node import NO_ETCD_MEMBER
from fairlead_controller.model.spec_sections.nodes import ComponentOptions
from fairlead_controller.plan import catalog
from fairlead_controller.plan.desired.components import (
    api_proxy,
    apiserver_flags,
    containerd,
    coredns,
    cri_dockerd,
    etcd,
    flannel,
    keepalived,
    kube_apiserver,
    kube_controller_manager,
    kube_proxy,
    kube_scheduler,
    kubelet,
    kubelet_options,
    network_policies,
    node_hardening,
)
from fairlead_controller.plan.desired.components.component_spec import ComponentSpec
from fairlead_controller.plan.desired.components.metrics_listeners import BIND_ADDRESS, ETCD_METRICS_URLS
from fairlead_controller.plan.desired.components.secrets_encryption import add_secrets_encryption
from fairlead_controller.plan.desired.context import NodeContext
from fairlead_controller.plan.desired.key_rotation import stamp_task
from fairlead_controller.plan.desired.user_files import add_user_files
from fairlead_controller.plan.rolling_tables import get_emulated_versions

EMULATION_FLAG = "emulated-version"


@dataclass(frozen=True)
class ComponentDefinition:
    """The builder of a component and the rules for its user options.

    Users cannot override `owned_flags` or `owned_config`. None means that the component accepts no flags or no
    configuration. `validate` yields the spec path and message of each other option that would break a cluster.
    `validate_for_version` does the same for options that a supported Kubernetes version rejects.
    """

    build: Callable[[NodeContext], ComponentSpec]
    owned_flags: frozenset[str] | None = None
    owned_config: frozenset[str] | None = None
    validate: Callable[[ComponentOptions], Iterator[tuple[str, str]]] = lambda options: iter(())
    validate_for_version: Callable[[ComponentOptions, str], Iterator[tuple[str, str]]] = lambda *_: iter(())


COMPONENTS: Mapping[str, ComponentDefinition] = {
    catalog.ETCD: ComponentDefinition(etcd.build, etcd.OWNED_FLAGS, validate=ETCD_METRICS_URLS.validate_options),
    catalog.APISERVER: ComponentDefinition(
        kube_apiserver.build, kube_apiserver.OWNED_FLAGS, validate=apiserver_flags.validate_options
    ),
    catalog.CONTROLLER_MANAGER: ComponentDefinition(
        kube_controller_manager.build,
        kube_controller_manager.OWNED_FLAGS,
        validate=kube_controller_manager.validate_options,
    ),
    catalog.SCHEDULER: ComponentDefinition(
        kube_scheduler.build, kube_scheduler.OWNED_FLAGS, validate=BIND_ADDRESS.validate_options
    ),
    catalog.KEEPALIVED: ComponentDefinition(keepalived.build),
    catalog.API_PROXY: ComponentDefinition(api_proxy.build),
    catalog.CRI_DOCKERD: ComponentDefinition(cri_dockerd.build, cri_dockerd.OWNED_FLAGS),
    catalog.CONTAINERD: ComponentDefinition(containerd.build, None, containerd.OWNED_CONFIG),
    catalog.KUBELET: ComponentDefinition(
        kubelet.build, kubelet.OWNED_FLAGS, kubelet.OWNED_CONFIG, kubelet_options.validate_options
    ),
    catalog.KUBE_PROXY: ComponentDefinition(
        kube_proxy.build, None, kube_proxy.OWNED_CONFIG, kube_proxy.validate_options, kube_proxy.validate_for_version
    ),
    catalog.FLANNEL: ComponentDefinition(flannel.build, flannel.OWNED_FLAGS),
    catalog.COREDNS: ComponentDefinition(coredns.build),
    catalog.NETWORK_POLICIES: ComponentDefinition(network_policies.build),
}


def build_components(node: NodeContext) -> tuple[ComponentSpec, ...]:
    """Build all components that run on a node. etcd is included only after its member has been added."""
    names = node.pod_runtime.node_components + (catalog.CONTROL_PLANE if node.is_control_plane else ())
    if keepalived.is_needed(node):
        names += catalog.VIP_COMPONENTS
    if network_policies.is_needed(node):
        names += (catalog.NETWORK_POLICIES,)
    omitted = catalog.list_omitted_components(node.network) + ((catalog.ETCD,) if node.birth == NO_ETCD_MEMBER else ())
    return tuple(_build_component(node, name) for name in names if name not in omitted)


def _build_component(node: NodeContext, name: str) -> ComponentSpec:
    component = COMPONENTS[name].build(node)
    for add_feature in _FEATURES:
        component = add_feature(node, component)
    return component


def _with_key_stamp(node: NodeContext, component: ComponentSpec) -> ComponentSpec:
    rolling = node.cluster.cluster.rolling
    task = stamp_task(component.task, node.cluster.pki, rolling is not None and rolling.rotation.is_undo)
    return component if task is component.task else replace(component, task=task)


def _with_emulation(node: NodeContext, component: ComponentSpec) -> ComponentSpec:
    """Add the emulated version that the phase of an upgrade requires, unless the spec sets one."""
    task = component.task
    version = get_emulated_versions(node.cluster.cluster).get(task.component)
    if version is None or EMULATION_FLAG in node.cluster.get_options(task.component).args:
        return component
    return replace(component, task=replace(task, args=(*task.args, f"--{EMULATION_FLAG}={version}")))


_FEATURES: tuple[Callable[[NodeContext, ComponentSpec], ComponentSpec], ...] = (
    add_user_files,
    _with_emulation,
    add_secrets_encryption,
    _with_key_stamp,
    node_hardening.restrict_file_modes,
    node_hardening.add_pod_firewall,
)
"""Each function adds one feature to the components that need it, and returns the others unchanged."""
