"""A cluster with three control plane nodes and stored objects, for tests and benchmarks of snapshots and restores."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from fairlead_cli.lab.names import Lab, PodRuntime
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.labs import run_bare_servers

NAMESPACE = "shop"


@contextmanager
def run_cluster_with_objects(lab: Lab, object_count: int) -> Iterator[LabCluster]:
    """Run a containerd cluster on the first three servers. The other servers have not joined.

    The namespace has a Secret, a Deployment and `object_count` ConfigMaps of 1 KiB.
    """
    config_maps = [
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": f"n{n}"}, "data": {"key": f"{n:<1024}"}}
        for n in range(object_count)
    ]
    with run_bare_servers(lab, PodRuntime.CONTAINERD) as cluster:
        cluster.join(*cluster.nodes[:3])
        cluster.apply(controlPlane={"count": 3})
        kubectl = cluster.kubectl.in_namespace(NAMESPACE)
        kubectl("create", "namespace", NAMESPACE)
        kubectl("create", "secret", "generic", "password", "--from-literal=key=value")
        kubectl("create", "deployment", "web", "--image=nginx", "--replicas=0")
        kubectl("create", "--validate=false", "-f", "-", stdin="".join(map(json.dumps, config_maps)))
        kubectl("rollout", "status", "deployment/web")
        yield cluster


def read_objects(cluster: LabCluster) -> list[dict[str, Any]]:
    """Return the objects in the namespace with all their fields, including UIDs and resource versions."""
    return list(cluster.get("configmaps,secrets,deployments", "--namespace", NAMESPACE)["items"])
