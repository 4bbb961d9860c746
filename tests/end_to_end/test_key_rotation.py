"""Rotates each CA and key of a highly available cluster under load. The old credential must then be refused."""

from __future__ import annotations

import base64
import json
from collections.abc import Iterator, Sequence

import pytest

from fairlead_controller.plan import paths, ports
from fairlead_controller.plan.desired import certificates
from fairlead_testing.lab.busy_cluster import read_kubeconfig_credentials
from fairlead_testing.lab.credentials import Credential, Endpoint
from fairlead_testing.lab.rotation.rotation_lab import WEB, RotationLab, RotationResult, run_rotation_lab
from fairlead_testing.lab.workloads import build_pod, eventually

pytestmark = pytest.mark.timeout(1500)

KUBELET_PORT, ROBOT = 10250, "robot"


@pytest.fixture(scope="module")
def cluster() -> Iterator[RotationLab]:
    with run_rotation_lab("rotation") as lab:
        eventually(lambda: lab.kube.attempt("top", "nodes").ok, "metrics-server has metrics")
        yield lab


def list_apiservers(cluster: RotationLab) -> list[Endpoint]:
    return [Endpoint(node, cluster.address(node), ports.APISERVER, "/api/v1/nodes") for node in cluster.control_planes]


def list_kubelets(cluster: RotationLab) -> list[Endpoint]:
    return [Endpoint(node, cluster.address(node), KUBELET_PORT, "/pods") for node in cluster.nodes]


def list_metrics_servers(cluster: RotationLab) -> list[Endpoint]:
    selector = "--selector=kubernetes.io/service-name=metrics-server"
    [found] = json.loads(cluster.kubectl("get", "endpointslices", "--all-namespaces", selector, "-o", "json"))["items"]
    port, path = found["ports"][0]["port"], "/apis/metrics.k8s.io/v1beta1/nodes"
    ready = [item for item in found["endpoints"] if item["conditions"]["ready"]]
    assert ready
    return [Endpoint(item["nodeName"], item["addresses"][0], port, path) for item in ready]


def read_node_certificate(cluster: RotationLab, path: str) -> str:
    return cluster.shell(cluster.control_planes[0], f"cat {path} {paths.get_key_path(path)}")


def read_admin_certificate(cluster: RotationLab) -> Credential:
    parts = read_kubeconfig_credentials(cluster.lab.kubeconfig)
    return Credential(parts["certificate"] + parts["key"])


def assert_accepted(credential: Credential, endpoints: Sequence[Endpoint]) -> None:
    assert [endpoint for endpoint in endpoints if not credential.is_accepted_by(endpoint)] == []


def assert_refused(credential: Credential, endpoints: Sequence[Endpoint], seconds: float = 15) -> None:
    """Wait for the refusal, because components cache the result of an authentication."""
    for endpoint in endpoints:
        eventually(lambda at=endpoint: not credential.is_accepted_by(at), f"{endpoint} refuses the credential", seconds)


def assert_cluster_works(cluster: RotationLab, result: RotationResult) -> None:
    """Check that no request has failed, that the old pod survived, and that a new pod, exec, logs and top work."""
    assert result.requests.api.succeeded > 0
    assert (result.requests.api.failures, result.requests.pages.failures) == ([], [])
    assert cluster.kube.read(f"pod/{WEB}", ".status.containerStatuses[0].restartCount") == "0"
    cluster.kube.apply_objects(build_pod("probe", script="echo started; exec sleep 600"))
    cluster.kube("wait", "pod/probe", "--for=condition=Ready", "--timeout=170s")
    assert cluster.kube("exec", "probe", "--", "getent", "hosts", f"{WEB}.default.svc.cluster.local")
    assert cluster.kube("logs", "probe").strip() == "started"
    cluster.kube("delete", "pod/probe")
    eventually(lambda: cluster.kube.attempt("top", "nodes").ok, "kubectl top works")
    plan = cluster.fairlead("plan", "-f", str(cluster.lab.directory / "spec" / "cluster.yaml"))
    assert plan.ok, plan.output + plan.errors


def test_cluster_ca(cluster: RotationLab) -> None:
    old = read_admin_certificate(cluster)
    assert_accepted(old, [*list_apiservers(cluster), *list_kubelets(cluster), *list_metrics_servers(cluster)])
    result = cluster.rotate("certs", "rotate", "--ca", "cluster")
    endpoints = [*list_apiservers(cluster), *list_kubelets(cluster), *list_metrics_servers(cluster)]
    assert_refused(old, endpoints)
    assert_accepted(read_admin_certificate(cluster), endpoints)
    assert_cluster_works(cluster, result)


def test_service_account_key(cluster: RotationLab) -> None:
    metadata = {"name": ROBOT, "annotations": {"kubernetes.io/service-account.name": ROBOT}}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "type": "kubernetes.io/service-account-token"}
    cluster.kube.apply_objects({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": ROBOT}}, secret)
    grant = ("--clusterrole=cluster-admin", f"--serviceaccount=default:{ROBOT}", "--dry-run=client", "-o", "json")
    cluster.kube.apply_objects(json.loads(cluster.kube("create", "clusterrolebinding", ROBOT, *grant)))

    def read_token_secret() -> Credential:
        token = eventually(lambda: cluster.kube.read(f"secret/{ROBOT}", ".data.token"), "the Secret has a token")
        return Credential(headers={"Authorization": f"Bearer {base64.b64decode(token).decode()}"})

    old = read_token_secret()
    endpoints = [*list_apiservers(cluster), *list_kubelets(cluster), *list_metrics_servers(cluster)]
    assert_accepted(old, endpoints)
    result = cluster.rotate("certs", "rotate", "--ca", "service-account")
    assert_refused(old, endpoints)
    assert_accepted(read_token_secret(), endpoints)
    pod_token = cluster.kube("exec", WEB, "--", "cat", "/var/run/secrets/kubernetes.io/serviceaccount/token")
    node = cluster.control_planes[0]
    discovery = Endpoint(node, cluster.address(node), ports.APISERVER, "/api")
    assert_accepted(Credential(headers={"Authorization": f"Bearer {pod_token.strip()}"}), [discovery])
    assert_cluster_works(cluster, result)


def test_etcd_ca(cluster: RotationLab) -> None:
    members = [Endpoint(node, cluster.address(node), ports.ETCD_CLIENT, "/version") for node in cluster.control_planes]
    old = Credential(read_node_certificate(cluster, certificates.APISERVER_TO_ETCD))
    assert_accepted(old, members)
    result = cluster.rotate("certs", "rotate", "--ca", "etcd")
    assert_refused(old, members)
    assert_accepted(Credential(read_node_certificate(cluster, certificates.APISERVER_TO_ETCD)), members)
    cluster.run("snapshot", "create", cluster.name)
    assert_cluster_works(cluster, result)


def test_front_proxy_ca(cluster: RotationLab) -> None:
    headers = {"X-Remote-User": "admin", "X-Remote-Group": certificates.CLUSTER_ADMINS}
    endpoints = [*list_apiservers(cluster), *list_metrics_servers(cluster)]
    old = Credential(read_node_certificate(cluster, certificates.APISERVER_TO_EXTENSIONS), headers)
    assert_accepted(old, endpoints)
    result = cluster.rotate("certs", "rotate", "--ca", "front-proxy")
    assert_refused(old, endpoints)
    assert_accepted(
        Credential(read_node_certificate(cluster, certificates.APISERVER_TO_EXTENSIONS), headers), endpoints
    )
    assert_cluster_works(cluster, result)


def test_encryption_key(cluster: RotationLab) -> None:
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "old"}, "data": {"password": "c2VjcmV0"}}
    cluster.kube.apply_objects(secret)
    result = cluster.rotate("secrets", "rotate-key")
    assert cluster.kube.read("secret/old", ".data.password") == "c2VjcmV0"
    assert_cluster_works(cluster, result)


def test_node_certificates(cluster: RotationLab) -> None:
    list_digests = f"find {paths.PKI} -name '*.key' ! -name ca.key ! -name sa.key -exec sha256sum {{}} +"
    before = {line for node in cluster.nodes for line in cluster.shell(node, list_digests).splitlines()}
    result = cluster.rotate("certs", "rotate")
    after = {line for node in cluster.nodes for line in cluster.shell(node, list_digests).splitlines()}
    assert (len(after), after & before) == (len(before), set())
    assert_cluster_works(cluster, result)


def test_undone_rotation_keeps_the_old_credentials(cluster: RotationLab) -> None:
    old, read_bundles = read_admin_certificate(cluster), f"cat {paths.CA_DIRECTORY}/*.crt"
    before = [cluster.shell(node, read_bundles) for node in cluster.nodes]
    result = cluster.rotate("certs", "rotate", "--ca", "all", undo=True)
    assert [cluster.shell(node, read_bundles) for node in cluster.nodes] == before
    assert_accepted(old, [*list_apiservers(cluster), *list_kubelets(cluster), *list_metrics_servers(cluster)])
    assert_cluster_works(cluster, result)
