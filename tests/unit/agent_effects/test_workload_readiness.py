"""Counting the ready pods of a wave's workloads, and waiting until they are back."""

import json
from urllib.parse import parse_qs, urlsplit

import pytest

from fairlead_agent.components.workload_readiness import WorkloadChecker
from fairlead_wire.protocol.workloads import ReadinessRequest, decode_counts, encode_request

APIS = {
    "Deployment": "apps/v1",
    "ReplicaSet": "apps/v1",
    "StatefulSet": "apps/v1",
    "DaemonSet": "apps/v1",
    "Cluster": "postgresql.cnpg.io/v1",
    "Job": "batch/v1",
    "Node": "v1",
}


class FakeApi:
    """An API server with pods and their controllers. It returns one pod per page."""

    def __init__(self, *pods):
        self.pods = list(pods)
        self.objects = {}
        self.is_down = False

    def add_controller(self, kind, name, replicas=None):
        plural = f"{kind.lower()}s"
        resources = [{"name": name, "kind": kind, "namespaced": True} for name in (f"{plural}/status", plural)]
        self.objects[f"/apis/{APIS[kind]}"] = {"resources": resources}
        path = f"/apis/{APIS[kind]}/namespaces/shop/{plural}/{name}"
        self.objects[path] = {"metadata": {"name": name}}
        if replicas is not None:
            self.objects[f"{path}/scale"] = {"spec": {"replicas": replicas} if replicas else {}}
        return path

    async def request(self, method, target, body, content_type, accept=""):
        assert method == "GET"
        if self.is_down:
            return 503, "{}"
        url = urlsplit(target)
        if not url.path.endswith("/pods"):
            return (200, json.dumps(self.objects[url.path])) if url.path in self.objects else (404, "{}")
        query = {key: values[0] for key, values in parse_qs(url.query).items()}
        field, _, value = query["fieldSelector"].partition("=")
        section, key = field.split(".")
        pods = [pod for pod in self.pods if pod[section][key] == value]
        start = int(query.get("continue", 0))
        token = str(start + 1) if start + 1 < len(pods) else ""
        return 200, json.dumps({"items": pods[start : start + 1], "metadata": {"continue": token}})


def build_pod(kind, owner, node, is_ready=True, restart_policy="Always", **metadata):
    owners = [{"apiVersion": APIS[kind], "kind": kind, "name": owner, "controller": True}] if kind else []
    return {
        "metadata": {"namespace": "shop", "ownerReferences": owners, **metadata},
        "spec": {"nodeName": node, "restartPolicy": restart_policy},
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": str(is_ready)}]},
    }


def build_web_pod(version, node):
    return build_pod("ReplicaSet", f"web-{version}", node, labels={"pod-template-hash": version})


async def record(api):
    result = await WorkloadChecker(api).apply(encode_request(ReadinessRequest(("a",)), "1"))
    assert result.applied
    return decode_counts(result.payload)


async def check(api, expected, nodes=("a",)):
    return await WorkloadChecker(api, 0).apply(encode_request(ReadinessRequest(nodes, expected), "2"))


async def test_only_long_running_workloads_on_the_node_are_recorded():
    api = FakeApi(
        *(build_pod("Cluster", "db", node, is_ready=node != "c") for node in "abc"),
        *(build_pod("DaemonSet", "logs", node) for node in "ab"),
        build_web_pod("v1", "a"),
        build_web_pod("v2", "b"),
        build_pod("StatefulSet", "broken", "a", is_ready=False),
        build_pod("StatefulSet", "elsewhere", "b"),
        build_pod("Job", "backup", "a", restart_policy="OnFailure"),
        build_pod("Node", "a", "a"),
        build_pod("", "", "a"),
    )
    counts = {(item.workload.kind, item.workload.name): item.count for item in await record(api)}
    assert counts == {("Cluster", "db"): 2, ("DaemonSet", "logs"): 1, ("Deployment", "web"): 2}


@pytest.mark.parametrize(("kind", "replicas"), [("StatefulSet", 2), ("Cluster", 2), ("Cluster", None)])
@pytest.mark.parametrize("change", [{"is_ready": False}, {"deletionTimestamp": "2027-01-01T00:00:00Z"}])
async def test_workload_is_named_until_its_pod_is_ready_again(kind, replicas, change):
    api = FakeApi(build_pod(kind, "db", "a"), build_pod(kind, "db", "b"))
    api.add_controller(kind, "db", replicas)
    expected = await record(api)
    api.pods[0] = build_pod(kind, "db", "a", **change)
    result = await check(api, expected)
    assert (result.applied, result.retry, result.message) == (False, True, f"{kind} shop/db has 1 of 2 pods ready")
    api.pods[0] = build_pod(kind, "db", "c")
    assert (await check(api, expected)).applied


async def test_rollout_during_the_wave_counts_for_the_deployment():
    api = FakeApi(build_web_pod("v1", "a"))
    api.add_controller("Deployment", "web", 1)
    expected = await record(api)
    api.pods.clear()
    assert not (await check(api, expected)).applied
    api.pods.append(build_web_pod("v2", "b"))
    assert (await check(api, expected)).applied


@pytest.mark.parametrize("change", ["scaled to zero", "deleted", "kind deleted"])
async def test_workload_that_the_user_removes_is_not_awaited(change):
    api = FakeApi(build_pod("Cluster", "db", "a"))
    expected = await record(api)
    api.pods.clear()
    if change == "scaled to zero":
        api.add_controller("Cluster", "db", 0)
    elif change == "deleted":
        del api.objects[api.add_controller("Cluster", "db")]
    assert (await check(api, expected)).applied


async def test_daemonset_pod_is_awaited_on_its_node_while_that_node_stays():
    api = FakeApi(build_pod("DaemonSet", "logs", "a"))
    api.add_controller("DaemonSet", "logs")
    expected = await record(api)
    api.pods = [build_pod("DaemonSet", "logs", "b")]
    assert not (await check(api, expected)).applied
    assert (await check(api, expected, nodes=("b",))).applied


async def test_failed_request_is_not_a_result():
    api = FakeApi(build_pod("Cluster", "db", "a"))
    expected = await record(api)
    api.is_down = True
    for request in (None, expected):
        result = await check(api, request)
        assert (result.applied, result.retry, result.payload) == (False, True, "")


@pytest.mark.parametrize("text", ["", "1", "[1]", '[[{"name": "db"}, 1]]', "[[[], 1]]"])
def test_malformed_report_is_rejected(text):
    with pytest.raises(ValueError, match=r"invalid report|Expecting value"):
        decode_counts(text)
