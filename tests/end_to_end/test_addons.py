"""The add-ons of the default installation: volumes, metrics, NetworkPolicies and ingress, and also manifests."""

import json
import re
import shutil
import subprocess

import pytest
import yaml

from fairlead_testing.lab.systemd_servers import cut_power, power_on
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
    wait_for_value,
)

from .conftest import INSTALLED_LAB

ADDONS = ("localStorage", "metricsServer", "networkPolicies", "ingress")
HEALTHY_ADDONS = dict.fromkeys((*ADDONS, "acme"), "healthy")
CONTROLLER_DATABASE = "/var/lib/fairlead-controller/fairlead.db"
SSH_PORT = 22
FIRST, SECOND, THIRD = INSTALLED_LAB.nodes


@pytest.fixture(scope="module")
def me(admin):
    """kubectl in a namespace with a pod and its Service on the second and the third node."""
    user = admin.in_namespace("addons")
    user("create", "namespace", user.namespace)
    try:
        user.apply_objects(
            build_pod("two", SECOND), build_pod("three", THIRD), build_service("two"), build_service("three")
        )
        yield user
    finally:
        user("delete", "namespace", user.namespace, "--wait=false")


def wait_until_healthy(installed):
    eventually(lambda: installed.get_addon_states() == HEALTHY_ADDONS, "all add-ons are healthy")
    installed.wait_until_ready()


def test_kubectl_top_shows_all_nodes_and_pods(installed, me):
    assert installed.get_addon_states() == HEALTHY_ADDONS
    eventually(lambda: len(re.findall(r"-\d +\d+m", me.try_run("top", "nodes").output)) == 3, "all nodes have metrics")
    eventually(
        lambda: re.search(r"metrics-server\S+ +\d+m +\d+Mi", me.try_run("top", "pods", "-A").output),
        "pods have metrics",
    )


def test_stateful_set_data_persists_until_its_pvc_is_deleted(installed, me):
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
    assert "data-rows-0" in installed.shell(node, list_volumes)
    me("delete", "statefulset/rows", "pvc/data-rows-0")
    # The directory moves to a hidden one, where it can stay for a week.
    eventually(lambda: "data-rows-0" not in installed.shell(node, list_volumes), "the volume's directory is removed")


def test_ingress_and_http_route_serve_their_hostnames(installed, me):
    # Traefik prefers any matching Ingress to an HTTPRoute, and the Ingress of `start_app` matches every hostname.
    installed.kubectl("delete", "ingress/web", "--namespace=default", "--ignore-not-found")
    me.apply_objects(
        build_ingress("both", {"a.example.invalid": "two", "b.example.invalid": "three"}),
        build_http_route("two", "c.example.invalid"),
    )
    hosts = [f"{name}.example.invalid" for name in "abc"]
    wait_for_value(lambda: [fetch_page(installed.address(FIRST), host) for host in hosts], ["two", "three", "two"])
    assert fetch_page(installed.address(FIRST), "other.example.invalid") not in ("two", "three")


def test_network_policy_with_dns_rule_is_enforced_from_first_packet(me):
    local_ip, remote_ip = me.get_ip_address("pod/two"), me.get_ip_address("pod/three")
    probes = {"near": CONNECT.format(local_ip, 80), "far": CONNECT.format(remote_ip, 80), "names": RESOLVE_SCRIPT}
    script = "".join(f'echo "{name}=$({probe})" & ' for name, probe in probes.items()) + "sleep infinity"
    to_three = {"to": [{"podSelector": {"matchLabels": {"app": "three"}}}]}
    me.apply_objects(
        build_network_policy("new", policyTypes=["Egress"], egress=[DNS_EGRESS_RULE, to_three]),
        build_pod("new", SECOND, script),
    )
    eventually(lambda: len(me("logs", "new").split()) == len(probes), "all probes have finished")
    assert set(me("logs", "new").split()) == {f"near={DROPPED}", f"far={OPEN}", f"names={OPEN}"}
    me.apply_objects(build_network_policy("new", policyTypes=["Egress"]))
    eventually(lambda: me.run_in("new", RESOLVE_SCRIPT) == DROPPED, "DNS is blocked without the rule")
    me("delete", "networkpolicy", "new")
    eventually(lambda: me.connect("new", local_ip) == OPEN, "traffic is allowed without a policy")


def test_policy_rules_are_restored_and_enforced_without_their_daemon(installed, me):
    from_three = {"from": [{"podSelector": {"matchLabels": {"app": "three"}}}]}
    me.apply_objects(build_network_policy("closed", ingress=[from_three]), build_pod("closed", SECOND))
    closed_ip = me.get_ip_address("pod/closed")
    assert (me.connect("two", closed_ip), me.connect("three", closed_ip)) == (DROPPED, OPEN)
    installed.shell(SECOND, "iptables-nft -t mangle -F")  # A firewall reload does the same.
    eventually(lambda: me.connect("two", closed_ip) == DROPPED, "the rules are restored")
    installed.shell(SECOND, "docker pause fairlead-network-policies")
    try:
        assert (me.connect("two", closed_ip), me.connect("two", "three")) == (DROPPED, OPEN)
        eventually(
            lambda: installed.get_addon_states()["networkPolicies"].startswith(f"unhealthy on {SECOND}"),
            "the add-on is reported as unhealthy",
        )
    finally:
        installed.shell(SECOND, "docker unpause fairlead-network-policies || true")
    wait_until_healthy(installed)


def test_pod_cannot_spoof_its_source_address(installed, me):
    me.apply_objects(build_network_policy("liar", policyTypes=["Egress"]), build_pod("liar", SECOND))
    enter_pod = f"nsenter -n -t {installed.find_pod_process('liar', me.namespace)}"
    spoofed_ip, remote_ip = me.get_ip_address("pod/two"), me.get_ip_address("pod/three")
    spoof = f"ip address add {spoofed_ip}/32 dev lo; ip route change $(ip route show default) src {spoofed_ip}"
    installed.shell(SECOND, f"{enter_pod} bash -ec '{spoof}; echo > /dev/udp/{remote_ip}/7002'")
    me.run_in("two", f"echo > /dev/udp/{remote_ip}/7003")
    connections = installed.shell(THIRD, f"docker exec fairlead-agent conntrack -L -p udp -d {remote_ip}")
    assert re.findall(r"dport=(700\d) ", connections) == ["7003"]


def test_policy_is_enforced_before_pods_start_after_boot_without_agent(installed, me):
    """A power failure keeps the pod, which a graceful shutdown would terminate."""
    assert me.connect("two", installed.address(SECOND), SSH_PORT) == OPEN
    script = f"{CONNECT.format(installed.address(SECOND), SSH_PORT)}; sleep infinity"
    me.apply_objects(build_network_policy("early", policyTypes=["Egress"]), build_pod("early", SECOND, script))
    installed.shell(SECOND, "docker update --restart no fairlead-agent")
    try:
        cut_power(SECOND)
        power_on(SECOND)
        eventually(
            lambda: me.read("pod/early", ".status.containerStatuses[0].restartCount") != "0", "the pod has restarted"
        )
        results = eventually(lambda: re.findall(r"^\d+$", me.try_run("logs", "early").output), "the probe has finished")
        assert results == [DROPPED]
    finally:
        installed.shell(SECOND, "docker update --restart always fairlead-agent && docker start fairlead-agent")
    wait_until_healthy(installed)


def test_manifests_are_applied_and_pruned_except_for_data(installed, me):
    directory = installed.directory / "manifests"
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir()
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "pin"}, "stringData": {"pin": "planted-4711"}}
    for name, document in {"secret": secret, "claim": build_pvc("kept")}.items():
        document["metadata"]["namespace"] = me.namespace
        (directory / f"{name}.yaml").write_text(yaml.safe_dump(document))
    try:
        installed.apply(manifests=[str(directory)])
        assert me("get", "secret/pin", "-o=go-template={{.data.pin | base64decode}}") == "planted-4711"
        search = (
            f"{{ cat {CONTROLLER_DATABASE}*; docker logs fairlead-controller 2>&1; }} | grep -c planted-4711 || true"
        )
        assert installed.shell(FIRST, f"test -s {CONTROLLER_DATABASE}; {search}") == "0\n"
        (directory / "typo.yaml").write_text(yaml.safe_dump(build_service("typo", prots=[])))
        failed = installed.try_apply(manifests=[str(directory)])
        assert (failed.code, ".spec.prots" in failed.errors) == (1, True)
    finally:
        installed.apply()
    assert me("get", "secret/pin", "pvc/kept", "--ignore-not-found", "-o=name") == "persistentvolumeclaim/kept"


@pytest.fixture
def shared_disk(installed, tmp_path):
    """The shell command that mounts a shared file system.

    All nodes can mount it at once because they share a kernel.
    """
    image = tmp_path / "disk"
    subprocess.run(["mkfs.ext4", "-q", image, "32M"], check=True, timeout=30)
    device = subprocess.check_output(["losetup", "--find", "--show", image], text=True, timeout=30).strip()
    minor = device.removeprefix("/dev/loop")
    yield f"[ -e {device} ] || mknod {device} b 7 {minor}; mount --mkdir {device} /mnt/shared"
    installed.apply()
    for node in installed.nodes:
        installed.try_shell(node, "umount --lazy /mnt/shared")
    subprocess.run(["losetup", "--detach", device], check=True, timeout=30)


def test_shared_volume_follows_its_pod_only_to_nodes_that_mount_it(installed, me, shared_disk):
    for node in (FIRST, SECOND):
        installed.shell(node, f"{shared_disk} && touch /mnt/shared/.fairlead-shared")
    installed.apply("--no-wait", addons={"sharedStorage": True})
    eventually(
        lambda: re.search(rf"on {THIRD} .*\.fairlead-shared", installed.get_addon_states()["sharedStorage"]),
        "the add-on's status names the node",
    )
    me.apply_objects(
        build_pvc("files", mode="ReadWriteMany", storageClassName="shared"), build_pod("writer", SECOND, claim="files")
    )
    me.run_in("writer", "echo row > /data/rows")
    reader = build_pod("reader", THIRD, claim="files")
    me("apply", "-f", "-", stdin=json.dumps(reader))
    eventually(lambda: "is not a directory" in me("events", "--for=pod/reader"), "the pod fails to mount the volume")
    installed.shell(THIRD, shared_disk)
    me.apply_objects(reader)
    assert me.run_in("reader", "cat /data/rows") == "row"
    eventually(lambda: installed.get_addon_states()["sharedStorage"] == "healthy", "all nodes have the file system")
    me("delete", "pod/writer", "pod/reader", "pvc/files")
    eventually(
        lambda: "files" not in installed.shell(installed.node, "ls /mnt/shared"), "the PVC's directory is deleted"
    )


def test_disabling_and_enabling_addons_loses_no_data_or_dns_queries(installed, me):
    script = f"echo row > /data/rows; while sleep 0.1; do {RESOLVE_SCRIPT}; done"
    me.apply_objects(
        build_pvc("stays"),
        build_pod("stays", SECOND, script, claim="stays"),
        build_http_route("three", "d.example.invalid"),
    )
    resource_types = (
        "namespaces,clusterroles,clusterrolebindings,crds,apiservices,storageclasses,ingressclasses,gatewayclasses"
    )
    try:
        installed.apply(addons=dict.fromkeys(ADDONS, False))
        owners_output = r"-o=jsonpath={.items[*].metadata.annotations.fairlead\.dev/owner}"
        eventually(
            lambda: not set(me("get", resource_types, owners_output).split()) & set(ADDONS), "their objects are gone"
        )
        assert "FENCE" not in installed.shell(SECOND, "iptables-nft-save")
        assert me.run_in("stays", "cat /data/rows") == "row"
    finally:
        installed.apply()
    assert set(me("logs", "stays").split()) == {OPEN}
    assert me.read("pod/stays", ".status.containerStatuses[0].restartCount") == "0"
    address = installed.address(FIRST)
    eventually(lambda: fetch_page(address, "d.example.invalid") == "three", "the existing route is served again")
