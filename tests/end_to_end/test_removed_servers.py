"""A running server leaves its cluster and the fleet. Its pods move, and only Fairlead's own data is removed.

The tests share one cluster and run in order.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from functools import partial

import pytest

from fairlead_cli.lab.names import Lab
from fairlead_controller.api.dependencies import get_agent_image
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.labs import run_bare_servers
from fairlead_testing.lab.leftovers import find_leftovers
from fairlead_testing.lab.node_pods import find_broken_connections
from fairlead_testing.lab.workloads import eventually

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
CLAIM = "default/data-db-0"


DATABASE = """\
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      nodeSelector: {kubernetes.io/hostname: NODE}
      tolerations: [{key: node-role.kubernetes.io/control-plane, operator: Exists}]
      containers: [{name: nginx, image: nginx, volumeMounts: [{name: data, mountPath: /data}]}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
"""


@pytest.fixture(scope="module")
def servers() -> Iterator[LabCluster]:
    with run_bare_servers(Lab("removed", 2)) as bare_servers:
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


def locate_pod(servers: LabCluster, app: str) -> tuple[str, str]:
    """Return the node and the UID of an app's only pod."""
    [pod] = json.loads(servers.kubectl("get", "pods", "-l", f"app={app}", "-o", "json"))["items"]
    return pod["spec"]["nodeName"], pod["metadata"]["uid"]


def test_running_server_is_removed_cleanly_and_rejoins(servers: LabCluster) -> None:
    control_plane, worker = servers.nodes
    servers.join()
    servers.shell(worker, CREATE_FOREIGN_SCRIPT)
    servers.apply()
    for manifest in (
        build_workload("DaemonSet", "resident"),
        build_workload("Deployment", "db", replicas=1),
        build_disruption_budget("db"),
    ):
        servers.kubectl("create", "-f", "-", stdin=json.dumps(manifest))
    servers.kubectl("rollout", "status", "daemonset/resident", "deployment/db", "--timeout=120s")
    resident_node, resident_uid = locate_pod(servers, "resident")
    assert (resident_node, locate_pod(servers, "db")[0]) == (worker, worker)
    volume = f"/var/lib/kubelet/pods/{resident_uid}/volumes/kubernetes.io~empty-dir/data"
    servers.shell(worker, f"VOLUME={volume}\n{MOUNT_FOREIGN_SCRIPT}")
    foreign_state = servers.shell(worker, SHOW_FOREIGN_SCRIPT)

    blocked = servers.fairlead("node", "remove", worker, "--yes", worker, "--deadline", "15s")
    assert not blocked.ok
    assert "the disruption budget db needs 1 healthy pods" in blocked.errors
    assert locate_pod(servers, "db")[0] == worker, "the pod must keep running"
    assert "canceled" in servers.fairlead("node", "uncordon", worker).output

    servers.kubectl("delete", "poddisruptionbudget", "db")
    servers.run("node", "drain", worker)
    removed = servers.fairlead("node", "remove", worker, "--yes", worker)
    assert removed.ok, removed.output + removed.errors
    assert find_leftovers(partial(servers.shell, worker), FOREIGN_NAMES) == []
    assert servers.shell(worker, SHOW_FOREIGN_SCRIPT) == foreign_state
    assert [node["name"] for node in servers.json("node", "ls")] == [f"nodes/{control_plane}"]
    eventually(lambda: locate_pod(servers, "db")[0] == control_plane, "the pod is rescheduled")

    assert "fairlead fleet uninstall" in removed.output
    servers.shell(worker, "docker rm -f fairlead-agent && rm -r /var/lib/fairlead/*")
    assert servers.shell(worker, "ls -A /var/lib/fairlead") == ""
    servers.join(worker)
    servers.apply()
    assert find_broken_connections(servers) == []


def start_database(servers: LabCluster, node: str) -> str:
    """Start a pod with a local volume on the node, and return the volume's directory."""
    servers.kubectl("create", "-f", "-", stdin=DATABASE.replace("NODE", node))
    servers.kubectl("rollout", "status", "statefulset/db", "--timeout=180s")
    servers.kubectl("exec", "db-0", "--", "touch", "/data/orders")
    volume = servers.kubectl("get", "pvc", "data-db-0", "-o=jsonpath={.spec.volumeName}")
    return servers.kubectl("get", "pv", volume, "-o=jsonpath={.spec.local.path}")


def test_drain_and_remove_name_a_local_volume_and_keep_its_data(servers: LabCluster) -> None:
    node = servers.nodes[-1]
    servers.kubectl("delete", "deployment/db")
    directory = start_database(servers, node)

    drained = servers.fairlead("node", "drain", node)
    assert drained.ok, drained.errors
    assert all(expected in drained.errors for expected in ("default/db-0", CLAIM, directory))

    removed = servers.fairlead("node", "remove", node, "--yes", node)
    assert removed.ok, removed.errors
    assert all(expected in text for expected in (CLAIM, directory) for text in (removed.errors, removed.output))
    assert servers.shell(node, f"ls {directory}").strip() == "orders"
