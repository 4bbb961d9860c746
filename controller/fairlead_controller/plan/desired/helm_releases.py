"""Reads the Helm releases that a revision stores, and builds their pseudo-objects."""

from __future__ import annotations

import json
from collections.abc import Mapping

from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.plan import catalog
from fairlead_controller.plan.desired.context import ClusterContext
from fairlead_wire.kubernetes.helm_releases import (
    CHART_FILE_PREFIX,
    RELEASE_FILE_PREFIX,
    Chart,
    HelmRelease,
    HelmReleaseRequest,
    build_helm_release_spec,
    decode_fields,
)
from fairlead_wire.protocol.assignment import ObjectSpec


def read_helm_releases(cluster: Cluster | None) -> dict[str, HelmRelease]:
    """Return a revision's releases by "NAMESPACE/NAME" in their order, including those that it uninstalls."""
    files = cluster.files if cluster else {}
    stored = (json.loads(text) for path, text in files.items() if path.startswith(RELEASE_FILE_PREFIX))
    releases = sorted((decode_fields(HelmRelease, content) for content in stored), key=lambda release: release.position)
    return {release.key: release for release in releases}


def read_chart(files: Mapping[str, str], key: str) -> Chart:
    """Return the chart of a release from a revision's files. It is empty for a release that is uninstalled."""
    return decode_fields(Chart, json.loads(files.get(f"{CHART_FILE_PREFIX}{key}", "{}")))


def omit_helm_release_files(files: Mapping[str, str]) -> dict[str, str]:
    """Return a revision's files without those that the controller has derived for its releases."""
    return {path: text for path, text in files.items() if not path.startswith(RELEASE_FILE_PREFIX)}


def build_helm_release_objects(context: ClusterContext) -> list[ObjectSpec]:
    """Build the pseudo-object of each release."""
    cluster = context.cluster
    return [
        build_helm_release_spec(
            HelmReleaseRequest(release, read_chart(cluster.files, key), context.get_addon_image(catalog.HELM))
        )
        for key, release in read_helm_releases(cluster).items()
    ]


def list_former_paths(cluster: Cluster) -> frozenset[str]:
    """Return the API paths of the objects that have moved from the manifests to a release, and must not be pruned."""
    return frozenset(path for release in read_helm_releases(cluster).values() for path in release.former_paths)
