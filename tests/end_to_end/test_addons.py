"""The add-ons of the lab that `make lab` creates: volumes, load balancers, metrics, NetworkPolicies, ingress and
manifests.
"""

import json
import os
import re
import subprocess

import pytest
import yaml

from fairlead_cli.lab import kubectl, network, product_cli
from fairlead_cli.lab.host import docker
from fairlead_cli.shipped_files import ROOT
from fairlead_testing.lab.network_partition import isolate_nodes
from fairlead_testing.lab.workloads import (
    CONNECT,
    DNS_EGRESS_RULE,
    DROPPED,
    OPEN,
    RESOLVE_SCRIPT,
    build_http_route,
    build_ingress,
    build_network_policy,
    build_object,
    build_pod,
    build_pvc,
    build_service,
    eventually,
    fetch_page,
)

DEPLOY_GUIDE = ROOT / "docs/getting-started/quick-start.md"
ADDONS = ("localStorage", "metricsServer", "networkPolicies", "loadBalancer", "ingress")


@pytest.fixture(scope="module")
def me(lab):
    """A kubectl user whose namespace has a pod and its Service on each worker."""
    user = lab.kubectl.in_namespace("addons")
    user("create", "namespace", user.namespace)
    try:
        user.apply_objects(
            build_pod("two", "lab-2"), build_pod("three", "lab-3"), build_service("two"), build_service("three")
        )
        yield user
    finally:
        user("delete", "namespace", user.namespace)


def get_cluster_state(lab):
    [cluster] = json.loads(lab.fairlead("status", "-o", "json").output)["clusters"]
    return cluster["state"]


def wait_until_healthy(lab):
    eventually(lambda: lab.get_addon_states() == dict.fromkeys(ADDONS, "healthy"), "all add-ons are healthy")
    eventually(lambda: get_cluster_state(lab) == "ready", "the cluster is ready")


def test_kubectl_top_shows_all_nodes_and_pods(lab, me):
    wait_until_healthy(lab)
    eventually(lambda: len(re.findall(r"lab-\d +\d+m", me("top", "nodes"))) == 3, "all nodes have metrics")
    eventually(
        lambda: re.search(r"metrics-server\S+ +\d+m +\d+Mi", me.try_run("top", "pods", "-A").output),
        "pods have metrics",
    )


def test_deploy_an_app_guide_runs_as_written(lab, tmp_path):
    script = "".join(re.findall(r"```sh\n(.*?)```", DEPLOY_GUIDE.read_text(), re.DOTALL))
    [page_text] = re.findall(r"echo (.+) > /usr/share/nginx/html/index\.html", script)
    [blocked_text] = re.findall(r"\|\| echo (.+)", script)
    programs = (product_cli.find_executable("fairlead"), kubectl.require_kubectl(lab.lab))
    path = ":".join([*(str(program.parent) for program in programs), os.environ["PATH"]])
    env = {**os.environ, "PATH": path, "FAIRLEAD_CONTEXT": lab.name, "no_proxy": "*"}
    result = subprocess.run(
        ["bash", "-ec", script], cwd=tmp_path, env=env, capture_output=True, text=True, timeout=300, check=False
    )
    assert result.returncode == 0, result.stdout + result.stderr
    # The page is fetched through the Service and through the Ingress. The NetworkPolicy blocks one connection.
    lines = result.stdout.splitlines()
    assert [lines.count(text.strip("'\"")) for text in (page_text, blocked_text)] == [2, 1], result.stdout


def test_stateful_set_data_persists_until_its_pvc_is_deleted(lab, me):
    pod = build_pod("rows", script="echo row >> /data/rows; cat /data/rows; sleep infinity", claim="data")
    template, selector = {"metadata": pod["metadata"], "spec": pod["spec"]}, {"matchLabels": {"app": "rows"}}
    me.apply_objects(
        build_object(
            "StatefulSet",
            "rows",
            "apps/v1",
            selector=selector,
            template=template,
            volumeClaimTemplates=[build_pvc("data")],
        )
    )
    eventually(lambda: me.try_run("logs", "rows-0").output.split() == ["row"], "a row is written")
    me("delete", "pod", "rows-0")
    eventually(
        lambda: me.try_run("logs", "rows-0").output.split() == ["row", "row"], "the replacement pod reads the row"
    )
    node, list_volumes = me.read("pod/rows-0", ".spec.nodeName"), "ls /opt/local-path-provisioner"
    assert "data-rows-0" in lab.shell(node, list_volumes)
    me("delete", "statefulset/rows", "pvc/data-rows-0")
    eventually(lambda: "data-rows-0" not in lab.shell(node, list_volumes), "the volume's directory is deleted")


def test_ingress_and_http_route_serve_their_hostnames(me):
    me.apply_objects(
        build_ingress("both", {"a.example.internal": "two", "b.example.internal": "three"}),
        build_http_route("two", "c.example.internal"),
    )
    address = me.get_ip_address("ingress/both")
    eventually(
        lambda: [fetch_page(address, f"{name}.example.internal") for name in "abcd"] == ["two", "three", "two", ""],
        "each hostname serves its page",
    )


def test_network_policy_with_dns_rule_is_enforced_from_first_packet(me):
    local_ip, remote_ip = me.get_ip_address("pod/two"), me.get_ip_address("pod/three")
    probes = {"near": CONNECT.format(local_ip, 80), "far": CONNECT.format(remote_ip, 80), "names": RESOLVE_SCRIPT}
    script = "".join(f'echo "{name}=$({probe})" & ' for name, probe in probes.items()) + "sleep infinity"
    to_three = {"to": [{"podSelector": {"matchLabels": {"app": "three"}}}]}
    me.apply_objects(
        build_network_policy("new", policyTypes=["Egress"], egress=[DNS_EGRESS_RULE, to_three]),
        build_pod("new", "lab-2", script),
    )
    eventually(lambda: len(me("logs", "new").split()) == len(probes), "all probes have finished")
    assert set(me("logs", "new").split()) == {f"near={DROPPED}", f"far={OPEN}", f"names={OPEN}"}
    me.apply_objects(build_network_policy("new", policyTypes=["Egress"]))
    eventually(lambda: me.run_in("new", RESOLVE_SCRIPT) == DROPPED, "DNS is blocked without the rule")
    me("delete", "networkpolicy", "new")
    eventually(lambda: me.connect("new", local_ip) == OPEN, "traffic is allowed without a policy")


def test_policy_rules_are_restored_and_enforced_without_their_daemon(lab, me):
    from_three = {"from": [{"podSelector": {"matchLabels": {"app": "three"}}}]}
    me.apply_objects(build_network_policy("closed", ingress=[from_three]), build_pod("closed", "lab-2"))
    closed_ip = me.get_ip_address("pod/closed")
    assert (me.connect("two", closed_ip), me.connect("three", closed_ip)) == (DROPPED, OPEN)
    lab.shell("lab-2", "iptables-nft -t mangle -F")  # A firewall reload does the same.
    eventually(lambda: me.connect("two", closed_ip) == DROPPED, "the rules are restored")
    lab.shell("lab-2", "docker pause fairlead-network-policies")
    try:
        assert (me.connect("two", closed_ip), me.connect("two", "three")) == (DROPPED, OPEN)
        eventually(
            lambda: lab.get_addon_states()["networkPolicies"].startswith("unhealthy on lab-2"),
            "the add-on is reported as unhealthy",
        )
    finally:
        lab.shell("lab-2", "docker unpause fairlead-network-policies || true")
    wait_until_healthy(lab)


def test_pod_cannot_spoof_its_source_address(lab, me):
    me.apply_objects(build_network_policy("liar", policyTypes=["Egress"]), build_pod("liar", "lab-2"))
    enter_pod = f"nsenter -n -t {lab.find_pod_process('liar', me.namespace)}"
    spoofed_ip, remote_ip = me.get_ip_address("pod/two"), me.get_ip_address("pod/three")
    spoof = f"ip address add {spoofed_ip}/32 dev lo; ip route change $(ip route show default) src {spoofed_ip}"
    lab.shell("lab-2", f"{enter_pod} bash -ec '{spoof}; echo > /dev/udp/{remote_ip}/7002'")
    me.run_in("two", f"echo > /dev/udp/{remote_ip}/7003")
    connections = lab.shell("lab-3", f"docker exec fairlead-agent conntrack -L -p udp -d {remote_ip}")
    assert re.findall(r"dport=(700\d) ", connections) == ["7003"]


def test_policy_is_enforced_before_pods_start_after_boot_without_agent(lab, me):
    connect_to_kubelet = CONNECT.format(network.require_addresses(lab.lab).get_server_address(1), 10250)
    me.apply_objects(
        build_network_policy("early", policyTypes=["Egress"]),
        build_pod("early", "lab-2", f"{connect_to_kubelet}; sleep infinity"),
    )
    lab.shell("lab-2", "docker update --restart no fairlead-agent")
    try:
        docker.run("restart", "--time", "25", "lab-2", timeout=90)
        eventually(
            lambda: me.read("pod/early", ".status.containerStatuses[0].restartCount") != "0", "the pod has restarted"
        )
        assert eventually(
            lambda: re.findall(r"^\d+$", me.try_run("logs", "early").output), "the probe has finished"
        ) == [DROPPED]
    finally:
        lab.shell("lab-2", "docker update --restart always fairlead-agent && docker start fairlead-agent")
    wait_until_healthy(lab)


def test_manifests_are_applied_and_pruned_except_for_data(lab, me, tmp_path):
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "pin"}, "stringData": {"pin": "planted-4711"}}
    for name, document in {"secret": secret, "claim": build_pvc("kept")}.items():
        document["metadata"]["namespace"] = me.namespace
        (tmp_path / f"{name}.yaml").write_text(yaml.safe_dump(document))
    try:
        lab.apply(manifests=[str(tmp_path)])
        assert me("get", "secret/pin", "-o=go-template={{.data.pin | base64decode}}") == "planted-4711"
        data_files = [path for path in lab.lab.directory.rglob("*") if re.search(r"\.(db|db-wal|log)$", path.name)]
        assert {b"planted-4711" in path.read_bytes() for path in data_files} == {False}
        (tmp_path / "typo.yaml").write_text(yaml.safe_dump(build_service("typo", prots=[])))
        failed = lab.fairlead("apply", "-f", str(lab.write_spec(manifests=[str(tmp_path)])))
        assert (failed.code, ".spec.prots" in failed.errors) == (1, True)
    finally:
        lab.apply()
    assert me("get", "secret/pin", "pvc/kept", "--ignore-not-found", "-o=name") == "persistentvolumeclaim/kept"


def test_load_balancer_is_reachable_externally_and_fails_over(lab, me):
    me("label", "pod", "two", "three", "side=front")
    me.apply_objects(
        build_object(
            "Service",
            "front",
            type="LoadBalancer",
            externalTrafficPolicy="Local",
            selector={"side": "front"},
            ports=[{"port": 80}],
        )
    )
    address = me.get_ip_address("service/front")
    first_pod = eventually(lambda: fetch_page(address), "the load balancer responds")
    with isolate_nodes(me.read(f"pod/{first_pod}", ".spec.nodeName")):
        eventually(lambda: fetch_page(address) not in ("", first_pod), "the other node responds")
    wait_until_healthy(lab)


@pytest.fixture
def shared_disk(lab, tmp_path):
    """The shell command that mounts a shared file system.

    All nodes can mount it at once because they share a kernel.
    """
    image = tmp_path / "disk"
    subprocess.run(["mkfs.ext4", "-q", image, "32M"], check=True, timeout=30)
    device = subprocess.check_output(["losetup", "--find", "--show", image], text=True, timeout=30).strip()
    minor = device.removeprefix("/dev/loop")
    yield f"[ -e {device} ] || mknod {device} b 7 {minor}; mount --mkdir {device} /mnt/shared"
    lab.apply()
    for node in lab.nodes:
        docker.run_on_node(node, "umount --lazy /mnt/shared")
    subprocess.run(["losetup", "--detach", device], check=True, timeout=30)


def test_shared_volume_follows_its_pod_only_to_nodes_that_mount_it(lab, me, shared_disk):
    for node in ("lab-1", "lab-2"):
        lab.shell(node, f"{shared_disk} && touch /mnt/shared/.fairlead-shared")
    lab.run("apply", "--no-wait", "-f", str(lab.write_spec(addons={"sharedStorage": True})))
    eventually(
        lambda: re.search(r"on lab-3 .*\.fairlead-shared", lab.get_addon_states()["sharedStorage"]),
        "the add-on's status names the node",
    )
    me.apply_objects(
        build_pvc("files", mode="ReadWriteMany", storageClassName="shared"), build_pod("writer", "lab-2", claim="files")
    )
    me.run_in("writer", "echo row > /data/rows")
    reader = build_pod("reader", "lab-3", claim="files")
    me("apply", "-f", "-", stdin=json.dumps(reader))
    eventually(lambda: "is not a directory" in me("events", "--for=pod/reader"), "the pod fails to mount the volume")
    lab.shell("lab-3", shared_disk)
    me.apply_objects(reader)
    assert me.run_in("reader", "cat /data/rows") == "row"
    eventually(lambda: lab.get_addon_states()["sharedStorage"] == "healthy", "all nodes have the file system")
    me("delete", "pod/writer", "pod/reader", "pvc/files")
    eventually(lambda: "files" not in lab.shell(lab.node, "ls /mnt/shared"), "the PVC's directory is deleted")


def test_disabling_and_enabling_addons_loses_no_data_or_dns_queries(lab, me):
    script = f"echo row > /data/rows; while sleep 0.1; do {RESOLVE_SCRIPT}; done"
    me.apply_objects(
        build_pvc("stays"),
        build_pod("stays", "lab-2", script, claim="stays"),
        build_http_route("three", "d.example.internal"),
    )
    resource_types = (
        "namespaces,clusterroles,clusterrolebindings,crds,apiservices,storageclasses,ingressclasses,gatewayclasses"
    )
    try:
        lab.apply(addons=dict.fromkeys(ADDONS, False))
        owners_output = r"-o=jsonpath={.items[*].metadata.annotations.fairlead\.dev/owner}"
        eventually(
            lambda: not set(me("get", resource_types, owners_output).split()) & set(ADDONS), "their objects are gone"
        )
        assert "FENCE" not in lab.shell("lab-2", "iptables-nft-save")
        assert me.run_in("stays", "cat /data/rows") == "row"
    finally:
        lab.apply()
    assert set(me("logs", "stays").split()) == {OPEN}
    assert me.read("pod/stays", ".status.containerStatuses[0].restartCount") == "0"
    address = lab.kubectl.in_namespace("fairlead-ingress").get_ip_address("service/traefik")
    eventually(lambda: fetch_page(address, "d.example.internal") == "three", "the existing route is served again")
