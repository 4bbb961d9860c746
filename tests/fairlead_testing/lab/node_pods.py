"""Runs an nginx pod on every node of a lab, and checks the connections of these pods."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from fairlead_testing.lab.cluster import LabCluster

NGINX_GREETING = "Welcome to nginx!"
HTTP_GET_SCRIPT = """\
exec 3<>/dev/tcp/{host}/{port} && printf 'GET / HTTP/1.0\\r\\n\\r\\n' >&3 && timeout 5 cat <&3"""
APISERVER_CONNECT_SCRIPT = "exec 3<>/dev/tcp/kubernetes.default/443 && echo open"
SELECTOR = "pinned=node"
"""Selects the pods."""


def build_node_pod(node: str) -> dict[str, Any]:
    """Build the pod `on-NODE`, which is pinned to a node and tolerates all taints."""
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": f"on-{node}", "labels": {"pinned": "node"}},
        "spec": {
            "nodeSelector": {"kubernetes.io/hostname": node},
            "tolerations": [{"operator": "Exists"}],
            "containers": [{"name": "nginx", "image": "nginx"}],
        },
    }


@contextmanager
def run_node_pods(lab: LabCluster) -> Iterator[dict[str, str]]:
    """Run a pod on each node, and yield the pod IP addresses by node."""
    lab.kubectl.apply_objects(*map(build_node_pod, lab.nodes))
    pods = lab.get("pods", f"--selector={SELECTOR}")["items"]
    yield {pod["spec"]["nodeName"]: pod["status"]["podIP"] for pod in pods}
    lab.kubectl("delete", "pods", *(f"on-{node}" for node in lab.nodes))


def run_in_node_pod(lab: LabCluster, node: str, script: str) -> str:
    """Run a script in a node's pod and return its output, which is empty on failure or timeout."""
    return lab.kubectl.try_run("exec", "-i", f"on-{node}", "--", "timeout", "8", "bash", stdin=script).output


def fetch_from_pod(lab: LabCluster, node: str, host: str, port: int = 80) -> str:
    """Send an HTTP request from a node's pod and return the response."""
    return run_in_node_pod(lab, node, HTTP_GET_SCRIPT.format(host=host, port=port))


def find_broken_connections(lab: LabCluster) -> list[str]:
    """Return the failing connections from pods to other pods, cluster DNS and the API server."""
    broken = []
    with run_node_pods(lab) as addresses:
        for node in lab.nodes:
            results = {other: NGINX_GREETING in fetch_from_pod(lab, node, addresses[other]) for other in lab.nodes}
            results["DNS"] = bool(run_in_node_pod(lab, node, "getent hosts kubernetes"))
            results["the API server"] = "open" in run_in_node_pod(lab, node, APISERVER_CONNECT_SCRIPT)
            broken += [f"{target} from {node}" for target, works in results.items() if not works]
    return broken
