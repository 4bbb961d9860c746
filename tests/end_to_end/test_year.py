"""One cluster lives through a year. After each step, no acknowledged record is missing and no removed access is back.

The cluster has three control plane nodes on containerd, a worker on Docker and a virtual IP (VIP).
Each test needs the previous ones.
The lab stores all state, so this command continues at the test that failed in its previous run:

    FAIRLEAD_KEEP_LABS=1 pytest tests/end_to_end/test_year.py -s --stepwise

If that test had completed its operation, select the later tests with `-k`. `make test-year` always starts a new lab.
"""

from __future__ import annotations

import shutil
from base64 import b64decode
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from fairlead_cli.bringup.processes import run_checked
from fairlead_cli.lab import network, product_cli
from fairlead_cli.lab.cluster import parse_ready_nodes
from fairlead_cli.lab.controller import process
from fairlead_cli.lab.host import docker
from fairlead_cli.shipped_files import SPEC
from fairlead_controller.plan import catalog, ports
from fairlead_testing.lab.busy_cluster import list_voting_members, read_kubeconfig_credentials, wait_until_ready
from fairlead_testing.lab.credentials import Credential, Endpoint
from fairlead_testing.lab.history_lab import (
    HistoryLab,
    build_admin_binding,
    build_stateful_set,
    resend,
    retry,
    run_history_lab,
)
from fairlead_testing.lab.pod_runtime import DOCKER_LABEL, DOCKER_POOLS
from fairlead_testing.lab.upgrade.upgrade_lab import NEW, OLD, UpgradeLab
from fairlead_testing.lab.workloads import eventually

pytestmark = pytest.mark.filterwarnings("ignore:subprocess .* is still running:ResourceWarning")

NAME, FORMER_ADMIN = "year", "contractor"
REPLACED, SECOND, THIRD, WORKER, SUCCESSOR = (f"{NAME}-{number}" for number in range(1, 6))
FIRST_NODES, LATER_NODES = (REPLACED, SECOND, THIRD, WORKER), (SECOND, THIRD, WORKER, SUCCESSOR)
SNAPSHOT_FILE, OLD_KUBECONFIG_FILE = "first-snapshot", "old-kubeconfig"
SCHEDULER_OPTIONS = {catalog.SCHEDULER: {"args": {"v": "1"}}}
RECORD_ADDRESS, KUBELET_PORT = "192.0.2.81", 10250
RECEIPTS = "/srv/receipts"
REVOCATION_SECONDS = 15
WRITE_RECORDS = """\
set -e
touch /data/records
while sleep 1; do
    record="$(($(wc -l < /data/records) + 1))-$RANDOM$RANDOM"
    echo "$record" >> /data/records
    sync /data/records
    echo "$record" >> /receipts/acknowledged
done"""
"""Acknowledges each record outside the volume. The random part keeps an empty volume from getting the same records."""


def build_writer() -> dict[str, Any]:
    """Build the app. It tolerates the control plane's taint, because a recovery can promote the worker."""
    return build_stateful_set(
        "writer",
        node=WORKER,
        script=WRITE_RECORDS.replace("$(", "$$("),  # Kubernetes expands `$(NAME)` in a command.
        container={"volumeMounts": [{"name": "receipts", "mountPath": "/receipts"}]},
        volumes=[{"name": "receipts", "hostPath": {"path": RECEIPTS}}],
        tolerations=[{"key": "node-role.kubernetes.io/control-plane", "operator": "Exists"}],
    )


def get_vip(lab: HistoryLab) -> str:
    return str(network.require_addresses(lab.lab).subnet[200])


def write_spec(lab: HistoryLab, *manifests: dict[str, Any], hosts: Sequence[str] = (), **settings: Any) -> Path:
    """Write the spec with the VIP, the app, further manifests, and DNS records for `hosts`."""
    zone = lab.lab.directory / "example.internal.zone"
    records = "".join(f"{host} IN A {RECORD_ADDRESS}\n" for host in hosts)
    zone.write_text((SPEC.parent / "zones" / zone.name).read_text() + records)
    return lab.write_spec(
        build_writer(),
        *manifests,
        controlPlane={"address": get_vip(lab)},
        pools=DOCKER_POOLS,
        dns={"zones": {"example.internal": str(zone)}},
        security={"podSecurity": {"enforce": "privileged"}},
        upgrades={"pauseBeforeFinalize": True},
        **settings,
    )


def list_control_planes(lab: HistoryLab) -> list[str]:
    return sorted(node["name"].removeprefix("nodes/") for node in lab.json("node", "ls") if "control" in node["role"])


def read_acknowledged(lab: HistoryLab) -> list[str]:
    return lab.shell(WORKER, f"cat {RECEIPTS}/acknowledged").split()


def read_credential(kubeconfig: Path) -> Credential:
    parts = read_kubeconfig_credentials(kubeconfig)
    return Credential(parts["certificate"] + parts["key"])


def create_config_map(lab: HistoryLab, name: str) -> None:
    resend(lambda: lab.kube.apply_objects({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}}))


def wait_for_new_record(lab: HistoryLab) -> None:
    count = len(read_acknowledged(lab))
    eventually(lambda: len(read_acknowledged(lab)) > count, "the app acknowledges another record")


def wait_for_host(lab: HistoryLab, host: str) -> None:
    assert RECORD_ADDRESS in retry(lambda: lab.kube.run_in("writer-0", f"getent hosts {host}.example.internal."))


def run_controller(lab: HistoryLab, *args: str) -> None:
    program = product_cli.find_executable("fairlead-controller")
    run_checked([program, *args, "--data", lab.lab.controller_data], timeout=120, advice="See its output")


def assert_awaits_approval(lab: HistoryLab, phase: str) -> None:
    operation = lab.run_json("rollout", "status", NAME)["operation"]
    assert [item["name"] for item in operation["phases"] if item["state"] == "running"] == [phase]
    assert operation["rolling"]["awaits_approval"], operation["rolling"]


def assert_settled(lab: HistoryLab, version: str, nodes: Sequence[str]) -> None:
    """Check that exactly these nodes are Ready at this version, with three etcd members and one holder of the VIP."""
    assert parse_ready_nodes(lab.kube("get", "nodes", "-o=json", "--request-timeout=10s"), version) == set(nodes)
    assert [item["metadata"]["name"] for item in lab.get("nodes")["items"]] == list(nodes)
    cluster = lab.get_cluster()
    assert (cluster["state"], cluster["kubernetes_version"]) == ("ready", version), cluster["concerns"]
    control_planes = list_control_planes(lab)
    assert len(control_planes) == 3
    assert list_voting_members(lab, control_planes[0]) == control_planes
    assert UpgradeLab(NAME).list_mismatches(version, nodes) == []
    assert len([node for node in nodes if f" {get_vip(lab)}/" in lab.shell(node, "ip -4 -oneline address show")]) == 1


def assert_no_data_is_missing(lab: HistoryLab) -> None:
    """Check that the app still writes, that its pod has every acknowledged record, and that a Secret is readable."""
    retry(lambda: lab.kube.run_in("writer-0", "getent hosts kubernetes.default.svc.cluster.local."), 360)
    wait_for_new_record(lab)
    acknowledged = read_acknowledged(lab)
    stored = set(retry(lambda: lab.kube.run_in("writer-0", "cat /data/records")).split())
    assert [record for record in acknowledged if record not in stored] == []
    assert b64decode(lab.kube.read("secret/password", ".data.value")) == b"example"
    print(f"The volume has all {len(acknowledged)} acknowledged records.")


def assert_no_access_has_returned(lab: HistoryLab) -> None:
    """Check the removed ClusterRoleBinding and, after the rotation, the old kubeconfig."""
    assert not resend(lambda: lab.has_access(FORMER_ADMIN))
    if not (old_kubeconfig := lab.lab.directory / OLD_KUBECONFIG_FILE).exists():
        return
    old, current = read_credential(old_kubeconfig), read_credential(lab.lab.kubeconfig)
    addresses = (get_vip(lab), *map(lab.address, list_control_planes(lab)))
    endpoints = [Endpoint(WORKER, address, ports.APISERVER, "/api/v1/nodes") for address in addresses]
    endpoints += [Endpoint(node, lab.address(node), KUBELET_PORT, "/pods") for node in LATER_NODES]

    def list_accepting(credential: Credential) -> list[Endpoint]:
        return [endpoint for endpoint in endpoints if resend(partial(credential.is_accepted_by, endpoint))]

    assert list_accepting(current) == endpoints
    eventually(lambda: not list_accepting(old), "the old kubeconfig is refused", REVOCATION_SECONDS)
    trusted = resend(lambda: lab.get("configmap/extension-apiserver-authentication", "--namespace=kube-system"))["data"]
    assert read_kubeconfig_credentials(old_kubeconfig)["authority"].strip() not in trusted["client-ca-file"]


def assert_cluster_is_intact(lab: HistoryLab, version: str, nodes: Sequence[str]) -> None:
    assert not retry(lambda: lab.has_access(FORMER_ADMIN)), "the access returned before the cluster had settled"
    retry(lambda: assert_settled(lab, version, nodes), 600)
    assert_no_data_is_missing(lab)
    assert_no_access_has_returned(lab)


@pytest.fixture(scope="module")
def servers() -> Iterator[HistoryLab]:
    with run_history_lab(UpgradeLab(NAME).lab, can_reuse=True) as lab:
        yield lab


@pytest.fixture
def lab(servers: HistoryLab, request: pytest.FixtureRequest) -> Iterator[HistoryLab]:
    """The lab, which prints diagnostics if the test fails."""
    failures = request.session.testsfailed
    yield servers
    if request.session.testsfailed > failures:
        servers.print_diagnostics()


def test_cluster_starts_with_a_vip_and_an_app(lab: HistoryLab) -> None:
    lab.shell(WORKER, f"mkdir -p {RECEIPTS}; touch {RECEIPTS}/acknowledged")
    lab.join(*FIRST_NODES)
    lab.run("node", "label", WORKER, DOCKER_LABEL)
    lab.apply_file(write_spec(lab, build_admin_binding(FORMER_ADMIN)))
    lab.refresh_kubeconfig()
    assert f"https://{get_vip(lab)}:" in lab.lab.kubeconfig.read_text()
    assert list_control_planes(lab) == [REPLACED, SECOND, THIRD]
    assert lab.kube.list_runtimes() == ["containerd", "containerd", "containerd", "docker"]
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "password"}}
    resend(lambda: lab.kube.apply_objects({**secret, "stringData": {"value": "example"}}))
    assert_no_data_is_missing(lab)


def test_snapshot_and_removal_of_an_admin(lab: HistoryLab) -> None:
    assert resend(lambda: lab.has_access(FORMER_ADMIN))
    (lab.lab.directory / SNAPSHOT_FILE).write_text(lab.create_snapshot())
    create_config_map(lab, "after-the-snapshot")
    lab.apply_file(write_spec(lab))
    eventually(
        lambda: not resend(lambda: lab.has_access(FORMER_ADMIN)), "the removed admin has no access", REVOCATION_SECONDS
    )
    assert_cluster_is_intact(lab, OLD, FIRST_NODES)


@pytest.mark.timeout(3500)
def test_minor_upgrade_with_another_change_before_its_approval(lab: HistoryLab) -> None:
    UpgradeLab(NAME).push_new_images()
    wait_until_ready(lab, 600)  # The load of the push can fail a probe, which blocks an upgrade.
    lab.apply_file(write_spec(lab, kubernetes=NEW))
    assert_awaits_approval(lab, "await-finalize")

    lab.apply_file(write_spec(lab, kubernetes=NEW, hosts=["spring"], components=SCHEDULER_OPTIONS))
    for node in (REPLACED, SECOND, THIRD):
        assert '"--v=1"' in lab.shell(node, "docker inspect -f '{{json .Args}}' fairlead-kube-scheduler"), node
    wait_for_host(lab, "spring")
    assert_awaits_approval(lab, "await-finalize")
    nodes = resend(lambda: lab.get("nodes"))["items"]
    assert {item["status"]["nodeInfo"]["kubeletVersion"] for item in nodes} == {OLD}

    lab.run("rollout", "confirm", NAME, "--yes")
    assert_cluster_is_intact(lab, NEW, FIRST_NODES)


def test_replacement_of_a_failed_control_plane_node(lab: HistoryLab) -> None:
    lab.destroy_server(REPLACED)
    lab.join(SUCCESSOR)
    lab.run("node", "replace", REPLACED, "--with", SUCCESSOR, "--yes", REPLACED)
    assert_cluster_is_intact(lab, NEW, LATER_NODES)
    assert list_control_planes(lab) == [SECOND, THIRD, SUCCESSOR]


def test_rotation_of_all_cas_and_the_service_account_key(lab: HistoryLab) -> None:
    if not (old_kubeconfig := lab.lab.directory / OLD_KUBECONFIG_FILE).exists():
        shutil.copy(lab.lab.kubeconfig, old_kubeconfig)
    lab.run("certs", "rotate", NAME, "--ca", "all", "--pause-before-drop", "--yes", NAME)
    assert_awaits_approval(lab, "await-drop")
    endpoint = Endpoint(WORKER, get_vip(lab), ports.APISERVER, "/api/v1/nodes")
    assert retry(lambda: read_credential(old_kubeconfig).is_accepted_by(endpoint))
    lab.refresh_kubeconfig()
    lab.run("rollout", "confirm", NAME, "--yes")
    assert_cluster_is_intact(lab, NEW, LATER_NODES)


def test_rotation_of_the_encryption_key(lab: HistoryLab) -> None:
    lab.run("secrets", "rotate-key", NAME, "--yes", NAME)
    assert_cluster_is_intact(lab, NEW, LATER_NODES)


def test_controller_restore_restarts_no_component(lab: HistoryLab, tmp_path: Path) -> None:
    def list_containers() -> dict[str, str]:
        script = "docker inspect -f '{{.Name}} {{.State.StartedAt}}' $(docker ps -q --filter label=fairlead.component)"
        return {node: lab.shell(node, f"{script} | sort") for node in LATER_NODES}

    def assert_nodes_have_reported() -> None:
        ahead = lab.json("fleet", "show")["ahead_nodes"]
        assert {item["node"].removeprefix("nodes/") for item in ahead if item["told"]} == set(LATER_NODES)

    run_controller(lab, "backup", "--out", str(tmp_path / "backup.db"))
    spec = write_spec(lab, kubernetes=NEW, hosts=["spring", "autumn"], components=SCHEDULER_OPTIONS)
    lab.apply_file(spec)
    containers = list_containers()

    assert process.stop_controller(lab.lab)
    run_controller(lab, "restore", "--from", str(tmp_path / "backup.db"))
    process.start_controller(lab.lab, network.require_addresses(lab.lab))
    retry(assert_nodes_have_reported)
    lab.apply_file(spec, "--no-wait")
    lab.run("fleet", "confirm", "--yes")
    fleet = lab.json("fleet", "show")
    assert (fleet["blocked_clusters"], fleet["ahead_nodes"]) == ([], [])
    lab.run("rollout", "status", NAME, "--wait")

    assert_cluster_is_intact(lab, NEW, LATER_NODES)
    assert list_containers() == containers


def test_restore_of_the_first_snapshot_keeps_the_current_spec(lab: HistoryLab) -> None:
    lab.run("snapshot", "restore", (lab.lab.directory / SNAPSHOT_FILE).read_text(), "--yes", NAME)
    assert_cluster_is_intact(lab, OLD, LATER_NODES)
    assert "after-the-snapshot" not in resend(lambda: lab.kube("get", "configmaps"))
    wait_for_host(lab, "autumn")
    lab.run("rollout", "confirm", NAME, "--yes")
    for node in (SECOND, THIRD, SUCCESSOR):
        retry(lambda node=node: lab.shell(node, "! ls -d /var/lib/etcd/data.*"))


def test_recovery_from_quorum_loss(lab: HistoryLab) -> None:
    create_config_map(lab, "before-the-failure")
    retry(lambda: lab.shell(SUCCESSOR, "grep -rq before-the-failure /var/lib/etcd/data/member/snap"))
    docker.run("kill", SECOND, THIRD)
    eventually(lambda: f"cluster recover {NAME}" in lab.fairlead("status").output, "status suggests the recovery")
    wait_for_new_record(lab)

    lab.run("cluster", "recover", NAME, "--yes", NAME)
    assert not retry(lambda: lab.has_access(FORMER_ADMIN))
    lab.boot(SECOND, THIRD)
    assert_cluster_is_intact(lab, OLD, LATER_NODES)
    assert "before-the-failure" in resend(lambda: lab.kube("get", "configmaps"))
    lab.run("rollout", "confirm", NAME, "--yes")
