"""Concerns about a missing or broken CNI."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.model.concern import Concern
from fairlead_controller.model.node import NodeRole
from fairlead_controller.plan.catalog import APISERVER
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.observations import get_active_condition
from fairlead_controller.plan.rollout.custom_cni import awaits_cni, find_nodes_without_cni, list_reachable_members
from fairlead_controller.plan.status.cordons import is_component_healthy
from fairlead_controller.plan.status.facts import HealthFacts, MemberFacts
from fairlead_wire.protocol import conditions
from fairlead_wire.protocol.cni import CNI_CONFIG_DIRECTORY

CNI = "cni"
CNI_REMEDY = "Check the pods of your CNI with `kubectl get pods --all-namespaces --output wide`."


def check_cni_present(facts: HealthFacts) -> Iterator[Concern]:
    """Report the nodes on which pods cannot start, because no CNI plugin is configured."""
    state = facts.state
    names = tuple(sorted(state.fleet.get_node(id).name for id in find_nodes_without_cni(state)))
    if awaits_cni(state):
        yield Concern(
            names,
            CNI,
            f"Cluster {state.cluster.name} awaits a CNI plugin, so its nodes are not Ready and pods cannot start.",
            "The spec sets `network.plugin: none`.",
            "Install a CNI with spec.charts, spec.manifests, Helm or kubectl. See docs/reference/networking.md.",
        )
    elif names:
        reason = f"Pods cannot start on {join_names(names)} until the CNI plugin is configured."
        yield Concern(names, CNI, reason, f"{CNI_CONFIG_DIRECTORY} has no usable configuration.", CNI_REMEDY)


def check_cni_config(facts: MemberFacts) -> Iterator[Concern]:
    """Report a node on which the CNI configuration that takes precedence cannot work."""
    node = facts.name
    if observation := get_active_condition(facts.observed, conditions.FOREIGN_CNI):
        path, _, problem = observation.message.partition(": ")
        yield Concern(
            (node,),
            CNI,
            f"New pods on {node} cannot join the pod network with the CNI configuration that takes precedence.",
            f"{path} sorts first, and {problem or 'the agent is too old to check it'}.",
            f"Correct that file or move it out of its directory on {node}, then recreate the pods that started after "
            "the file was changed.",
            observation.observed_ms / 1000,
        )


def check_sandboxes(facts: HealthFacts) -> Iterator[Concern]:
    """Report a node on which the CNI plugin fails to connect new pods."""
    state = facts.state
    claims = (claim for claim in state.fleet.list_claims(state.cluster.name) if claim.role is NodeRole.CONTROL_PLANE)
    for observed in (state.get_observations(item.node_id) for item in claims if item.node_id in state.fleet.reachable):
        report = get_active_condition(observed, conditions.FAILED_SANDBOXES)
        if report and is_component_healthy(observed, APISERVER):
            members = {state.fleet.get_node(id).name for id in list_reachable_members(state)}
            for node, _, error in (line.partition(": ") for line in report.message.splitlines()):
                if node in members:
                    remedy = (
                        f"Check the files in {CNI_CONFIG_DIRECTORY} on {node}, and the software that installed them."
                    )
                    reason = f"New pods on {node} cannot join the pod network."
                    yield Concern((node,), CNI, reason, f"{error.rstrip('.')}.", remedy, report.observed_ms / 1000)
            return
