"""A server with local volumes loses power, and `fairlead volume restore --missing` restores them on other nodes."""

import pytest

from fairlead_cli.lab import servers
from fairlead_cli.lab.host import docker
from fairlead_testing.lab.systemd_servers import cut_power
from fairlead_testing.lab.volume_lab import VOLUMES_DIRECTORY, add_claim, change_volumes, start_on_node
from fairlead_testing.lab.workloads import build_pod, build_stateful_set, eventually

FILL = "for directory in /data /wal; do [ ! -d $directory ] || head -c 2M /dev/urandom >$directory/payload; done"
CHECKSUMS = "cksum /*/payload"


@pytest.fixture
def worker(lab):
    """The node to lose. It rejoins first if an earlier test has lost it."""
    node = lab.nodes[-1]
    if not docker.is_running(node):
        rejoin(lab, node)
    return node


def lose(lab, node):
    cut_power(node)
    eventually(lambda: not lab.is_agent_connected(node), f"{node} is disconnected")
    eventually(lambda: lab.fairlead("node", "forget", node, "--dry-run").ok, f"{node} can no longer reconnect")
    lab.run("node", "forget", node, "--yes", node)


def rejoin(lab, node):
    """Return a forgotten server to the fleet with its disk, as docs/reference/nodes.md describes."""
    servers.start_server(node)
    lab.join(node)
    lab.run("fleet", "confirm", "--yes")
    eventually(lambda: lab.kubectl.try_run("wait", "--for=condition=Ready", f"node/{node}").ok, f"{node} is Ready")
    lab.wait_until_ready()


def build_replicas(name, replicas, **options):
    stateful_set = build_stateful_set(name, script="exec sleep infinity", **options)
    stateful_set["spec"] |= {"replicas": replicas, "podManagementPolicy": "Parallel"}
    return stateful_set


def build_anti_affinity(app):
    term = {"labelSelector": {"matchLabels": {"app": app}}, "topologyKey": "kubernetes.io/hostname"}
    return {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}


def test_etcd_restore_does_not_revive_the_outdated_copy_of_a_rejoined_server(lab, worker):
    script = "echo started >>/data/starts; exec sleep infinity"
    start_on_node(lab, worker, build_stateful_set("ledger", script=script))
    lab.kubectl.run_in("ledger-0", "echo older >/data/rows; sync --file-system /data")
    volume = lab.get("pvc", "data-ledger-0")["spec"]["volumeName"]
    change_volumes(lab, "backup", "default/data-ledger-0")
    snapshot = lab.create_snapshot()

    lose(lab, worker)
    change_volumes(lab, "restore", "--missing")
    lab.kubectl.run_when_started("ledger-0", "echo newer >>/data/rows")
    rejoin(lab, worker)
    lab.run("snapshot", "restore", snapshot, "--volumes", "--yes", lab.name)

    assert lab.kubectl.run_when_started("ledger-0", "cat /data/rows").split() == ["older", "newer"]
    # The outdated copy is kept, because it can have writes from after its backup. No pod has used it again.
    read_outdated = f"find {VOLUMES_DIRECTORY} -path '*{volume}*/starts' -exec cat {{}} +"
    assert lab.shell(worker, read_outdated).split() == ["started"]
    lab.run("snapshot", "confirm", lab.name)

    change_volumes(lab, "confirm", "default/data-ledger-0")
    assert lab.shell(worker, read_outdated) == ""
    assert lab.kubectl.run_in("ledger-0", "cat /data/rows").split() == ["older", "newer"]


def test_one_command_restores_thirty_claims_where_their_pods_can_run(lab, worker):
    survivors = lab.nodes[:-1]
    lab.kubectl.apply_objects(*(build_pod(node, node) for node in survivors))
    start_on_node(
        lab,
        worker,
        add_claim(build_replicas("pair", 10), "wal"),
        build_replicas("single", 4),
        *(build_replicas(f"avoids-{node}", 3, affinity=build_anti_affinity(node)) for node in survivors),
    )
    pods = [pod["metadata"]["name"] for pod in lab.get("pods", f"--field-selector=spec.nodeName={worker}")["items"]]
    checksums = {pod: lab.kubectl.run_in(pod, f"{FILL}; {CHECKSUMS}") for pod in pods}
    assert len(change_volumes(lab, "backup", "--all")) == 30

    lose(lab, worker)
    restores = change_volumes(lab, "restore", "--missing")

    assert [item["phase"] for item in restores] == ["succeeded"] * 30
    # A pod starts only if all its volumes are on one node that its anti-affinity allows.
    assert {pod: lab.kubectl.run_when_started(pod, CHECKSUMS) for pod in pods} == checksums
    assert change_volumes(lab, "restore", "--missing") == []
