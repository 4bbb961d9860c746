"""A DaemonSet with host ports gets a new image only after a canary pod has started with it."""

import json

import pytest

from fairlead_agent.components.objects import KubernetesApplier
from fairlead_agent.kubernetes.client import KubernetesApi
from fairlead_controller.plan.desired.addons.workload import Workload
from fairlead_controller.plan.k8s_objects import add_annotations, to_object_spec
from fairlead_wire.kubernetes.annotations import OWNER

READY = {"conditions": [{"type": "Ready", "status": "True"}]}


def build_daemon_set(image):
    pod = {"volumes": [{"configMap": {"name": "middlewares-1"}}]}
    workload = Workload("ingress", "traefik", image, {"ports": [{"containerPort": 80, "hostPort": 80}]}, pod)
    return add_annotations(workload.build_daemon_set("1"), {OWNER: "ingress"})


def build_crash(restarts):
    state = {"terminated": {"exitCode": 2, "message": "unknown flag"}}
    return {"containerStatuses": [{"ready": False, "restartCount": restarts, "state": state}]}


class Cluster:
    """An API server with the DaemonSet, whose pods are ready on `nodes`."""

    def __init__(self):
        self.image = "old"
        self.nodes = ["web-1", "web-2"]
        self.methods = []
        self.canary = None
        self.creation_status = 201

    def connect(self):
        applier = KubernetesApplier("/client.crt", "/ca.crt")
        applier.close()
        applier._api = applier._spec_api = KubernetesApi(self)
        return applier

    async def apply(self, image):
        return await self.connect().apply(to_object_spec(build_daemon_set(image), {}))

    async def request(self, method, target, body, content_type, accept=""):
        self.methods.append(method)
        if "/daemonsets/" in target:
            if method == "PATCH":
                self.image = json.loads(body)["spec"]["template"]["spec"]["containers"][0]["image"]
            live = build_daemon_set(self.image)
            return 200, json.dumps(live | {"metadata": live["metadata"] | {"uid": "1"}})
        if "/daemonsets?" in target:
            return 200, json.dumps({"items": [build_daemon_set(self.image)]})
        if "/nodes/" in target:
            return 200, "{}"
        if "labelSelector" in target:
            pods = [{"metadata": {}, "spec": {"nodeName": node}, "status": READY} for node in self.nodes]
            return 200, json.dumps({"items": pods})
        if method == "POST":
            if self.creation_status == 201:
                self.canary = json.loads(body) | {"status": {}}
            return self.creation_status, json.dumps(self.canary)
        response = (200, json.dumps(self.canary)) if self.canary else (404, "{}")
        if method == "DELETE":
            self.canary = None
        return response


@pytest.fixture
async def cluster():
    """Return a cluster whose canary has just been created."""
    started = Cluster()
    result = await started.apply("new")
    assert (result.applied, result.retry, started.image) == (False, True, "old")
    return started


async def test_canary_gets_no_traffic_and_preempts_no_pod(cluster):
    [container] = cluster.canary["spec"]["containers"]
    assert container["image"] == "new"
    fields = {*container, *cluster.canary["spec"], *cluster.canary["metadata"]}
    assert fields.isdisjoint({"ports", "labels", "resources", "priorityClassName"})


@pytest.mark.parametrize("status", [READY, {"phase": "Failed", "reason": "OutOfpods"}])
async def test_rollout_starts_if_the_canary_is_ready_or_has_no_room(cluster, status):
    cluster.canary["status"] = status
    await cluster.apply("new")
    assert cluster.image == "new"
    await cluster.apply("new")
    assert cluster.canary is None


async def test_crash_loop_fails_at_once_and_an_undo_deletes_the_canary(cluster):
    cluster.canary["status"] = build_crash(1)
    assert (await cluster.apply("new")).retry
    cluster.canary["status"] = build_crash(2)
    result = await cluster.apply("new")
    assert (result.applied, result.retry, cluster.image) == (False, False, "old")
    assert "unknown flag" in result.message
    await cluster.apply("old")
    assert cluster.canary is None


async def test_canary_of_another_image_proves_nothing(cluster):
    cluster.canary["status"] = READY
    await cluster.apply("newer")
    assert (cluster.image, cluster.canary["spec"]["containers"][0]["image"]) == ("old", "newer")


async def test_canary_leaves_a_lost_node(cluster):
    cluster.nodes.remove(cluster.canary["spec"]["nodeName"])
    await cluster.apply("new")
    assert [cluster.canary["spec"]["nodeName"]] == cluster.nodes


async def test_ingress_that_is_down_is_replaced_at_once(cluster):
    cluster.nodes = []
    await cluster.apply("new")
    assert (cluster.image, cluster.canary) == ("new", None)


@pytest.mark.parametrize(("status", "image"), [(403, "new"), (409, "old"), (503, "old")])
async def test_only_a_policy_that_rejects_the_canary_skips_it(status, image):
    cluster = Cluster()
    cluster.creation_status = status
    assert (await cluster.apply("new")).retry
    assert cluster.image == image


async def test_users_pod_with_the_same_name_is_kept(cluster):
    del cluster.canary["metadata"]["annotations"]
    await cluster.apply("old")
    assert cluster.canary is not None


async def test_image_that_has_crashed_stays_out_after_a_reboot(cluster):
    cluster.canary["status"] = build_crash(2) | {"phase": "Failed"}
    cluster.nodes = []
    assert ((await cluster.apply("new")).retry, cluster.image) == (False, "old")


async def test_evicted_canary_is_created_again(cluster):
    cluster.canary["status"] = build_crash(0) | {"phase": "Failed"}
    await cluster.apply("new")
    assert (cluster.image, cluster.canary["status"]) == ("old", {})


@pytest.mark.parametrize(("name", "is_deleted"), [("middlewares-1", False), ("middlewares-2", True)])
async def test_config_map_stays_while_the_daemon_set_mounts_it(name, is_deleted):
    cluster = Cluster()
    result = await cluster.connect().remove(f"/api/v1/namespaces/fairlead-ingress/configmaps/{name}")
    assert (result.applied, "DELETE" in cluster.methods) == (True, is_deleted)
