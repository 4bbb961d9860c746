"""Decides what `fairlead restore --lost` waits for after the volumes have returned. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Sequence, Set
from dataclasses import dataclass

from fairlead.api.v1 import volumes_pb2
from fairlead_wire.applications.fields import Document, get_key
from fairlead_wire.applications.wording import describe_cause, describe_headline
from fairlead_wire.kubernetes.object_fields import get_annotations, get_controller, get_field, get_list
from fairlead_wire.protocol.applications import ApplicationReport, AppReport, AppState
from fairlead_wire.protocol.projects import LOST_NODE_ANNOTATION, is_restored_by_user

_BACKOFF_REASONS = ("CrashLoopBackOff", "ImagePullBackOff")


@dataclass(frozen=True)
class RestoreOutcome:
    """The namespaces whose lost volumes have all returned, and the PVCs that are still on the lost node.

    `projects` still need their migrations. `used_projects` can have written to their volumes since an earlier run.
    """

    restored_namespaces: Set[str] = frozenset()
    missing_claims: Set[str] = frozenset()
    projects: Set[str] = frozenset()
    used_projects: Set[str] = frozenset()

    @property
    def blocked_namespaces(self) -> set[str]:
        """The namespaces whose pods may never start, so that a wait for them would only delay the result."""
        return set(map(_get_namespace, self.missing_claims))


def read_outcome(
    listing: volumes_pb2.ListVolumesResponse, claims: Iterable[Document], lost: str, restored: Set[str]
) -> RestoreOutcome:
    """Return the outcome from the `claims` of all projects, and the PVCs that this run has `restored`.

    A run can also restore the volumes of another lost node. A project in which a user has restored a volume since the
    last release is left to that user, who may have undone a migration.
    """
    on_node = {item.claim for item in listing.volumes if item.node == lost}
    missing = (on_node - restored) | {item.claim for item in listing.unsupported_volumes if item.node == lost}
    blocked = set(map(_get_namespace, missing))
    annotations = {"/".join(get_key(item)): get_annotations(item) for item in claims}
    chosen = {_get_namespace(claim) for claim, item in annotations.items() if is_restored_by_user(item)}
    earlier = {claim for claim, item in annotations.items() if LOST_NODE_ANNOTATION in item} - restored
    unfinished = {_get_namespace(claim) for claim in earlier if annotations[claim][LOST_NODE_ANNOTATION] == lost}
    namespaces = set(map(_get_namespace, restored)) - blocked
    projects = (unfinished | namespaces.intersection(map(_get_namespace, annotations))) - blocked - chosen
    return RestoreOutcome(namespaces | projects, missing, projects, projects.intersection(map(_get_namespace, earlier)))


def list_delayed_pods(pods: Iterable[Document], namespaces: Set[str]) -> list[Document]:
    """Return the pods whose kubelet waits for up to 5 minutes after failures, and that a controller would replace."""

    def is_delayed(pod: Document) -> bool:
        statuses = (*get_list(pod, "status", "initContainerStatuses"), *get_list(pod, "status", "containerStatuses"))
        is_waiting = any(get_field(item, "state", "waiting", "reason") in _BACKOFF_REASONS for item in statuses)
        return is_waiting and get_controller(pod).get("kind") in ("ReplicaSet", "StatefulSet")

    return [pod for pod in pods if pod["metadata"]["namespace"] in namespaces and is_delayed(pod)]


def list_awaited_workloads(report: ApplicationReport, outcome: RestoreOutcome) -> list[AppReport]:
    """Return the workloads without a ready pod that share a namespace with a site or a restored volume."""
    namespaces = {name for site in report.sites for name in site.namespaces}.union(outcome.restored_namespaces)
    namespaces -= outcome.blocked_namespaces
    unready = (item for item in report.workloads if item.desired_pods and not item.ready_pods)
    return [item for item in unready if _get_namespace(item.name) in namespaces]


def is_unserved(site: AppReport) -> bool:
    """Return whether no pod can receive a site's requests."""
    return site.state is AppState.DOWN or site.awaits_first_pod


def list_requested_hostnames(sites: Sequence[AppReport], ingress_hostnames: Iterable[str]) -> list[str]:
    """Return the hostnames at which a visitor can expect a page. A long list of `sites` omits some healthy ones."""
    skipped = {site.name for site in sites if is_unserved(site) or site.state is AppState.STOPPED}
    hostnames = {site.name for site in sites}.union(ingress_hostnames) - skipped
    return sorted(name for name in hostnames if "*" not in name)


def describe_state(report: AppReport) -> str:
    """Return the state of a site or a workload, with its cause."""
    return f"{describe_headline(report)}. {describe_cause(report.diagnosis)}".strip()


def _get_namespace(name: str) -> str:
    return name.partition("/")[0]
