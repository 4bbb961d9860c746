"""The runbook for a lost first server, on a default installation. Each test continues after the previous one."""

import json
import re

import pytest

from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.installed_cluster import INSTALL_OPTIONS
from fairlead_testing.lab.lost_server import cut_power, format_takeover, install_three_servers, wait_for
from fairlead_testing.lab.systemd_servers import enable_ufw, get_server_address, power_on, run_on_server

LAB = Lab("web", 4)
FIRST, SURVIVOR, OTHER, NEW = LAB.nodes
ETCDCTL = (
    "docker exec --user 0:0 fairlead-etcd /usr/local/bin/etcdctl --endpoints=https://127.0.0.1:2379 "
    "--cacert=/etc/kubernetes/pki/authorities/etcd-ca.crt --cert=/etc/kubernetes/pki/etcd/healthcheck-client.crt "
    "--key=/etc/kubernetes/pki/etcd/healthcheck-client.key"
)


@pytest.fixture(scope="module")
def cluster():
    with install_three_servers(LAB.name) as installed:
        yield installed


def list_components(*nodes):
    return [run_on_server(node, "docker ps -aq --filter label=fairlead.component") for node in nodes]


def list_voters():
    members = json.loads(run_on_server(SURVIVOR, f"{ETCDCTL} member list -w json"))["members"]
    return {member.get("name") for member in members if not member.get("isLearner")}


def list_kubernetes_nodes(cluster):
    return set(cluster.user.run("kubectl get nodes -o name").replace("node/", "").split())


def wait_until_ready(cluster):
    wait_for(
        cluster, "the cluster is ready", lambda: cluster.user.json("fairlead cluster show main")["state"] == "ready"
    )


def test_takeover_is_refused_while_the_controller_serves(cluster):
    cluster.user.run(format_takeover(SURVIVOR), 1)
    cluster.user.run(format_takeover(FIRST), 1)
    run_on_server(SURVIVOR, "test ! -e /var/lib/fairlead-controller")


def test_kubectl_works_through_a_survivor(cluster):
    cluster.user.run("fairlead snapshot create main")
    cluster.user.run("fairlead backup show")
    cluster.user.run("fairlead status")
    cluster.user.run(f"kubectl config use-context fairlead-main@{FIRST}")
    cut_power(FIRST)

    def find_advised_context():
        return re.search(r"use-context ([\w@-]+)", cluster.user.run("kubectl get nodes --request-timeout=5s", 1))

    context = wait_for(cluster, "kubectl names another context", find_advised_context)[1]
    cluster.user.run(f"kubectl --context {context} create configmap during-outage")


def test_errors_point_to_the_takeover(cluster):
    for command in ("fairlead status", f"fairlead install {SURVIVOR} {OTHER} {INSTALL_OPTIONS}"):
        assert re.search(r"fairlead controller --host \S+ restore", cluster.user.run(command, 1))


def test_one_command_restores_management_and_replaces_no_component(cluster):
    components = list_components(SURVIVOR, OTHER)

    output = cluster.user.run(format_takeover(SURVIVOR))

    assert f"fairlead node replace {FIRST}" in output
    cluster.user.run("fairlead apply -f cluster.yaml --no-wait -y")
    cluster.user.run("kubectl get configmap during-outage")
    cluster.user.run("fairlead snapshot ls main")
    assert list_components(SURVIVOR, OTHER) == components


def test_new_server_restores_three_etcd_members(cluster):
    enable_ufw(NEW)
    command = f"fairlead node add {NEW} --cluster main {INSTALL_OPTIONS}"
    cluster.follow_firewall_advice(command)
    cluster.user.run(command)

    cluster.user.run(f"fairlead node replace {FIRST} --with {NEW} -y")

    assert list_voters() == {SURVIVOR, OTHER, NEW}
    wait_until_ready(cluster)
    cluster.user.run("fairlead status")


def test_old_server_returns_and_changes_nothing(cluster):
    components = list_components(SURVIVOR, OTHER, NEW)

    power_on(FIRST)

    marker = "cat /var/lib/fairlead-controller/replaced-by || true"
    replaced_by = wait_for(cluster, "the old controller is idle", lambda: run_on_server(FIRST, marker))
    assert replaced_by == get_server_address(LAB, SURVIVOR)
    running = "docker ps -q --filter name=fairlead-kube --filter name=fairlead-etcd"
    wait_for(cluster, "the old components stop", lambda: not run_on_server(FIRST, running))
    wait_for(cluster, "the old node is absent", lambda: list_kubernetes_nodes(cluster) == {SURVIVOR, OTHER, NEW})
    assert list_voters() == {SURVIVOR, OTHER, NEW}
    assert list_components(SURVIVOR, OTHER, NEW) == components
    cluster.run_sample_pod()
    cluster.start_app()
    cluster.wait_for_app(SURVIVOR, OTHER)
    wait_until_ready(cluster)
