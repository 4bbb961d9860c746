"""The agent restarts a flannel that has missed another node."""

import json
from functools import partial
from ipaddress import ip_address
from unittest.mock import AsyncMock, Mock

import pytest

from fairlead_agent.components.probes import has_flannel_lease
from fairlead_agent.host.forwarding import SUBNET_FILE
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.machine.view import ContainerHealth, PersistentState, View
from fairlead_agent.pod_network.repair import reconciler
from fairlead_agent.pod_network.repair.state import NetworkState
from fairlead_agent.runtime.port import Container, ContainerStatus
from fairlead_testing.planner.world import World, build_cluster, build_node

UNREGISTERED = {"metadata": {"uid": "1"}, "spec": {"podCIDR": "10.244.2.0/24"}}
REGISTERED = {**UNREGISTERED, "metadata": {"uid": "1", "annotations": {"flannel.alpha.coreos.com/backend-data": "{}"}}}


def build_healthy_view():
    world = World(tuple(build_node(number, asks_questions=True) for number in (1, 2, 3)), build_cluster(workers={}))
    world.run()
    assignment = world.assignments["id-lab-1"]
    containers = {
        task.container_name: Container(
            task.component, task.container_name, "lab", task.component, task.hash, task.image, ContainerStatus.RUNNING
        )
        for task in assignment.tasks
    }
    health = {task.component: ContainerHealth(0, 0, 0, healthy=True) for task in assignment.tasks}
    return View(PersistentState(assignment), containers=containers, health=health)


@pytest.mark.parametrize(
    ("peers", "status", "node", "restarts"),
    [
        (["10.244.1.0"], 200, REGISTERED, ["flannel"]),
        (["10.244.1.0"], 200, UNREGISTERED, []),
        (["10.244.1.0"], 404, {}, []),
        (["10.244.1.0", "10.244.2.0"], 200, REGISTERED, []),
    ],
    ids=["missed", "still joining", "no Node", "complete"],
)
async def test_flannel_is_restarted_only_for_a_registered_node(tmp_path, monkeypatch, peers, status, node, restarts):
    paths = HostPaths(str(tmp_path))
    paths.resolve(SUBNET_FILE).parent.mkdir(parents=True)
    paths.resolve(SUBNET_FILE).write_text("FLANNEL_NETWORK=10.244.0.0/16\nFLANNEL_SUBNET=10.244.0.1/24\n")
    state = NetworkState(4, peers=frozenset(map(ip_address, peers)))
    monkeypatch.setattr(reconciler, "read_network_state", AsyncMock(return_value=state))
    monkeypatch.setattr(reconciler, "find_faults", lambda *_: ())
    machine = Mock(view=build_healthy_view())
    calls = Mock(request=AsyncMock(return_value=(status, json.dumps(node))))
    repair = reconciler.PodNetworkRepair(paths, machine, None, has_lease=partial(has_flannel_lease, calls))
    for now in range(0, 60, 10):
        await repair.reconcile(now)
    assert [call.args[0].container_id for call in machine.request_restart.call_args_list] == restarts
    assert {call.args[1] for call in calls.request.call_args_list} <= {"/api/v1/nodes/lab-3"}
