"""A real Prometheus scrapes a Docker node and a containerd node, configured as in docs/reference/monitoring.md."""

from __future__ import annotations

import http.client
import json
import re
import socket
import subprocess
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from typing import Any
from urllib.parse import urlencode

import pytest
import yaml
from pydantic.alias_generators import to_snake

from fairlead_cli.lab.names import Lab
from fairlead_cli.system.shipped_files import MONITORING
from fairlead_controller.model.pools import POOL_LABEL
from fairlead_controller.plan import catalog, paths
from fairlead_controller.plan.k8s_objects import build_role_and_binding, build_rule
from fairlead_testing import programs
from fairlead_testing.doc_pages import ROOT, parse_tokens
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.fleet_images import push_images
from fairlead_testing.lab.kubectl import Kubectl
from fairlead_testing.lab.labs import run_lab
from fairlead_testing.lab.workloads import build_pod, eventually

LAB = Lab("scraped", 2)
DOCKER, CONTAINERD = LAB.nodes
POOL = "modern"
ANY_TAINT = [{"operator": "Exists"}]
CHART_SELECTOR = 'metrics_path="/metrics/cadvisor", image!="", namespace="default"'
Query = Callable[[str], list[Any]]


def read_guide_block(key: str) -> Any:
    """Return the guide's YAML block that starts with a key."""
    tokens = parse_tokens(ROOT / "docs/reference/monitoring.md")
    [text] = (token.content for token in tokens if token.type == "fence" and token.content.startswith(f"{key}:"))
    return yaml.safe_load(text.replace("NODE1", CONTAINERD))


def format_service_label(label: str) -> str:
    return "__meta_kubernetes_service_label_" + re.sub(r"\W", "_", label)


def build_jobs(kubeconfig: str, ca_file: str, token: str) -> Iterator[dict[str, Any]]:
    """Translate the chart values to scrape jobs, as the chart and Prometheus Operator do."""
    https = {"scheme": "https", "authorization": {"credentials": token}}
    discovery = {"role": "endpoints", "kubeconfig_file": kubeconfig, "namespaces": {"names": ["kube-system"]}}
    for name, values in yaml.safe_load((MONITORING / "kube-prometheus-stack.yaml").read_text()).items():
        if name == "prometheus":  # Traefik's monitor. This lab has no add-ons.
            continue
        monitor = values["serviceMonitor"]
        [(label, value)] = monitor["selector"]["matchLabels"].items()
        rules = [
            {"action": "keep", "source_labels": [format_service_label(label)], "regex": value},
            {"action": "keep", "source_labels": ["__meta_kubernetes_endpoint_port_name"], "regex": "http-metrics"},
            {"source_labels": [format_service_label(monitor["jobLabel"])], "target_label": "job"},
        ]
        job = {"job_name": name, "kubernetes_sd_configs": [discovery], "relabel_configs": rules}
        if monitor.get("https"):
            job |= {**https, "tls_config": {"ca_file": ca_file, "server_name": monitor["serverName"]}}
        yield job
    recipe = read_guide_block("kubelet")["kubelet"]["serviceMonitor"]
    for path, relabelings in (("/metrics/cadvisor", []), (recipe["resourcePath"], recipe["resourceMetricRelabelings"])):
        yield {
            **https,
            "job_name": path,
            "metrics_path": path,
            "tls_config": {"ca_file": ca_file},
            "kubernetes_sd_configs": [{"role": "node", "kubeconfig_file": kubeconfig}],
            "relabel_configs": [
                {"source_labels": ["__meta_kubernetes_node_name"], "target_label": "node"},
                {"source_labels": ["__metrics_path__"], "target_label": "metrics_path"},
            ],
            "metric_relabel_configs": [{to_snake(key): item for key, item in rule.items()} for rule in relabelings],
        }


def run_query(address: str, expression: str) -> list[Any]:
    """Return the series of a PromQL query, or none while Prometheus starts."""
    try:
        with closing(http.client.HTTPConnection(address, timeout=10)) as connection:
            connection.request("GET", f"/api/v1/query?{urlencode({'query': expression})}")
            response = connection.getresponse()
            return [] if response.status == 503 else list(json.load(response)["data"]["result"])
    except OSError:
        return []


@pytest.fixture(scope="module")
def lab() -> Iterator[LabCluster]:
    with run_lab(LAB, "--addons=none") as cluster:
        push_images(
            cluster,
            {"containerd": catalog.get_kubernetes_release(catalog.DEFAULT_VERSION).get_image(catalog.CONTAINERD)},
        )
        cluster.run("node", "label", CONTAINERD, f"pool={POOL}")
        pools = {POOL: {"match": {"pool": POOL}, "runtime": "containerd"}}
        cluster.apply(pools=pools, monitoring={"exposeComponents": True})
        yield cluster


@pytest.fixture(scope="module")
def admin(lab: LabCluster) -> Kubectl:
    """kubectl in the default namespace, which has a busy pod with a limit of 10 millicores named after each node."""
    script, limit = "echo hello; while :; do :; done", {"resources": {"limits": {"cpu": "10m"}}}
    lab.kubectl.apply_objects(*(build_pod(node, node, script, limit, tolerations=ANY_TAINT) for node in LAB.nodes))
    return lab.kubectl


@pytest.fixture(scope="module")
def query(lab: LabCluster, admin: Kubectl, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Query]:
    """Queries a Prometheus on this machine, which scrapes with the permissions of the chart's ServiceAccount."""
    account = {"kind": "ServiceAccount", "name": "default", "namespace": "default"}
    rules = build_rule("get", "nodes/metrics"), {"nonResourceURLs": ["/metrics"], "verbs": ["get"]}
    admin.apply_objects(*build_role_and_binding("prometheus", account, *rules))
    directory = tmp_path_factory.mktemp("prometheus")
    (directory / "ca.crt").write_text(lab.shell(lab.node, f"cat {paths.CLUSTER_CA}"))
    jobs = list(build_jobs(str(LAB.kubeconfig), "ca.crt", admin("create", "token", "default")))
    (directory / "prometheus.yml").write_text(json.dumps({"global": {"scrape_interval": "5s"}, "scrape_configs": jobs}))
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    with subprocess.Popen([programs.ensure_prometheus(), f"--web.listen-address={address}"], cwd=directory) as process:
        yield partial(run_query, address)
        process.kill()


@pytest.mark.parametrize(
    ("job", "count"),
    [("etcd", 1), ("kube-scheduler", 1), ("kube-controller-manager", 1), ("kube-proxy", 2), ("coredns", 2)],
)
def test_component_targets_are_up(query: Query, job: str, count: int) -> None:
    eventually(lambda: [item["value"][1] for item in query(f'up{{job="{job}"}}')] == ["1"] * count, f"{job} is up", 45)


@pytest.mark.parametrize("node", LAB.nodes)
@pytest.mark.parametrize("metric", ["container_cpu_usage_seconds_total", "container_memory_working_set_bytes"])
def test_each_container_has_one_series(query: Query, metric: str, node: str) -> None:
    expression = f'{metric}{{{CHART_SELECTOR}, pod="{node}", container="main"}} > 0'
    assert len(eventually(lambda: query(expression), expression, 60)) == 1


@pytest.mark.parametrize("direction", ["receive", "transmit"])
def test_pod_on_containerd_has_network_series(query: Query, direction: str) -> None:
    expression = f'container_network_{direction}_bytes_total{{{CHART_SELECTOR}, pod="{CONTAINERD}", interface="eth0"}}'
    eventually(lambda: query(expression), expression, 60)


@pytest.mark.parametrize("node", LAB.nodes)
def test_collector_reads_the_log_of_another_pod(admin: Kubectl, node: str) -> None:
    recipe, name = read_guide_block("volumes"), f"collector-{node}"
    mounts = {"volumeMounts": recipe["volumeMounts"] if node == DOCKER else recipe["volumeMounts"][:1]}
    admin.apply_objects(build_pod(name, node, "sleep 600", mounts, volumes=recipe["volumes"], tolerations=ANY_TAINT))
    line = eventually(lambda: admin.run_in(name, f"cat /var/log/containers/{node}_default_main-*.log"), "a log", 30)
    assert json.loads(line)["log"] == "hello\n" if node == DOCKER else line.endswith(" stdout F hello")


@pytest.mark.parametrize(
    ("fields", "is_warned"),
    [
        ({}, False),
        ({"hostUsers": False}, True),
        ({"volumes": [{"name": "data", "image": {"reference": "nginx"}}]}, True),
        ({"securityContext": {"supplementalGroupsPolicy": "Strict"}}, True),
        ({"hostUsers": False, "nodeSelector": {POOL_LABEL: POOL}}, False),
    ],
)
def test_features_that_docker_lacks_get_a_warning(admin: Kubectl, fields: dict[str, Any], is_warned: bool) -> None:
    pod = build_pod("warned", restartPolicy="Never", **fields)
    job = {**pod, "apiVersion": "batch/v1", "kind": "Job", "spec": {"template": {"spec": pod["spec"]}}}
    for item in (pod, job):
        result = admin.try_run("create", "--dry-run=server", "-f", "-", stdin=json.dumps(item))
        assert result.ok, result.errors
        assert ("runtime: containerd" in result.errors) == is_warned


def test_cpu_rate_of_a_small_container_is_correct(query: Query) -> None:
    """With a counter in whole seconds, the rate between two samples would be 0 or far above the limit."""
    rate = f'irate(container_cpu_usage_seconds_total{{{CHART_SELECTOR}, pod="{CONTAINERD}", container="main"}}[1m])'
    eventually(lambda: query(f"{rate} > 0.008 < 0.012"), "the CPU rate is 10 millicores", 60)
