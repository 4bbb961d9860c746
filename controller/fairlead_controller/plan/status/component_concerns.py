"""Checks the components, files, objects and add-ons that a cluster's agents report."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.concern import Concern
from fairlead_controller.plan.desired.addons.registry import ADDONS
from fairlead_controller.plan.desired.objects import iter_core_objects
from fairlead_controller.plan.observations import ObservedStatus, get_object_status, list_failed_files
from fairlead_controller.plan.operations.restore.progress import awaits_confirmation
from fairlead_controller.plan.rollout.addon_health import AWAITING_CNI, compute_addon_object_statuses
from fairlead_controller.plan.status.facts import HealthFacts, MemberFacts
from fairlead_wire.protocol.assignment import ObservationReason
from fairlead_wire.protocol.released_wording import shorten_log_excerpt
from fairlead_wire.protocol.task import TaskState

# The subjects of concerns that are not about one component.
OBJECTS = "objects"
FILES = "files"
LIVENESS = "liveness"

REAPPLY_REMEDY = "Fix the reported error, then run `fairlead apply` again."
LOGS_REMEDY = "Run `fairlead docker logs --tail 20 --node {node} fairlead-{component}` to see its logs."
DOCKER_REMEDY = "Run `systemctl status docker` on {node}. No Docker container can start or stop on that node."


def check_failed_components(facts: MemberFacts) -> Iterator[Concern]:
    """Report a component that has failed, and that Fairlead does not retry until the next apply."""
    for component, status in facts.troubled_tasks.items():
        if status.failed:  # the failed container and its log are gone, because the previous container was restored
            yield _build_task_concern(facts.name, component, status, REAPPLY_REMEDY)


def check_docker(facts: MemberFacts) -> Iterator[Concern]:
    """Report a component that the agent cannot manage, because Docker is not responding."""
    for component, status in facts.troubled_tasks.items():
        if not status.failed and status.reason is ObservationReason.DOCKER_UNREACHABLE:
            yield _build_task_concern(facts.name, component, status, DOCKER_REMEDY)


def check_unhealthy_components(facts: MemberFacts) -> Iterator[Concern]:
    """Report a component that is unhealthy, or that is not running although no change is in progress."""
    for component, status in facts.troubled_tasks.items():
        if not status.failed and status.reason is not ObservationReason.DOCKER_UNREACHABLE:
            yield _build_task_concern(facts.name, component, status, LOGS_REMEDY)


def check_files(facts: MemberFacts) -> Iterator[Concern]:
    """Report a file that an agent cannot write."""
    for path, error in list_failed_files(facts.observed, facts.assignment):
        yield Concern((facts.name,), FILES, f"The agent on {facts.name} cannot write {path}: {error}.", identity=path)


def check_objects(facts: MemberFacts) -> Iterator[Concern]:
    """Report a Kubernetes object of the control plane that an agent cannot apply."""
    for spec in iter_core_objects(facts.assignment):
        if (status := get_object_status(facts.observed, spec)).failed:
            reason = f"{spec.name} could not be applied: {status.message}".rstrip(".")
            yield Concern((facts.name,), OBJECTS, f"{reason}.", since=status.at / 1000, identity=spec.name)


def check_addons(facts: HealthFacts) -> Iterator[Concern]:
    """Report an add-on, the tenants or the manifests if they have failed or are unhealthy.

    A pending add-on could not be checked, and the reason for that has its own concern.
    """
    for name, status in compute_addon_object_statuses(facts.state).items():
        if status.failed or not (facts.is_changing or status.is_settled or status.state is TaskState.PENDING):
            namespace = ADDONS[name].namespace
            remedy = f"Run `kubectl -n {namespace} describe pods` for details." if namespace else REAPPLY_REMEDY
            reason = f"Add-on {name} {'has' if status.failed else 'is'} {status.summary.rstrip('.')}."
            yield Concern((), name, reason, cure=remedy, since=status.at / 1000)


def has_unchecked_restored_addons(state: ClusterState) -> bool:
    """Return whether a restore has just completed, and the agents have yet to check an add-on's restored objects."""
    if not awaits_confirmation(state.cluster):
        return False
    statuses = compute_addon_object_statuses(state).values()
    return any(status.state is TaskState.PENDING and status is not AWAITING_CNI for status in statuses)


def check_liveness(facts: MemberFacts) -> Iterator[Concern]:
    """Warn about a component that its agent restarted in the last hour because it hung."""
    node = facts.name
    for item in facts.observed.values():
        if item.reason is ObservationReason.LIVENESS_RESTART:
            yield Concern(
                (node,),
                LIVENESS,
                f"{item.name} on {node} was {item.message}.",
                cure=f"Run `fairlead docker logs --node {node} fairlead-{item.name}` to find the cause. This warning "
                "expires an hour after the restart.",
                since=item.observed_ms / 1000,
                identity=item.name,
            )


def _build_task_concern(node: str, component: str, status: ObservedStatus, remedy: str) -> Concern:
    return Concern(
        (node,),
        component,
        f"{component} on {node} {summarize_status(status).rstrip('.')}.",
        cure=remedy.format(node=node, component=component),
        since=status.at / 1000,
        task_failed=status.failed,
        describes_exit=status.reason.describes_exit,
    )


def summarize_status(status: ObservedStatus) -> str:
    """Return a status as a one-line phrase, such as "is unhealthy: ..."."""
    return " ".join(f"{'has' if status.failed else 'is'} {shorten_log_excerpt(status.summary)}".split())
