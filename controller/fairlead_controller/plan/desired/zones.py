"""Adds a cluster's DNS zones to assignments that were built without regard to the zones' content.

A changed record affects three entries of a node: the zone file, the Corefile and the check that CoreDNS has loaded
them. They are replaced last, so that the cached components of every node stay valid. Only `apply_zones` may
read the content of zones, because a cached `ClusterContext` can be outdated.
"""

from __future__ import annotations

from dataclasses import replace

from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.plan.desired.components import coredns
from fairlead_controller.plan.desired.connectivity_checks import CONFIGURATION
from fairlead_controller.plan.desired.context import NodeContext
from fairlead_wire.protocol.assignment import Assignment, FileSpec

Zones = tuple[FileSpec, ...]
"""The zone files of a cluster. All nodes share these objects."""


def build_zones(cluster: Cluster) -> Zones:
    """Build the zone files of a cluster."""
    return coredns.build_zone_files(cluster)


def apply_zones(assignment: Assignment, node: NodeContext, zones: Zones) -> Assignment:
    """Return a node's assignment with the current content of the zones. All other entries remain the same objects.

    `assignment` and `node` may have been built for other content, but not for another set of zones.
    """
    if not zones:
        return assignment
    corefile, nsid = coredns.build_configuration(node, zones)
    updates = {file.path: file for file in (corefile, *zones)}
    files = [updates.get(file.path, file) for file in assignment.files]
    checks = [replace(check, identity=nsid) if check.name == CONFIGURATION else check for check in assignment.questions]
    return replace(assignment, files=tuple(files), questions=tuple(checks))
