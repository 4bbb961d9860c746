"""Running and destroyed servers leave their cluster and the fleet, and new servers reuse their names.

The pods of a running server move, and only Fairlead's own files and containers are removed.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from functools import partial

import pytest

from fairlead_cli.bringup.wait import wait_until
from fairlead_controller.api.dependencies import get_agent_image
from fairlead_testing.lab.bare_servers import BareServers, run_bare_servers
from fairlead_testing.lab.leftovers import find_leftovers

REMOVE_TIMEOUT_SECONDS = 300.0
# No node can be forgotten during the first minute after the controller starts.
FORGET_TIMEOUT_SECONDS = 90.0
FOREIGN_NAMES = ("mine", "99-mine.conflist")
CREATE_FOREIGN_SCRIPT = f"""\
docker run -d --name mine --restart always --entrypoint sleep {get_agent_image()} infinity
iptables -N MINE
iptables -A MINE -s 192.0.2.9 -j DROP
iptables -I INPUT -j MINE
mkdir -p /srv/mine && echo precious > /srv/mine/file
"""
MOUNT_FOREIGN_SCRIPT = """\
echo '{"cniVersion": "1.0.0", "name": "mine", "plugins": []}' > /etc/cni/net.d/99-mine.conflist
mkdir "$VOLUME/mine"
mount --bind /srv/mine "$VOLUME/mine"
"""
SHOW_FOREIGN_SCRIPT = """\
docker inspect -f '{{.Id}} {{.State.StartedAt}}' mine
iptables -S MINE
iptables -S INPUT | grep MINE
cat /srv/mine/file /etc/cni/net.d/99-mine.conflist
"""


@pytest.fixture(scope="module")
def servers() -> Iterator[BareServers]:
    """Two servers, which the last test destroys."""
    with run_bare_servers("removed") as bare_servers:
        yield bare_servers


def build_workload(kind: str, name: str, **spec: object) -> dict[str, object]:
    """Build a workload of nginx pods with an emptyDir volume."""
    containers = [{"name": "nginx", "image": "nginx", "volumeMounts": [{"name": "data", "mountPath": "/data"}]}]
    pod = {"containers": containers, "volumes": [{"name": "data", "emptyDir": {}}]}
    template = {"metadata": {"labels": {"app": name}}, "spec": pod}
    content = {"selector": {"matchLabels": {"app": name}}, "template": template, **spec}
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": content}


def build_disruption_budget(name: str) -> dict[str, object]:
    """Build a PodDisruptionBudget that blocks the eviction of an app's only pod."""
    content = {"minAvailable": 1, "selector": {"matchLabels": {"app": name}}}
    return {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": name}, "spec": content}


def locate_pod(servers: BareServers, app: str) -> tuple[str, str]:
    """Return the node and the UID of an app's only pod."""
    [pod] = json.loads(servers.kubectl("get", "pods", "-l", f"app={app}", "-o", "json"))["items"]
    return pod["spec"]["nodeName"], pod["metadata"]["uid"]


def test_running_server_is_removed_cleanly_and_rejoins(servers: BareServers) -> None:
    control_plane, worker = servers.nodes
    servers.join()
    servers.shell(worker, CREATE_FOREIGN_SCRIPT)
    assert servers.apply().ok
    for manifest in (
        build_workload("DaemonSet", "resident"),
        build_workload("Deployment", "db", replicas=1),
        build_disruption_budget("db"),
    ):
        servers.kubectl("create", "-f", "-", stdin=json.dumps(manifest))
    servers.kubectl("rollout", "status", "daemonset/resident", "deployment/db", "--timeout=120s", timeout=130)
    resident_node, resident_uid = locate_pod(servers, "resident")
    assert (resident_node, locate_pod(servers, "db")[0]) == (worker, worker)
    volume = f"/var/lib/kubelet/pods/{resident_uid}/volumes/kubernetes.io~empty-dir/data"
    servers.shell(worker, f"VOLUME={volume}\n{MOUNT_FOREIGN_SCRIPT}")
    foreign_state = servers.shell(worker, SHOW_FOREIGN_SCRIPT)

    blocked = servers.fairlead(
        "node", "remove", worker, "--yes", worker, "--deadline", "15s", timeout=REMOVE_TIMEOUT_SECONDS
    )
    assert not blocked.ok
    assert "the disruption budget db needs 1 healthy pods" in blocked.errors
    assert locate_pod(servers, "db")[0] == worker, "the pod must keep running"
    assert "canceled" in servers.fairlead("node", "uncordon", worker).output

    servers.kubectl("delete", "poddisruptionbudget", "db")
    drained = servers.fairlead("node", "drain", worker, timeout=REMOVE_TIMEOUT_SECONDS)
    assert drained.ok, drained.errors
    removed = servers.fairlead("node", "remove", worker, "--yes", worker, timeout=REMOVE_TIMEOUT_SECONDS)
    assert removed.ok, removed.output + removed.errors
    assert find_leftovers(partial(servers.shell, worker), FOREIGN_NAMES) == []
    assert servers.shell(worker, SHOW_FOREIGN_SCRIPT) == foreign_state
    assert [node["name"] for node in servers.json("node", "ls")] == [f"nodes/{control_plane}"]
    wait_until(
        lambda: locate_pod(servers, "db")[0] == control_plane,
        description="the pod is rescheduled",
        timeout=60,
        advice=lambda: "",
    )

    assert "fairlead uninstall" in removed.output
    servers.shell(worker, "docker rm -f fairlead-agent && rm -r /var/lib/fairlead/*")
    assert servers.shell(worker, "ls -A /var/lib/fairlead") == ""
    servers.join(worker)
    assert servers.apply().ok
    assert servers.find_broken_connections() == []


def forget_node(servers: BareServers, node: str) -> None:
    wait_until(
        lambda: servers.fairlead("node", "forget", node, "--yes", node).ok,
        description=f"{node} is forgotten",
        timeout=FORGET_TIMEOUT_SECONDS,
        advice=lambda: servers.fairlead("node", "forget", node, "--yes", node).errors,
        period=3.0,
    )


def list_kubernetes_nodes(servers: BareServers) -> set[str]:
    return set(servers.kubectl("get", "nodes", "-o=jsonpath={.items[*].metadata.name}").split())


def test_destroyed_servers_are_forgotten_and_replaced(servers: BareServers) -> None:
    control_plane, worker = servers.nodes
    servers.join()
    assert servers.apply().ok
    assert list_kubernetes_nodes(servers) == {control_plane, worker}

    servers.destroy_server(worker)
    forget_node(servers, worker)
    wait_until(
        lambda: list_kubernetes_nodes(servers) == {control_plane},
        description="the worker's Node is deleted",
        timeout=30,
        advice=lambda: "",
    )
    assert servers.apply().ok, "apply must not wait for the forgotten node"

    servers.recreate_destroyed_servers()
    servers.join(worker)
    assert servers.apply().ok
    assert servers.find_broken_connections() == []

    for node in (worker, control_plane):
        servers.destroy_server(node)
    refused = servers.fairlead("node", "forget", control_plane, "--yes", control_plane)
    name = servers.lab.name
    assert not refused.ok
    assert f"cluster delete {name} --no-wait" in refused.errors
    assert servers.fairlead("cluster", "delete", name, "--yes", name, "--no-wait").ok
    for node in (worker, control_plane):
        forget_node(servers, node)
    wait_until(
        lambda: servers.json("cluster", "ls") == [], description="the cluster is deleted", timeout=30, advice=lambda: ""
    )
    assert servers.json("node", "ls") == []
