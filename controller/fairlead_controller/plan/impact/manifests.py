"""Finds the data that the spec's manifests put at risk: Helm releases of the same name, and the fields of CRDs."""

from __future__ import annotations

import json
from collections.abc import Container, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from fairlead_controller.model.chart_entry import ChartEntry
from fairlead_controller.model.cluster_state import Cluster, ClusterState
from fairlead_controller.model.impact import Impact, ImpactKind
from fairlead_controller.model.node import NodeRole
from fairlead_controller.plan.desired.addons.manifests import list_manifest_files
from fairlead_controller.plan.impact_check import ImpactCheck, Objects, format_name
from fairlead_controller.plan.k8s_objects import CRD_KIND, Document
from fairlead_wire.kubernetes.crd_changes import describe_lost_fields, is_crd, list_lost_fields
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.object_targets import HelmTarget

CRDS = "customresourcedefinitions"
_RELEASES = "helmreleases"


@dataclass(frozen=True)
class CrdChange:
    """A CustomResourceDefinition (CRD) that a plan applies. `before` is None if it is new in the manifests."""

    name: str
    before: Document | None
    after: Document


def can_list_helm_releases_and_crds(state: ClusterState) -> bool:
    """Return whether a cluster has control plane nodes, and all of their agents list Helm releases and CRDs."""
    claims = (claim for claim in state.fleet.list_claims(state.cluster.name) if claim.role is NodeRole.CONTROL_PLANE)
    nodes = [state.fleet.get_node(claim.node_id) for claim in claims]
    return bool(nodes) and all(Capability.HELM in node.facts.capabilities for node in nodes)


def plan_checks(state: ClusterState) -> Iterator[ImpactCheck]:
    """Yield an impact check of Helm's releases if the manifests have charts."""
    config = state.cluster.spec.spec
    entries = [entry for entry in config.manifests if isinstance(entry, ChartEntry)]
    if entries and can_list_helm_releases_and_crds(state):
        topic = "whether Helm also manages the charts in spec.manifests"
        yield ImpactCheck(topic, (_RELEASES,), partial(_find_release_conflicts, entries, config.tenant_namespaces))


def _find_release_conflicts(
    entries: Sequence[ChartEntry], tenants: Container[str], objects: Objects
) -> Iterator[Impact]:
    installed = set(map(format_name, objects[_RELEASES]))
    for entry in (entry for entry in entries if entry.key in installed):
        remedy = "Move the entry to spec.charts, which continues the release."
        if entry.namespace in tenants:  # `spec.charts` refuses a tenant's namespace.
            remedy = "Manage the chart with only one of the two tools."
        message = (
            f"Helm has a release {entry.key}, and the chart of that name in spec.manifests overwrites its objects, "
            f"including passwords. {remedy} Do not run `helm uninstall`, which would delete the objects and their data."
        )
        yield Impact(ImpactKind.RELEASE_CONFLICT, HelmTarget(entry.key).name, message)


def list_crd_changes(old: Cluster, new: Cluster) -> list[CrdChange]:
    """Return the CRDs that are new or different in the manifests of a revision."""
    before = _index_crds(old, new)
    return [
        CrdChange(name, before.get(name), crd) for name, crd in _index_crds(new, old).items() if crd != before.get(name)
    ]


def _index_crds(cluster: Cluster, other: Cluster) -> dict[str, Document]:
    """Return a revision's CRDs by name, without those in files that the other revision applies unchanged."""
    shared = {path: other.files[path] for path in list_manifest_files(other.spec.spec, other.files)}
    paths = list_manifest_files(cluster.spec.spec, cluster.files)
    texts = (cluster.files[path] for path in paths if cluster.files[path] != shared.get(path))
    documents = (document for text in texts if CRD_KIND in text for document in json.loads(text))
    return {document["metadata"]["name"]: document for document in documents if is_crd(document)}


def find_lost_fields(changes: Sequence[CrdChange], live: Mapping[str, Document | None]) -> Iterator[Impact]:
    """Yield an impact for each CRD that loses fields.

    `live` has the CRDs that could be queried, with None for those that do not exist. The others are compared with the
    previous manifests.
    """
    for change in changes:
        before = live.get(change.name, change.before)
        if before is not None and (lost := list_lost_fields(before, change.after)):
            message = (
                f"CustomResourceDefinition {change.name} loses {describe_lost_fields(lost)}, and existing custom "
                f"resources lose that data. Keep the current CRD in the manifests, or save the resources first with "
                f"`kubectl get {change.name} -A -o yaml`."
            )
            yield Impact(ImpactKind.CRD_FIELDS_LOST, f"customresourcedefinition/{change.name}", message)
