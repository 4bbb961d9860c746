"""Finds the files of a spec that are used only as DNS zones."""

from __future__ import annotations

from fairlead_controller.model.cluster_state import Cluster


def list_zone_only_paths(cluster: Cluster) -> frozenset[str]:
    """Return the paths of the spec's files that nothing but a DNS zone uses.

    Only `zones.apply_zones` depends on their content. A zone file is never a manifest.
    """
    config = cluster.spec.spec
    sections = (config.components, *(pool.components for pool in config.pools.values()))
    others = {source for section in sections for options in section.values() for source in options.files.values()}
    return frozenset(config.dns.zones.values()) - others
