"""`fairlead node label`, and applying a spec with node pools."""

from __future__ import annotations

import json
from dataclasses import replace
from io import StringIO
from pathlib import Path
from typing import Any

import grpc
import pytest

from fairlead.api.v1 import nodes_pb2, nodes_pb2_grpc
from fairlead_controller.model.node import Node
from fairlead_controller.model.rolling_operation import RebootSettings
from fairlead_controller.plan.operations.reboot import start_reboot
from fairlead_testing.controller.api_server import (
    ThreadedServer,
    open_user_channel,
    run_api_server,
    run_responsive_agent,
)
from fairlead_testing.controller.cli_runner import Run
from fairlead_testing.controller.cluster_client import SPEC, AdminClient
from fairlead_testing.controller.fake_agent import FakeAgent
from fairlead_testing.controller.operation_state import set_operation_state
from fairlead_testing.planner.cluster_objects import HOSTNAME, build_node, build_pod, build_selector, build_volume
from fairlead_testing.planner.preflight import build_inspection
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.grpc_status import from_rpc_error
from fairlead_wire.protocol.inspection import Listener
from fairlead_wire.reasons import Reason

pytestmark = pytest.mark.slow

POOLS = """\
  workers: {match: {tier: web}}
  pools:
    gpu: {match: {gpu: a100}, taints: [{key: dedicated, effect: NoExecute}]}
"""


def upgrade_agent(beside: ThreadedServer, name: str, *capabilities: Capability) -> None:
    node: Node | None = beside.store(lambda repositories: repositories.nodes.get_by_name(name))
    assert node is not None
    upgraded = replace(node, facts=replace(node.facts, capabilities=(Capability.NODE_POOLS, *capabilities)))
    beside.store(lambda repositories: repositories.nodes.put(upgraded))


def get_node(fairlead: Run, name: str) -> Any:
    return json.loads(fairlead("node", "show", name, "-o", "json").out)


@pytest.fixture
def control_plane(beside: ThreadedServer, fairlead: Run, spec: Path) -> FakeAgent:
    """Cluster lab has the control plane node lab-1, the worker web-1, and the empty pool gpu."""
    agent = beside.agent("lab-1", wanted_cluster="lab")
    beside.agent("web-1", labels=(("tier", "web"),))
    upgrade_agent(beside, "lab-1")
    spec.write_text(spec.read_text() + POOLS)
    assert fairlead("apply", "-f", str(spec)).code == 0
    return agent


def test_pools_are_refused_until_the_control_plane_agent_is_upgraded(
    beside: ThreadedServer, fairlead: Run, spec: Path
) -> None:
    beside.agent("lab-1", wanted_cluster="lab")
    beside.agent("gpu-1", labels=(("gpu", "a100"),))
    spec.write_text(spec.read_text() + POOLS)
    fairlead("plan", "-f", str(spec)).expect_error("lab-1", "too old")
    upgrade_agent(beside, "lab-1")
    assert "gpu-1: join pool gpu, add taint dedicated:NoExecute" in fairlead("plan", "-f", str(spec)).out


@pytest.mark.usefixtures("control_plane")
def test_labels_that_move_nothing_need_no_confirmation(fairlead: Run) -> None:
    result = fairlead("node", "label", "web-1", "zone=a", "rack=1")
    assert (result.code, "topology.kubernetes.io/zone=a" in result.out) == (0, True), result
    assert fairlead("node", "label", "web-1", "rack-").code == 0
    assert get_node(fairlead, "web-1")["labels"] == {"tier": "web", "zone": "a"}
    assert "unchanged" in fairlead("node", "label", "web-1", "rack-").out
    assert fairlead("events").out.count("Changed the labels of node web-1") == 2


@pytest.mark.usefixtures("control_plane")
def test_invalid_labels_are_rejected(fairlead: Run) -> None:
    fairlead("node", "label", "web-1", "rack").expect_error("rack=VALUE")
    fairlead("node", "label", "web-1", "rack=a b").expect_error("rack=a b")
    fairlead("node", "label", "web-1", "rack=1", "rack-").expect_error("rack")
    fairlead("node", "label", "web-1", "rack=1", "rack=2").expect_error("rack")
    fairlead("node", "label", "web-9", "rack=1").expect_error("'web-9' not found")


@pytest.mark.usefixtures("control_plane")
def test_pool_change_requires_confirmation(fairlead: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    assert "pool gpu" in fairlead("node", "label", "web-1", "gpu=a100", "--dry-run").out
    monkeypatch.setattr("sys.stdin", StringIO("no\n"))
    declined = fairlead("node", "label", "web-1", "gpu=a100")
    declined.expect_error("not confirmed")
    assert "evicts" in declined.err
    assert not get_node(fairlead, "web-1").get("pool")
    result = fairlead("node", "label", "web-1", "gpu=a100", "--yes", "web-1", "-o", "json")
    assert json.loads(result.out)["node"]["pool"] == "gpu", result
    assert " gpu " in fairlead("node", "ls", "-o", "wide").out


def test_runtime_change_names_the_pods_that_lose_data(
    beside: ThreadedServer, fairlead: Run, spec: Path, control_plane: FakeAgent, monkeypatch: pytest.MonkeyPatch
) -> None:
    upgrade_agent(beside, "lab-1", Capability.UPGRADE_REVIEW, Capability.REHEARSAL)
    upgrade_agent(beside, "web-1", Capability.CONTAINERD)
    spec.write_text(spec.read_text() + "    new: {match: {cri: new}, runtime: containerd}\n")
    assert fairlead("apply", "-f", str(spec)).code == 0
    control_plane.objects["nodes"] = [build_node("lab-1"), build_node("web-1")]
    control_plane.objects["pods"] = [
        build_pod("bare", "web-1", owner=""),
        build_pod("cache", "web-1", volumes=[{"name": "data", "emptyDir": {}}]),
        build_pod("elsewhere", "lab-1", owner=""),
    ]
    command = ("node", "label", "web-1", "cri=new")
    monkeypatch.setattr("sys.stdin", StringIO("no\n"))
    for text in (fairlead(*command, "--dry-run").out, fairlead(*command).err):
        assert [f"shop/{name}" in text for name in ("bare", "cache", "elsewhere")] == [True, True, False], text
    assert "shop/" not in fairlead("node", "label", "web-1", "gpu=a100", "--dry-run").out
    monkeypatch.setattr("fairlead_controller.api.services.nodes.QUERY_TIMEOUT_SECONDS", 0)
    assert "Could not list" in fairlead(*command, "--dry-run").out


async def test_api_refuses_an_unconfirmed_move() -> None:
    async with (
        run_api_server() as server,
        run_responsive_agent(server, "lab-1", wanted_cluster="lab"),
        run_responsive_agent(server, "web-1"),
        open_user_channel(server) as channel,
    ):
        await AdminClient(channel).apply(f"{SPEC}  workers: {{match: {{tier: web}}}}\n")
        nodes = nodes_pb2_grpc.NodeServiceStub(channel)
        with pytest.raises(grpc.aio.AioRpcError) as error:
            await nodes.LabelNode(nodes_pb2.LabelNodeRequest(name="nodes/web-1", labels={"tier": "web"}))
        assert from_rpc_error(error.value).reason == Reason.PLAN_CHANGED
        assert not (await nodes.GetNode(nodes_pb2.GetNodeRequest(name="nodes/web-1"))).node.labels


def test_leaving_node_names_its_volumes_and_stays_in_the_fleet(fairlead: Run, control_plane: FakeAgent) -> None:
    volume = build_volume("db", build_selector(HOSTNAME, "web-1"), "data-db-0")
    control_plane.objects |= {"nodes": [build_node("lab-1"), build_node("web-1")], "persistentvolumes": [volume]}
    result = fairlead("node", "label", "web-1", "tier-", "--yes", "web-1")
    assert (result.code, "shop/data-db-0" in result.err, "shop/data-db-0" in result.out) == (0, True, True), result
    assert not get_node(fairlead, "web-1").get("cluster")


@pytest.mark.usefixtures("control_plane")
def test_joining_node_must_pass_the_preflight_checks(beside: ThreadedServer, fairlead: Run) -> None:
    listener = Listener("tcp", "0.0.0.0", 10250, "nginx (process 7)")
    beside.agent("gpu-1", inspection=build_inspection(hostname="gpu-1", listeners=(listener,)))
    command = ("node", "label", "gpu-1", "gpu=a100", "--yes", "gpu-1")
    assert fairlead(*command, "--dry-run").code == 1
    fairlead(*command).expect_error("10250", "`--skip-check ports`")
    assert not get_node(fairlead, "gpu-1").get("labels")
    assert fairlead(*command, "--skip-check", "ports").code == 0
    assert get_node(fairlead, "gpu-1")["pool"] == "gpu"


@pytest.mark.usefixtures("control_plane")
def test_labels_that_two_clusters_select_are_refused(beside: ThreadedServer, fairlead: Run, spec: Path) -> None:
    beside.agent("other-1", wanted_cluster="other")
    beside.agent("spare")
    text = spec.read_text().replace(POOLS, "  workers: {match: {tier: web}}\n")
    spec.write_text(text.replace("name: lab", "name: other"))
    assert fairlead("apply", "-f", str(spec)).code == 0
    fairlead("node", "label", "spare", "tier=web", "--yes", "spare").expect_error("lab and other")


@pytest.mark.usefixtures("control_plane")
def test_only_moves_are_refused_during_a_rolling_operation(beside: ThreadedServer, fairlead: Run) -> None:
    rolling = replace(start_reboot("r", RebootSettings(), 0.0), error="a node did not return")
    beside.store(lambda repositories: set_operation_state(repositories, "lab", rolling=rolling))
    fairlead("node", "label", "web-1", "gpu=a100", "--yes", "web-1").expect_error("not finished")
    assert fairlead("node", "label", "web-1", "rack=1").code == 0


@pytest.mark.usefixtures("control_plane")
def test_labels_wait_for_the_confirmation_of_a_restored_database(beside: ThreadedServer, fairlead: Run) -> None:
    fleet = beside.store(lambda repositories: repositories.fleets.get())
    assert fleet is not None
    beside.store(lambda repositories: repositories.fleets.put(replace(fleet, restored_at=1.0)))
    result = json.loads(fairlead("node", "label", "web-1", "tier-", "zone=a", "-o", "json").out)
    assert (result["node"]["labels"], result.get("operations") or []) == ({"zone": "a"}, [])
    assert get_node(fairlead, "web-1")["cluster"] == "clusters/lab"
