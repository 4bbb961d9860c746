"""The pods that a graceful node shutdown leaves behind."""

import json
from datetime import datetime

import pytest

from fairlead_agent.components.objects import KubernetesApplier
from fairlead_agent.components.readiness import find_readiness_problem
from fairlead_agent.components.shutdown_pods import delete_shutdown_pods
from fairlead_agent.kubernetes.client import KubernetesApi

OLD, RECENT, NOW = "2026-01-01T00:00:00Z", "2026-01-02T12:00:00Z", "2026-01-03T00:00:00Z"
SHUTDOWN = "Pod was terminated in response to imminent node shutdown."


class FakeApiserver:
    """Returns the given documents for GET requests, in order."""

    def __init__(self, *documents):
        self.documents, self.deleted = list(documents), []

    async def request(self, method, target, body, content_type, accept=""):
        if method == "GET":
            return 200, json.dumps(self.documents.pop(0))
        self.deleted.append(json.loads(body)["preconditions"]["uid"])
        return 200, "{}"


def build_pod(name, owners=("ReplicaSet",), phase="Failed", message=SHUTDOWN, at=OLD, **status):
    metadata = {"name": name, "namespace": "shop", "uid": name, "creationTimestamp": OLD}
    condition = {"type": "DisruptionTarget", "status": "True", "message": message, "lastTransitionTime": at}
    return {
        "metadata": {**metadata, "ownerReferences": [{"kind": kind} for kind in owners]},
        "spec": {"nodeName": "web-1"},
        "status": {"phase": phase, "conditions": [condition], **status},
    }


def build_workload(kind, **status):
    spec = {"replicas": 1, "selector": {"matchLabels": {"app": "x"}}}
    return {"kind": kind, "metadata": {"name": "x", "namespace": "shop"}, "spec": spec, "status": status}


async def test_only_old_replaced_pods_of_a_shutdown_are_deleted():
    kept = [
        build_pod("standalone", owners=()),
        build_pod("job", owners=("Job",)),
        build_pod("evicted", message="The node was low on resource: memory."),
        build_pod("recent", at=RECENT),
        build_pod("running", phase="Running"),
    ]
    expired = [build_pod("a"), build_pod("b", phase="Succeeded"), build_pod("c", message="", reason="NodeShutdown")]
    server = FakeApiserver({"items": kept, "metadata": {"continue": "next"}}, {"items": expired, "metadata": {}})
    await delete_shutdown_pods(server, datetime.fromisoformat(NOW).timestamp())
    assert server.deleted == ["a", "b", "c"]


def test_exit_code_of_a_terminated_pod_is_not_an_addons_problem():
    pod = build_pod("a", containerStatuses=[{"ready": False, "state": {"terminated": {"exitCode": 143}}}])
    assert "143" not in find_readiness_problem(build_workload("Deployment"), [pod])


@pytest.mark.parametrize(("node_status", "is_ready"), [("Unknown", True), ("False", False), ("True", False)])
async def test_daemon_set_needs_no_pod_on_a_node_that_is_powered_off(node_status, is_ready):
    pods = {"items": [build_pod("old"), build_pod("replacement", phase="Pending", message="")]}
    applier = KubernetesApplier("/client.crt", "/ca.crt")
    applier.close()
    applier._controllers._has_started = True
    node = {"status": {"conditions": [{"type": "Ready", "status": node_status}]}}
    applier._spec_api = KubernetesApi(FakeApiserver(pods, node))
    live = build_workload("DaemonSet", desiredNumberScheduled=3, updatedNumberScheduled=3, numberAvailable=2)
    assert (await applier._check_readiness(live)).unready != is_ready
