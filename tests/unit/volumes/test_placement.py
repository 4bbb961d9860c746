"""The nodes that restored volumes get. Node `a` has the most space, so only a rule leads elsewhere."""

from collections import Counter, defaultdict
from dataclasses import replace
from types import SimpleNamespace

import pytest

from fairlead.agent.v1.volumes_pb2 import VolumeResult
from fairlead_controller.model.backups.volumes import (
    BackupMethod,
    Volume,
    VolumeAction,
    VolumeBackup,
    VolumeInventory,
    VolumeOperation,
    VolumePhase,
    VolumeRepository,
)
from fairlead_controller.volumes.cluster.objects import parse_pod_claims
from fairlead_controller.volumes.planning.expected_pods import list_application_pods
from fairlead_controller.volumes.planning.placement import VolumePlacer
from fairlead_wire.errors import Refused, Unreachable
from fairlead_wire.reasons import Reason

HOST = "kubernetes.io/hostname"
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
DB_TERM = {"topologyKey": HOST, "labelSelector": {"matchLabels": {"app": "db"}}}
APART = {"affinity": {"podAntiAffinity": {REQUIRED: [DB_TERM]}}}
TOGETHER = {"affinity": {"podAffinity": {REQUIRED: [DB_TERM]}}}
SPREAD = {"topologySpreadConstraints": [{**DB_TERM, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}]}
LARGE = {"containers": [{"resources": {"requests": {"cpu": "1500m"}}}]}
NOT_A = {"nodeSelectorTerms": [{"matchExpressions": [{"key": HOST, "operator": "NotIn", "values": ["a"]}]}]}
TAINTS = [{"key": "gpu", "effect": "NoSchedule"}]


class Cluster:
    """Stands in for `ClusterAccess`, and counts its calls."""

    def __init__(self, **space):
        self.space = space or {"a": 10_000, "b": 1000, "c": 100}
        self.members = {name: SimpleNamespace(id=name) for name in self.space}
        self.placed_ids = set(self.space)
        self.is_drill = False
        self.calls = Counter()
        self.sizes = {}
        self.operations = []
        self.copy_bytes = 0
        self.objects = defaultdict(list)
        for name in self.space:
            status = {"allocatable": {"cpu": "2", "pods": "110"}}
            self.objects["nodes"].append({"metadata": {"name": name, "labels": {HOST: name}}, "status": status})

    def require_node(self, name):
        return self.members[name]

    async def list_objects(self, resource):
        self.calls[resource] += 1
        return self.objects[resource]

    async def run_step(self, node, volume, seconds=0, **fields):
        self.calls[node] += 1
        if isinstance(self.space[node], Exception):
            raise self.space[node]
        return VolumeResult(usable_bytes=self.space[node], copy_bytes=self.copy_bytes)

    def add_volume(self, name, size=1, node="lost"):
        volume = Volume(f"shop/{name}", name, node, f"/volumes/{name}")
        self.sizes[volume] = size
        return volume

    def add_pod(self, *claims, app="db", namespace="shop", **spec):
        volumes = [{"persistentVolumeClaim": {"claimName": name}} for name in claims]
        metadata = {"name": f"pod-{len(self.objects['pods'])}", "namespace": namespace, "labels": {"app": app}}
        self.objects["pods"].append({"metadata": metadata, "spec": {"volumes": volumes, **spec}})

    def add_stateful_set(self, replicas, claims, spec):
        template = {"metadata": {"labels": {"app": "db"}}, "spec": spec}
        settings = {"replicas": replicas, "template": template, "volumeClaimTemplates": [{"metadata": {"name": "v"}}]}
        self.objects["statefulsets"].append({"metadata": {"name": "db", "namespace": "shop"}, "spec": settings})
        for ordinal in range(claims):
            self.add_volume(f"v-db-{ordinal}")

    def open_placer(self):
        repositories = tuple(
            VolumeRepository("", volume, (VolumeBackup("id", 0, BackupMethod.IDLE, disk_bytes=size),))
            for volume, size in self.sizes.items()
        )
        return VolumePlacer(self, VolumeInventory(tuple(self.sizes), repositories, tuple(self.operations)))

    async def place(self):
        """Place each lost volume separately, and return the nodes in the order of `add_volume`."""
        placer = self.open_placer()
        lost = [volume for volume in self.sizes if volume.node not in self.members]
        nodes = {item: await placer.choose_node({item: self.sizes[item]}) for item in placer.sort_volumes(lost)}
        return "".join(nodes[volume] for volume in lost)

    async def find_refusal(self):
        with pytest.raises(Refused) as raised:
            await self.place()
        return raised.value.reason


@pytest.mark.parametrize(
    ("own", "other", "expected"),
    [
        ({}, {}, "a"),
        ({"nodeName": "lost"}, {}, "a"),
        ({"nodeSelector": {HOST: "c"}}, {}, "c"),
        ({"affinity": {"nodeAffinity": {REQUIRED: NOT_A}}}, {}, "b"),
        (APART, {"nodeName": "a"}, "b"),
        (APART, {"nodeName": "a", "namespace": "other"}, "a"),
        ({}, {"nodeName": "a", **APART}, "b"),
        (TOGETHER, {"nodeName": "c"}, "c"),
        (TOGETHER, {"nodeName": "lost"}, "a"),
        (SPREAD, {"nodeName": "a"}, "b"),
        (LARGE, {"nodeName": "a", **LARGE}, "b"),
        ({"initContainers": LARGE["containers"]}, {"nodeName": "a", **LARGE}, "b"),
        ({"initContainers": LARGE["containers"], **LARGE}, {}, "a"),
    ],
)
async def test_scheduling_rules_select_the_node_and_explain_another(own, other, expected):
    cluster = Cluster()
    volume = cluster.add_volume("data")
    cluster.add_pod("data", **own)
    cluster.add_pod(**other)
    assert await cluster.place() == expected
    assert bool(await cluster.open_placer().explain_unsuitable([volume], "a")) == (expected != "a")


@pytest.mark.parametrize(
    ("node", "pod", "expected"),
    [
        ({"unschedulable": True}, {}, "b"),
        ({"taints": TAINTS}, {}, "b"),
        ({"taints": TAINTS}, None, "b"),
        ({"taints": TAINTS}, {"tolerations": TAINTS}, "a"),
        ({"taints": [{"key": "node.kubernetes.io/not-ready"}]}, {}, "b"),
        ({"taints": [{"key": "node.kubernetes.io/not-ready"}]}, {"nodeSelector": {HOST: "a"}}, "a"),
    ],
)
async def test_taints_and_cordons(node, pod, expected):
    cluster = Cluster()
    cluster.objects["nodes"][0]["spec"] = node
    cluster.add_volume("data")
    if pod is not None:
        cluster.add_pod("data", **pod)
    assert await cluster.place() == expected


@pytest.mark.parametrize("rule", [APART, SPREAD, LARGE])
@pytest.mark.parametrize("replicas", [0, 3])
async def test_absent_replicas_get_separate_nodes(rule, replicas):
    cluster = Cluster()
    cluster.add_stateful_set(replicas, 3, rule)
    assert await cluster.place() == "abc"


async def test_replica_without_a_suitable_node_is_restored_with_a_warning():
    cluster = Cluster()
    cluster.add_stateful_set(3, 4, APART)
    assert await cluster.place() == "abca"
    cluster.objects["statefulsets"][0]["spec"]["replicas"] = 4
    placer = cluster.open_placer()
    assert [await placer.choose_node({volume: 1}) for volume in cluster.sizes] == list("abca")
    assert await placer.explain_unsuitable(list(cluster.sizes)[-1:], "a")


async def test_busy_or_cordoned_node_is_better_than_one_that_never_accepts_the_pod():
    cluster = Cluster(a=1000, b=100)
    cordon = {"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}
    cluster.objects["nodes"][0]["spec"] = {"taints": TAINTS}
    cluster.objects["nodes"][1]["spec"] = {"unschedulable": True, "taints": [cordon]}
    cluster.add_volume("data")
    cluster.add_pod("data", **LARGE)
    cluster.add_pod(nodeName="b", **LARGE)
    assert await cluster.place() == "b"


async def test_only_suitable_node_is_replaced_if_full_but_not_if_unreachable():
    cluster = Cluster(a=100, b=0)
    cluster.add_volume("data")
    cluster.add_pod("data", nodeSelector={HOST: "b"})
    assert await cluster.place() == "a"
    cluster.space["b"] = Unreachable("No response.")
    with pytest.raises(Unreachable):
        await cluster.place()


async def test_move_warns_about_space_but_a_return_to_an_existing_copy_does_not():
    cluster = Cluster()
    volumes = [cluster.add_volume(name, 60, node="a") for name in ("data", "wal")]
    placer = cluster.open_placer()
    assert not await placer.explain_unsuitable(volumes, "b")
    assert await placer.explain_unsuitable(volumes, "c")
    await placer.reserve(dict.fromkeys(volumes, 0), "c")
    assert not await placer.explain_unsuitable(volumes, "c")


async def test_volume_follows_the_other_volume_of_its_pod():
    cluster = Cluster()
    cluster.add_volume("data")
    cluster.add_volume("wal", node="c")
    cluster.add_pod("data", "wal")
    assert await cluster.place() == "c"


async def test_volume_follows_a_lost_pod_that_requires_its_pod():
    cluster = Cluster()
    cluster.add_volume("cache")
    cluster.add_volume("data")
    cluster.add_pod("cache", app="cache", nodeSelector={HOST: "c"}, **TOGETHER)
    cluster.add_pod("data")
    assert await cluster.place() == "cc"


async def test_lost_volumes_of_one_pod_get_a_node_with_space_for_all():
    cluster = Cluster(a=100, b=70)
    for number in range(20):
        cluster.add_volume(f"other-{number}", node="a")
    cluster.add_volume("data", 50)
    cluster.add_volume("wal", 40)
    cluster.add_pod("data", "wal")
    assert await cluster.place() == "aa"


async def test_volumes_without_known_pods_stay_together_while_they_fit():
    cluster = Cluster(a=100, b=100)
    for name in "xyz":
        cluster.add_volume(name, 40)
    assert await cluster.place() == "aab"


async def test_space_is_cumulative_and_the_largest_volume_is_first():
    cluster = Cluster(a=100, b=50)
    cluster.add_volume("small", 40)
    cluster.add_volume("large", 90)
    assert await cluster.place() == "ba"
    cluster.add_volume("extra", 20)
    assert await cluster.find_refusal() == Reason.DISK_FULL


async def test_shared_volumes_use_the_same_space_on_all_nodes():
    cluster = Cluster(a=100, b=100)
    cluster.add_volume("one", 60, node="")
    cluster.add_volume("two", 60, node="")
    assert await cluster.find_refusal() == Reason.DISK_FULL


async def test_running_restore_counts_with_its_unwritten_data():
    cluster = Cluster(a=100)
    target = replace(cluster.add_volume("running", 80), node="a")
    cluster.operations.append(VolumeOperation("id", "prod", VolumeAction.MOVE, VolumePhase.STAGE, target, "a"))
    sizes = {cluster.add_volume("data"): 50}
    with pytest.raises(Refused) as raised:
        await cluster.open_placer().reserve(sizes, "a")
    assert raised.value.reason == Reason.DISK_FULL
    cluster.copy_bytes = 30
    await cluster.open_placer().reserve(sizes, "a")


async def test_old_agent_is_chosen_instead_of_unreachable_and_leaving_nodes():
    cluster = Cluster(a=Unreachable("No response."), b=100, c=None)
    cluster.placed_ids.remove("b")
    cluster.add_volume("data")
    assert await cluster.place() == "c"


async def test_many_claims_are_spread_with_one_listing_and_repeat_their_preview():
    cluster = Cluster(a=90_000, b=90_100, c=90_200)
    for number in range(200):
        cluster.add_volume(f"data-{number}", number)
        cluster.add_pod(f"data-{number}")
    preview = await cluster.place()
    assert min(preview.count(node) for node in "abc") > 60
    assert set(cluster.calls.values()) == {1}
    cluster.space["c"] -= 500
    assert await cluster.place() == preview


def test_absent_replica_writes_to_the_claims_of_its_ordinal():
    containers = [
        {"name": "db", "volumeMounts": [{"name": "data"}, {"name": "log"}, {"name": "seed", "readOnly": True}]}
    ]
    templates = [{"metadata": {"name": name}} for name in ("data", "log", "seed")]
    spec = {"replicas": 0, "template": {"spec": {"containers": containers}}, "volumeClaimTemplates": templates}
    objects = {"statefulsets": [{"metadata": {"name": "db", "namespace": "shop"}, "spec": spec}], "deployments": []}
    pods = ({"spec": pod.spec} for pod in list_application_pods(objects, ["shop/data-db-1"]))
    expected = [{f"shop/data-db-{ordinal}", f"shop/log-db-{ordinal}"} for ordinal in (0, 1)]
    assert list(parse_pod_claims(pods, "shop", writable_only=True)) == expected
