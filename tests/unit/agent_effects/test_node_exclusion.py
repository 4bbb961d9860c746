"""A node whose pod network is broken gets no pods and no traffic, and a shared fault excludes no node."""

from copy import deepcopy
from dataclasses import replace
from math import inf

import pytest

from fairlead_agent import config
from fairlead_agent.pod_network.exclusion.verdict import TAINT_KEY
from fairlead_controller.plan import ports
from fairlead_testing.agent.exclusion_cluster import ExclusionCluster
from fairlead_wire.protocol.conditions import NETWORK_UNAVAILABLE, NODE_EXCLUDED
from fairlead_wire.protocol.node_exclusion import OPT_OUT_ANNOTATION, SWITCH_FILE

NODE = "lab-2"
FLANNEL_IS_UP = {"type": NETWORK_UNAVAILABLE, "status": "False", "reason": "FlannelIsUp"}


async def start_cluster(count=3):
    cluster = ExclusionCluster(count)
    for name in cluster.agents:
        cluster.api.add_pod(f"site-{name}", name)
    await cluster.run(30)
    return cluster


async def exclude_node(cluster):
    cluster.broken = {NODE}
    await cluster.run(60)
    assert cluster.excluded == {NODE}


def change_assignment(cluster, **fields):
    view = cluster.views[NODE]
    persistent = replace(view.persistent, assignment=replace(view.assignment, **fields))
    cluster.views[NODE] = replace(view, persistent=persistent)


def list_marks(cluster):
    metadata = [node["metadata"] for node in cluster.api.nodes.values()]
    return [key for item in metadata for key in (*item["labels"], *item["annotations"])]


def test_every_node_has_the_identities_that_the_agent_uses():
    for assignment in ExclusionCluster().assignments.values():
        paths = {item.path for item in (*assignment.certificates, *assignment.files)}
        assert {config.FLANNEL_CLIENT_CERTIFICATE, config.KUBELET_CLIENT_CERTIFICATE, config.APISERVER_CA} <= paths
    assert config.API_PROXY_PORT == ports.API_PROXY


@pytest.mark.parametrize("count", [3, 8])
async def test_a_broken_node_is_excluded_and_returns_after_the_repair(count):
    cluster = await start_cluster(count)
    assert cluster.api.requests == []
    await exclude_node(cluster)
    assert cluster.api.deleted == [f"site-{NODE}"]
    reported = cluster.views[NODE].node.conditions
    assert (bool(reported[NODE_EXCLUDED]), bool(reported[NETWORK_UNAVAILABLE])) == (True, False)
    await cluster.run(600)
    cluster.broken = set()
    await cluster.run(40)
    assert (cluster.excluded, cluster.ever_excluded, list_marks(cluster)) == (set(), {NODE}, [])
    assert cluster.events == ["node-excluded", "node-readmitted"]
    assert not cluster.views[NODE].node.conditions[NODE_EXCLUDED]


@pytest.mark.parametrize(
    ("count", "broken", "stopped", "expected"),
    [
        (3, "123", "", ""),
        (3, "123", "13", ""),
        (2, "2", "", ""),
        (3, "23", "", ""),
        (4, "23", "", ""),
        (5, "23", "", "23"),
        (3, "", "2", ""),
        (3, "", "13", ""),
        (8, "", "345", ""),
    ],
)
async def test_only_a_minority_with_a_witness_is_excluded(count, broken, stopped, expected):
    cluster = await start_cluster(count)
    cluster.broken, cluster.stopped = ({f"lab-{digit}" for digit in digits} for digits in (broken, stopped))
    await cluster.run(300)
    assert cluster.ever_excluded == {f"lab-{digit}" for digit in expected}
    assert sorted(cluster.api.deleted) == [f"site-lab-{digit}" for digit in expected]


async def test_a_shared_fault_that_spreads_and_is_repaired_node_by_node_excludes_none():
    cluster = await start_cluster()
    for name in cluster.agents:
        cluster.broken.add(name)
        await cluster.run(15)
    await cluster.run(300)
    for name in cluster.agents:
        cluster.broken.remove(name)
        await cluster.run(20)
    await cluster.run(60)
    assert (cluster.ever_excluded, list_marks(cluster)) == (set(), [])


async def test_agents_do_not_list_all_nodes_during_a_shared_fault():
    cluster = await start_cluster()
    cluster.broken = set(cluster.agents)
    await cluster.run(120)
    assert all("labelSelector" in target for _, target in cluster.api.requests if "/nodes?" in target)


async def test_short_interruptions_cause_nothing():
    cluster = await start_cluster()
    for _ in range(5):
        cluster.broken = {NODE}
        await cluster.run(40)
        cluster.broken = set()
        await cluster.run(5)
    assert (cluster.ever_excluded, cluster.api.deleted) == (set(), [])


async def test_a_flapping_node_stays_excluded():
    cluster = await start_cluster()
    await exclude_node(cluster)
    for _ in range(5):
        cluster.broken = set()
        await cluster.run(10)
        cluster.broken = {NODE}
        await cluster.run(30)
    assert cluster.events == ["node-excluded"]


async def test_the_time_without_an_api_server_does_not_count():
    cluster = await start_cluster()
    cluster.broken = {NODE}
    await cluster.run(30)
    cluster.api.is_down = True
    await cluster.run(300)
    cluster.api.is_down = False
    await cluster.run(25)
    assert cluster.ever_excluded == set()
    await cluster.run(10)
    assert cluster.excluded == {NODE}


@pytest.mark.parametrize(("overloads", "expected"), [((), {NODE}), (((0, inf),), set())])
async def test_a_node_whose_flannel_does_not_start_is_excluded_unless_it_is_only_slow(overloads, expected):
    cluster = await start_cluster()
    cluster.restart_agent(NODE)
    cluster.views[NODE] = replace(cluster.views[NODE], overloads=overloads)
    cluster.booting = cluster.broken = {NODE}
    await cluster.run(90)
    assert cluster.ever_excluded == set()
    await cluster.run(15)
    assert cluster.excluded == expected


async def test_an_agent_without_a_pod_address_does_not_exclude_its_node():
    cluster = await start_cluster()
    cluster.views[NODE] = replace(cluster.views[NODE], pod_address="")
    cluster.broken = {NODE}
    await cluster.run(300)
    assert cluster.ever_excluded == set()


@pytest.mark.parametrize("obstacle", ["tainted", "cordoned", "opt-out", "not ready", "older edition", "restoring"])
async def test_a_node_is_kept_if_its_pods_cannot_move_or_must_not(obstacle):
    cluster = await start_cluster()
    for name in ("lab-1", "lab-3"):
        spec = cluster.api.nodes[name]["spec"]
        spec["unschedulable"] = obstacle == "cordoned"
        if obstacle == "tainted":
            spec["taints"].append({"key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule"})
    if obstacle == "opt-out":
        cluster.api.nodes[NODE]["metadata"]["annotations"][OPT_OUT_ANNOTATION] = "true"
    elif obstacle == "not ready":
        cluster.api.set_condition(NODE, {"type": "Ready", "status": "False"})
    elif obstacle == "older edition":
        change_assignment(cluster, files=tuple(set(cluster.assignments[NODE].files) - {SWITCH_FILE}))
    elif obstacle == "restoring":
        change_assignment(cluster, stopped=("kube-controller-manager",))
    cluster.broken = {NODE}
    await cluster.run(300)
    assert (cluster.ever_excluded, cluster.api.deleted) == (set(), [])


async def test_only_pods_that_a_controller_recreates_elsewhere_are_deleted():
    cluster = await start_cluster()
    api = cluster.api
    api.add_pod("database", NODE, "StatefulSet")
    api.add_pod("operated", NODE, "Cluster", tolerations=[{"key": "node.kubernetes.io/not-ready"}])
    for owner in ("", "DaemonSet", "Node", "Job"):
        api.add_pod(f"owned-by-{owner}", NODE, owner)
    api.add_pod("host", NODE, hostNetwork=True)
    api.add_pod("finished", NODE, phase="Failed")
    api.add_pod("tolerant", NODE, tolerations=[{"key": TAINT_KEY, "operator": "Exists"}])
    api.add_pod("tolerates-all", NODE, tolerations=[{"operator": "Exists"}])
    await exclude_node(cluster)
    assert sorted(api.deleted) == ["database", "operated", f"site-{NODE}"]


async def test_a_rejected_deletion_is_repeated_but_a_returning_pod_stays():
    cluster = await start_cluster()
    cluster.api.add_pod("pinned", NODE)
    cluster.api.protected = {f"site-{NODE}"}
    await exclude_node(cluster)
    cluster.api.add_pod("pinned-again", NODE)
    cluster.api.protected = set()
    await cluster.run(120)
    assert cluster.api.deleted == ["pinned", f"site-{NODE}"]


async def test_an_exclusion_outlasts_restarts_of_flannel_the_agent_and_a_witness():
    cluster = await start_cluster()
    await exclude_node(cluster)
    await cluster.run(100)
    cluster.api.set_condition(NODE, FLANNEL_IS_UP)
    cluster.api.add_pod("scheduled-meanwhile", NODE)
    await cluster.run(10)
    assert "scheduled-meanwhile" in cluster.api.deleted
    cluster.restart_agent(NODE)
    await cluster.run(100)
    cluster.stopped = {"lab-3"}
    cluster.api.set_condition("lab-3", {"type": "Ready", "status": "Unknown"})
    await cluster.run(200)
    assert (cluster.excluded, cluster.events) == ({NODE}, ["node-excluded"])


async def test_an_excluded_node_returns_if_no_other_node_is_left():
    cluster = await start_cluster()
    await exclude_node(cluster)
    for name in ("lab-1", "lab-3"):
        cluster.api.set_condition(name, {"type": "Ready", "status": "Unknown"})
    await cluster.run(70)
    assert cluster.excluded == set()


async def test_an_exclusion_from_an_etcd_snapshot_is_removed_and_deletes_no_pod():
    cluster = await start_cluster()
    await exclude_node(cluster)
    snapshot = deepcopy(cluster.api.nodes)
    cluster.broken = set()
    await cluster.run(100)
    cluster.api.add_pod("new", NODE)
    cluster.api.nodes = snapshot
    await cluster.run(40)
    assert (cluster.excluded, list_marks(cluster)) == (set(), [])
    assert "new" in cluster.api.pods


async def test_a_rollback_to_an_older_edition_ends_an_exclusion():
    cluster = await start_cluster()
    await exclude_node(cluster)
    change_assignment(cluster, files=())
    await cluster.run(40)
    assert cluster.excluded == set()
