"""Checks a change of the minor version against the Kubernetes version skew policy."""

from __future__ import annotations

import re
from collections.abc import Iterator

from fairlead_controller.model.cluster_state import Cluster, ClusterState
from fairlead_controller.model.preflight import Finding
from fairlead_controller.plan import catalog
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.validation.upgrade.names import VERSION_SKEW, VERSION_STEP, build_error

VERSION_PATH = "spec.kubernetes"
_MAX_LAG = {
    catalog.APISERVER: 1,
    catalog.CONTROLLER_MANAGER: 1,
    catalog.SCHEDULER: 1,
    catalog.KUBELET: 3,
    catalog.KUBE_PROXY: 3,
}
"""The number of minor versions that each component may be older than the newest API server."""
_MINOR_IN_TAG = re.compile(r":v1\.(\d+)\.")


def get_minor_number(cluster: Cluster) -> int:
    """Return the minor number of a revision's Kubernetes version, such as 37 for v1.37.2."""
    return catalog.get_minor_number(cluster.spec.spec.kubernetes)


def check_version_step(previous: Cluster, candidate: Cluster) -> Iterator[Finding]:
    """Yield an error for a downgrade of the minor version, and for an upgrade that skips a minor version."""
    current = get_minor_number(previous)
    target = get_minor_number(candidate)
    name = previous.name
    if target < current:
        yield build_error(
            VERSION_STEP,
            f"Kubernetes does not support a downgrade from 1.{current} to 1.{target}.",
            f"`fairlead rollout undo {name}` works only until an upgrade's point of no return. Afterward, choose a "
            f"snapshot from before the upgrade in `fairlead backup snapshot ls {name}`, and run `fairlead backup "
            "snapshot restore`.",
            VERSION_PATH,
        )
    elif target > current + 1:
        next_minor = catalog.get_next_minor_version(previous.spec.spec.kubernetes)
        releases = catalog.list_minor_releases(next_minor)
        next_version = releases[-1] if releases else next_minor
        yield build_error(
            VERSION_STEP,
            f"Kubernetes does not support skipping a minor version, and the cluster runs 1.{current}.",
            f"Upgrade to {next_version} first.",
            VERSION_PATH,
        )


def check_version_skew(current: ClusterState) -> Iterator[Finding]:
    """Yield an error for each assigned component version that the next minor version's API servers do not support.

    The assignments count, not the spec, because an earlier rollout may be unfinished. The new API servers start by
    emulating the current version, so no component may be newer than that version either.
    """
    cluster = current.cluster
    minor = get_minor_number(current.cluster)
    nodes: dict[tuple[str, int], list[str]] = {}
    for claim in current.fleet.list_claims(cluster.name):
        assignment = current.assignments.get(claim.node_id)
        if assignment is None:
            continue
        for task in assignment.tasks:
            if task.component in _MAX_LAG and (match := _MINOR_IN_TAG.search(task.image)):
                nodes.setdefault((task.component, int(match[1])), []).append(current.fleet.get_node(claim.node_id).name)
    for (component, assigned), names in sorted(nodes.items()):
        oldest = minor + 1 - _MAX_LAG[component]
        if not oldest <= assigned <= minor:
            supported = f"1.{minor}" if oldest == minor else f"1.{oldest} to 1.{minor}"
            yield build_error(
                VERSION_SKEW,
                f"{component} on {join_names(sorted(names))} has version 1.{assigned}, but the upgrade to "
                f"1.{minor + 1} requires {supported}.",
                f"Finish the rollout of {cluster.spec.spec.kubernetes} first. Run `fairlead why {cluster.name}` to see "
                "what it waits for.",
            )
