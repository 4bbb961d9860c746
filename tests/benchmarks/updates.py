"""Measures `fairlead update` on one installed server, with local stand-ins for upstream."""

from __future__ import annotations

import time

from benchmarks.support.measurement import Measurement
from fairlead_testing.images.upstream_patches import PINNED_RUNC, PINNED_TRAEFIK, UpstreamPatches, add_patches
from fairlead_testing.lab.installed_cluster import InstalledCluster
from fairlead_testing.lab.systemd_servers import run_on_server

CHECK_BUDGET_SECONDS = 10
CHECK_RUNS = 5


def measure_update(cluster: InstalledCluster, patches: UpstreamPatches) -> list[Measurement]:
    """Time the check with two available patches, and count what an update of runc changes."""
    patches.publish_runc(add_patches(PINNED_RUNC, 1))
    patches.publish_traefik(add_patches(PINNED_TRAEFIK, 1))
    checks = []
    for _ in range(CHECK_RUNS):
        start = time.perf_counter()
        assert not cluster.user.json(patches.format_update("--check"), 2)["failures"]
        checks.append(time.perf_counter() - start)
    before = _list_identifiers(cluster)
    cluster.user.run(patches.format_update("--only runc --skip-check etcd-disk -y", is_build=True))
    images, components, pods = (len(new - old) for old, new in zip(before, _list_identifiers(cluster), strict=True))
    return [
        Measurement("`fairlead update --check`", "s", CHECK_BUDGET_SECONDS, tuple(checks)),
        Measurement("Update of runc: imported images", "", 1, (images,)),
        Measurement("Update of runc: replaced components", "", 1, (components,)),
        Measurement("Update of runc: restarted pods", "", 0, (pods,), must_be_zero=True),
    ]


def _list_identifiers(cluster: InstalledCluster) -> tuple[set[str], ...]:
    """Return the digests of the fleet's images, and the container IDs of the components and of the pods."""
    images = {image["digest"] for image in cluster.user.json("fairlead images ls")["images"]}
    components = run_on_server(cluster.node, "docker ps --quiet --filter label=fairlead.component")
    pods = cluster.user.run("kubectl get pods --all-namespaces -o 'jsonpath={..containerID}'")
    return images, set(components.split()), set(pods.split())
