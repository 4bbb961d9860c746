"""A lab cluster with three control plane nodes, for tests and benchmarks of snapshots and restores."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from fairlead_cli.bringup.wait import wait_until
from fairlead_cli.lab.names import PodRuntime
from fairlead_testing.lab.bare_servers import APPLY_TIMEOUT_SECONDS, BareServers, run_bare_servers
from fairlead_testing.lab.busy_cluster import apply_control_plane, list_voting_members, wait_until_ready

NAMESPACE = "shop"


@dataclass(frozen=True)
class BackedUpCluster:
    """A cluster on some of a lab's servers."""

    servers: BareServers

    @property
    def name(self) -> str:
        return self.servers.lab.name

    def run(self, *args: str) -> str:
        """Run a `fairlead` command that must succeed, and return its output."""
        result = self.servers.fairlead(*args, timeout=APPLY_TIMEOUT_SECONDS)
        assert result.ok, result.output + result.errors
        return result.output

    def create_snapshot(self) -> str:
        """Create a snapshot and return its ID."""
        return str(json.loads(self.run("snapshot", "create", self.name, "-o", "json"))["name"]).rpartition("/")[2]

    def list_snapshots(self) -> list[dict[str, Any]]:
        return list(self.servers.json("snapshot", "ls", self.name)["snapshots"])

    def restore(self, *source: str) -> None:
        """Restore a snapshot, and point the kubeconfig at a current control plane node."""
        print(self.run("snapshot", "restore", *source, "--yes", self.name))
        self.refresh_kubeconfig()

    def refresh_kubeconfig(self) -> None:
        self.run("kubeconfig", self.name, "--out", str(self.servers.lab.kubeconfig))

    def create_objects(self, count: int) -> None:
        """Create the test namespace with a Secret, a Deployment and `count` ConfigMaps of 1 KiB."""
        kubectl = self.servers.kubectl
        kubectl("create", "namespace", NAMESPACE)
        kubectl("create", "secret", "generic", "password", "--from-literal=key=value", "--namespace", NAMESPACE)
        kubectl("create", "deployment", "web", "--image=nginx", "--replicas=0", "--namespace", NAMESPACE)
        items = [
            {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": f"n{n}"}, "data": {"key": f"{n:<1024}"}}
            for n in range(count)
        ]
        text = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
        kubectl("create", "--validate=false", "--namespace", NAMESPACE, "-f", "-", stdin=text, timeout=600)
        kubectl("rollout", "status", "deployment/web", "--namespace", NAMESPACE, timeout=120)

    def read_objects(self) -> list[dict[str, Any]]:
        """Return the objects in the test namespace with all their fields, including UIDs and resource versions."""
        text = self.servers.kubectl("get", "configmaps,secrets,deployments", "--namespace", NAMESPACE, "-o", "json")
        return list(json.loads(text)["items"])

    def expect_members(self, nodes: Sequence[str]) -> None:
        """Wait until exactly these nodes are etcd members and Kubernetes Nodes."""
        expected = sorted(nodes)
        wait_until(
            lambda: self._list_nodes() == expected and list_voting_members(self.servers, nodes[0]) == expected,
            description=f"the cluster consists of {', '.join(expected)}",
            timeout=APPLY_TIMEOUT_SECONDS,
            advice=lambda: self.servers.fairlead("status").output,
            period=2,
        )

    def expect_ready(self, nodes: Sequence[str]) -> None:
        """Wait until the cluster is ready with exactly these nodes."""
        self.expect_members(nodes)
        wait_until_ready(self.servers, APPLY_TIMEOUT_SECONDS)

    def _list_nodes(self) -> list[str]:
        return self.servers.kubectl.try_run("get", "nodes", "-o=jsonpath={.items[*].metadata.name}").output.split()


@contextmanager
def run_backed_up_cluster(name: str, server_count: int, object_count: int) -> Iterator[BackedUpCluster]:
    """Run a containerd cluster with test objects on the first three servers. The other servers have not joined."""
    with run_bare_servers(name, server_count, runtime=PodRuntime.CONTAINERD) as servers:
        servers.join(*servers.nodes[:3])
        apply_control_plane(servers, "{count: 3}")
        cluster = BackedUpCluster(servers)
        cluster.create_objects(object_count)
        yield cluster
