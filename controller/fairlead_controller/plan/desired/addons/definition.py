"""The type that describes an add-on to the rest of the controller."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.impact import Impact
from fairlead_controller.plan.component_ports import Port
from fairlead_controller.plan.desired.context import ClusterContext, NodeContext
from fairlead_controller.plan.impact_check import ImpactCheck
from fairlead_controller.plan.k8s_objects import Document
from fairlead_wire.errors import Problem

SpecRule = Callable[[ClusterConfig], Iterable[Problem]]

NODE_REQUIREMENT_CHECKS = ("network-policies", "ports", "balancer-addresses", "firewall")
"""The `preflight_checks` of an add-on that needs a kernel feature, a port or a firewall rule on the nodes."""


@dataclass(frozen=True, kw_only=True)
class AddonDefinition:
    """The objects, requirements, validation and warnings of one add-on.

    `build` runs only if the add-on is enabled. All other functions run for every spec, so that they can also report
    the effects of disabling the add-on.
    """

    name: str
    """The key in the spec, which is also the name in `fairlead status` and the owner of the objects."""

    build: Callable[[ClusterContext, Sequence[NodeContext]], Iterable[Document]] | None
    """Yields the Kubernetes objects. An add-on without objects has no status."""
    namespace: str = ""
    """The namespace of the pods."""
    images: tuple[str, ...] = ()
    """The catalog names of the images that the pods run."""
    image_conditions: Mapping[str, Callable[[Cluster], bool]] = field(default_factory=dict)
    """Whether a revision needs an entry of `images` that a later edition has added."""
    component: str = ""
    """The component that runs on each node only with this add-on. Its health is part of the add-on's status."""
    idle_memory_mib: Mapping[str, int] = field(default_factory=dict)
    """The approximate idle memory of each Deployment's pod, by name, for spreading the pods across nodes.

    All add-ons' Deployments contain these values, so a new entry replaces their pods and requires an edition.
    """
    keeps_default_gogc: bool = False
    """Whether the pods are exempt from the more frequent garbage collection that saves memory."""

    ports: tuple[Port, ...] = ()
    """The ports that the pods open on each node, for the node firewall, the preflight checks and the port reference."""
    port_process: str = ""
    """The name of the process that listens on `ports`. The agent does not recognize a pod's process as Fairlead's."""
    scrapes_kubelets: bool = False
    """Whether the pods connect to the kubelet API, which the node and pod firewalls must then allow."""
    preflight_checks: tuple[str, ...] = ()
    """The names of the checks that existing nodes must pass when the add-on is enabled."""

    description: str = ""
    """The description of the key in `spec.addons`, if the add-on has one, for editors and the spec reference."""
    setting_descriptions: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """The description of each setting, grouped by the name of its model class."""
    setting_advice: Mapping[str, str] = field(default_factory=dict)
    """The advice for a value that the model rejects, by a glob pattern of its path. The first match applies."""
    size_rules: tuple[SpecRule, ...] = ()
    """Limits that bound the cost of `rules`. If a spec exceeds a limit, no add-on's `rules` run."""
    rules: tuple[SpecRule, ...] = ()
    """Cross-field validation."""
    notes: tuple[Callable[[ClusterConfig], Iterable[str]], ...] = ()
    """Remarks about a valid spec."""

    impacts: tuple[Callable[[Cluster, Cluster], Iterable[Impact]], ...] = ()
    """A plan's warnings that follow from the old and the new revision alone."""
    impact_checks: tuple[Callable[[Cluster, Cluster], Iterable[ImpactCheck]], ...] = ()
    """A plan's checks of the live objects, selected by the old and the new revision."""
