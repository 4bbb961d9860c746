"""One cluster with the non-default settings together: dual stack, WireGuard, `profile: cis` and Docker 29.

The control plane node runs its pods on containerd, and the two workers run theirs in Docker. WireGuard runs in user
space, because the servers share this machine's kernel. A fourth server has not joined.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from fairlead_cli.lab import install, settings
from fairlead_cli.lab.names import AddonSet, DockerVersion, Lab, PodRuntime, SecurityProfile
from fairlead_testing.lab import userspace_flannel
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.encrypted_cluster import enable_wireguard
from fairlead_testing.lab.labs import run_bare_servers
from fairlead_testing.lab.pod_runtime import DOCKER_LABEL, DOCKER_POOLS

LAB = Lab("custom", 4, docker=DockerVersion.NEWEST)
CONTROL_PLANE, WORKER, LAST_WORKER, SPARE = LAB.nodes
TENANTS = {
    name: {"domains": [f"{name}.example.internal"], "cpu": 1, "memory": "2Gi", "pods": 5, "loadBalancers": 1}
    for name in ("shop", "blog")
}
HOST_FORWARDING = Path("/proc/sys/net/ipv6/conf/all/forwarding")


@pytest.fixture(scope="session")
def lab() -> Iterator[LabCluster]:
    forwarding = HOST_FORWARDING.read_text()
    with run_bare_servers(LAB, PodRuntime.CONTAINERD, is_dual_stack=True) as servers:
        assert HOST_FORWARDING.read_text() == forwarding, "the lab has changed this machine"
        settings.save_addons(LAB, AddonSet.ALL)
        settings.save_profile(LAB, SecurityProfile.CIS)
        for node in servers.nodes:
            userspace_flannel.install(node)
            servers.shell(node, install.WRITE_POLICY_COMMAND)

        cluster = LabCluster(replace(LAB, servers=3))
        cluster.join()
        for node in (WORKER, LAST_WORKER):
            cluster.run("node", "label", node, DOCKER_LABEL)
        control_plane = {"nodes": [CONTROL_PLANE], "count": None, "schedulable": True}
        enable_wireguard(cluster, controlPlane=control_plane, pools=DOCKER_POOLS, tenants=TENANTS)
        cluster.apply("--yes")
        yield cluster
