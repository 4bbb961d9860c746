"""Finds the use of Kubernetes APIs that the new version no longer serves."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.preflight import Finding
from fairlead_controller.plan.desired.addons.manifests import list_manifest_files
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.validation.upgrade.names import REMOVED_APIS, REMOVED_MANIFESTS, build_error
from fairlead_controller.plan.validation.upgrade.versions import get_minor_number
from fairlead_wire.protocol.facts import parse_version


@dataclass(frozen=True)
class RemovedApi:
    """The kinds of one API version that Kubernetes stops serving in the minor version `removed_in`."""

    removed_in: int
    kinds: tuple[str, ...]
    replacement: str


REMOVALS: Mapping[str, RemovedApi] = {
    "certificates.k8s.io/v1alpha1": RemovedApi(37, ("ClusterTrustBundle",), "v1beta1"),
    "networking.k8s.io/v1beta1": RemovedApi(37, ("IPAddress", "ServiceCIDR"), "v1"),
    "scheduling.k8s.io/v1alpha2": RemovedApi(37, ("PodGroup", "Workload"), "v1beta1"),
    "storage.k8s.io/v1beta1": RemovedApi(37, ("VolumeAttributesClass",), "v1"),
    "resource.k8s.io/v1beta1": RemovedApi(
        38, ("DeviceClass", "ResourceClaim", "ResourceClaimTemplate", "ResourceSlice"), "v1"
    ),
}
"""The removals by `apiVersion`.

They are the difference between the `api/discovery` directories of consecutive Kubernetes versions. Those of 1.38 are
from v1.38.0-rc.0. `APILifecycleRemoved` is not a reliable source, because upstream can postpone a removal.
"""


@dataclass(frozen=True, order=True)
class RequestedApi:
    """A deprecated API that a client has requested. `removed_release` is empty if no removal is planned."""

    api_version: str
    resource: str
    removed_release: str


def check_manifests(candidate: Cluster) -> Iterator[Finding]:
    """Yield an error for each object in the spec's manifests whose API the revision's version does not serve."""
    minor = get_minor_number(candidate)
    for path in list_manifest_files(candidate.spec.spec, candidate.files):
        for document in json.loads(candidate.files[path]):
            api_version = document["apiVersion"]
            kind = document["kind"]
            if removal := _find_removal(api_version, kind, minor):
                yield build_error(
                    REMOVED_MANIFESTS,
                    f"{kind} {document['metadata']['name']} in {path} uses {api_version}, which Kubernetes "
                    f"1.{removal.removed_in} no longer serves.",
                    f"Convert the object to {api_version.partition('/')[0]}/{removal.replacement}.",
                )


def check_helm_release(candidate: Cluster, key: str, installed_kinds: Iterable[str]) -> Iterator[Finding]:
    """Yield an error for each removed API in a Helm release. `installed_kinds` has "API_VERSION KIND" strings."""
    for entry in installed_kinds:
        api_version, _, kind = entry.partition(" ")
        if removal := _find_removal(api_version, kind, get_minor_number(candidate)):
            yield build_error(
                REMOVED_APIS,
                f"Helm release {key} has a {kind} in {api_version}, which Kubernetes 1.{removal.removed_in} no longer "
                "serves. Helm could then neither upgrade nor uninstall the release.",
                f"First apply a version of the chart that uses {api_version.partition('/')[0]}/{removal.replacement}.",
            )


def _find_removal(api_version: str, kind: str, minor: int) -> RemovedApi | None:
    removal = REMOVALS.get(api_version)
    return removal if removal is not None and removal.removed_in <= minor and kind in removal.kinds else None


def check_requests(candidate: Cluster, requested: Mapping[str, Iterable[RequestedApi]]) -> Iterator[Finding]:
    """Yield an error for each removed API that clients have used. `requested` has each API server's list, by node."""
    nodes: dict[RequestedApi, set[str]] = {}
    for node, apis in requested.items():
        for api in apis:
            if api.removed_release and parse_version(api.removed_release) <= (1, get_minor_number(candidate)):
                nodes.setdefault(api, set()).add(node)
    for api, names in sorted(nodes.items()):
        yield build_error(
            REMOVED_APIS,
            f"Clients have requested {api.resource} in {api.api_version} from {join_names(sorted(names))}, and "
            f"Kubernetes {api.removed_release} no longer serves that API.",
            "Update those clients, then skip this check: an API server reports a request until it restarts.",
        )
