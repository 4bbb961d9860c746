"""The agent excludes its node on a real API server, with only the permissions of flannel and the kubelet."""

import json
from contextlib import ExitStack, closing

import pytest

from fairlead_agent.components.http_calls import HttpCalls
from fairlead_agent.components.http_pools import Endpoint
from fairlead_agent.kubernetes.client import KubernetesApi
from fairlead_agent.pod_network.exclusion.verdict import TAINT_KEY
from fairlead_controller.plan.desired.certificates import FLANNEL_USER
from fairlead_testing.agent.exclusion_cluster import ExclusionCluster
from fairlead_testing.lab.plain_control_plane import issue_certificate, run_empty_control_plane
from fairlead_testing.lab.workloads import build_pod

pytestmark = [pytest.mark.engine, pytest.mark.timeout(900)]
NODE = "lab-2"
PODS = "/api/v1/namespaces/default/pods"
FLAGS = (
    "--authorization-mode=Node",
    "--enable-admission-plugins=NodeRestriction",
    "--disable-admission-plugins=ServiceAccount,TaintNodesByCondition",
)


class RealCluster(ExclusionCluster):
    """The agents use a real API server. `api.nodes` is a copy of its Nodes."""

    def __init__(self, connect):
        self.admin = KubernetesApi(connect("/O=system:masters/CN=admin"))
        self._clients = connect(f"/CN={FLANNEL_USER}"), connect(f"/O=system:nodes/CN=system:node:{NODE}")
        super().__init__()

    def list_clients(self):
        return self._clients

    async def run_controllers(self):
        """Derive the taint from the condition, as kube-controller-manager does."""
        async for node in self.admin.list_items("/api/v1/nodes"):
            is_unavailable = read_conditions(node).get("NetworkUnavailable") == "True"
            taints = [{"key": TAINT_KEY, "effect": "NoSchedule"}] if is_unavailable else []
            name = node["metadata"]["name"]
            self.api.nodes[name] = await self.admin.patch(f"/api/v1/nodes/{name}", {"spec": {"taints": taints}})


def read_conditions(node):
    return {item["type"]: item["status"] for item in node["status"]["conditions"]}


@pytest.fixture
def cluster(tmp_path):
    with run_empty_control_plane("v1.37.2", tmp_path, *FLAGS) as pool, ExitStack() as stack:

        def connect(subject):
            stem = tmp_path / f"client-{subject.rpartition('=')[2]}"
            issue_certificate(stem, tmp_path / "pki", subject)
            endpoint = Endpoint("127.0.0.1", pool.port, ca=str(tmp_path / "pki/ca.crt"), certificate=f"{stem}.crt")
            return stack.enter_context(closing(HttpCalls(endpoint, None, "test", timeout_seconds=60)))

        yield RealCluster(connect)


async def test_a_node_is_excluded_and_readmitted(cluster):
    admin = cluster.admin
    for spec in cluster.assignments["lab-1"].objects:
        if spec.path.endswith(FLANNEL_USER):
            await admin.create(spec.path.rpartition("/")[0], json.loads(spec.manifest))
    for name, node in cluster.api.nodes.items():
        await admin.create("/api/v1/nodes", node)
        pod = build_pod(name, nodeName=name)
        owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "site", "uid": "1", "controller": True}
        pod["metadata"]["ownerReferences"] = [owner]
        await admin.create(PODS, pod)
    await cluster.run(10)

    cluster.broken = {NODE}
    await cluster.run(60)
    assert cluster.excluded == {NODE}
    assert read_conditions(cluster.api.nodes[NODE]) == {"Ready": "True", "NetworkUnavailable": "True"}
    pods = [pod["metadata"] async for pod in admin.list_items(PODS)]
    assert [pod["name"] for pod in pods if "deletionTimestamp" in pod] == [NODE]

    cluster.broken = set()
    await cluster.run(40)
    assert read_conditions(cluster.api.nodes[NODE]) == {"Ready": "True", "NetworkUnavailable": "False"}
    for node in cluster.api.nodes.values():
        assert not {"labels", "annotations"} & node["metadata"].keys()
