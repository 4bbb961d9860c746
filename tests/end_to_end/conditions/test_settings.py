"""Component settings and changes to a running cluster, on servers with a second network interface."""

from __future__ import annotations

import base64
import json
import re
import ssl
from collections.abc import Callable
from contextlib import closing
from functools import partial
from http.client import HTTPSConnection

import yaml

from fairlead_cli.lab import network
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.node_pods import HTTP_GET_SCRIPT, NGINX_GREETING, find_broken_connections, run_node_pods
from fairlead_testing.lab.workloads import eventually, wait_for_value

CIS_COMPONENTS = {
    "kube-apiserver": {"args": {"enable-admission-plugins": "AlwaysPullImages", "anonymous-auth": "false"}}
}
LABEL = "node-restriction.kubernetes.io/team=a"
EXTRA_SERVICE_CIDR = """\
apiVersion: networking.k8s.io/v1
kind: ServiceCIDR
metadata: {name: more}
spec: {cidrs: [10.112.0.0/16]}
"""
SERVICE = """\
apiVersion: v1
kind: Service
metadata: {name: pages}
spec: {type: NodePort, clusterIP: 10.112.0.7, selector: {app: pages}, ports: [{port: 80}]}
"""


def test_cluster_works_with_cis_hardening_settings(servers: LabCluster) -> None:
    servers.join()
    servers.apply(components=CIS_COMPONENTS)
    assert find_broken_connections(servers) == []
    second = servers.nodes[1]
    as_node = (f"--as=system:node:{second}", "--as-group=system:nodes")
    refused = servers.kubectl.try_run(*as_node, "label", "node", second, LABEL)
    assert "is not allowed to modify labels: node-restriction.kubernetes.io/team" in refused.errors
    assert [fetch_anonymous_status(servers, path) for path in ("/readyz", "/version", "/api")] == [200, 401, 401]


def test_pod_and_service_cidrs_of_a_running_cluster_can_grow(servers: LabCluster) -> None:
    """Also checks that a NodePort is reachable on the second network interface."""
    servers.join()
    servers.apply()
    refused = servers.try_apply(network={"nodePrefix": 25})
    assert not refused.ok
    assert re.search(r"spec\.network\.nodePrefix.*/24\b", refused.errors + refused.output)
    servers.apply(network={"pods": "10.244.0.0/15"})
    assert find_broken_connections(servers) == []
    with run_node_pods(servers):
        servers.kubectl("label", "pod", f"on-{servers.nodes[0]}", "app=pages")
        servers.kubectl("create", "-f", "-", stdin=EXTRA_SERVICE_CIDR)
        create = partial(servers.kubectl.try_run, "create", "-f", "-", stdin=SERVICE)
        eventually(lambda: create().ok, "a Service gets an IP address from the new CIDR", 30)
        port = servers.kubectl("get", "service", "pages", "-o=jsonpath={.spec.ports[0].nodePort}")
        second_addresses = network.find_second_addresses(servers.lab)
        assert second_addresses is not None
        targets = [
            ("10.112.0.7", "80"),
            *((str(second_addresses.get_server_address(position)), port) for position in range(2)),
        ]
        for host, target_port in targets:
            fetch = partial(fetch_page, servers, host, target_port)
            eventually(partial(_serves_nginx, fetch), f"{host}:{target_port} responds", 20)


def test_node_pod_limit_fits_its_pod_cidr(servers: LabCluster) -> None:
    """With 16 addresses per node, an excess pod waits for scheduling and never for an IP address."""
    servers.join()
    servers.apply(network={"nodePrefix": 28})
    worker = servers.nodes[1]
    allowed = int(servers.kubectl("get", "node", worker, "-o=jsonpath={.status.allocatable.pods}"))
    assert 8 <= allowed < 16
    servers.kubectl.wait_for_service_account()
    list_worker_pods = partial(
        servers.kubectl, "get", "pods", "-A", f"--field-selector=spec.nodeName={worker}", "-o=name"
    )
    free_slots = allowed - len(list_worker_pods().split())  # The node can have an add-on's pod.
    servers.kubectl("create", "-f", "-", stdin=json.dumps(build_deployment(worker, free_slots + 1)))
    phases = partial(servers.kubectl, "get", "pods", "-o=jsonpath={.items[*].status.phase}")
    expected = ["Pending", *["Running"] * free_slots]
    wait_for_value(lambda: sorted(phases().split()), expected, 180)
    assert len(list_worker_pods().split()) == allowed
    servers.kubectl("delete", "deployment", "many", "--timeout=60s")


def build_deployment(server: str, count: int) -> dict[str, object]:
    """Build a Deployment with `count` pods on one server."""
    labels = {"app": "many"}
    spec = {
        "nodeSelector": {"kubernetes.io/hostname": server},
        "containers": [{"name": "nginx", "image": "nginx"}],
        "terminationGracePeriodSeconds": 1,
    }
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": "many"},
        "spec": {
            "replicas": count,
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": spec},
        },
    }


def fetch_anonymous_status(servers: LabCluster, path: str) -> int:
    """Return the API server's HTTP status for a request without a certificate or token."""
    [cluster] = yaml.safe_load(servers.lab.kubeconfig.read_text("utf-8"))["clusters"]
    ca = base64.b64decode(cluster["cluster"]["certificate-authority-data"]).decode()
    context = ssl.create_default_context(cadata=ca)
    connection = HTTPSConnection(servers.address(servers.nodes[0]), 6443, timeout=10, context=context)
    with closing(connection):
        connection.request("GET", path)
        return connection.getresponse().status


def fetch_page(servers: LabCluster, host: str, port: str) -> str:
    """Return the HTTP response that the second server's host gets from this endpoint."""
    return servers.shell(
        servers.nodes[1], f"bash <<'END' || true\n{HTTP_GET_SCRIPT.format(host=host, port=port)}\nEND\n"
    )


def _serves_nginx(fetch: Callable[[], str]) -> bool:
    return NGINX_GREETING in fetch()
