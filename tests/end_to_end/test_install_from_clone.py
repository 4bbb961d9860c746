"""`./install.sh` without a bundle on three servers with systemd and ufw. Each test continues after the previous one."""

import pytest

from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.fresh_clone import open_fresh_clone
from fairlead_testing.lab.systemd_servers import reboot, run_on_server

LAB = Lab("clone", 3)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with open_fresh_clone(LAB, tmp_path_factory.mktemp("upstream")) as (cluster, program):
        cluster.install(program)
        yield cluster


def assert_ufw_filters():
    for node in LAB.nodes:
        assert "-P INPUT DROP" in run_on_server(node, "iptables -S INPUT")


def assert_node_firewall_was_loaded_before_docker():
    for node in LAB.nodes:
        assert run_on_server(node, "systemctl is-active fairlead-node-firewall") == "active"
        loaded = run_on_server(node, "systemctl show --value -p ActiveEnterTimestampMonotonic fairlead-node-firewall")
        started = run_on_server(node, "systemctl show --value -p ExecMainStartTimestampMonotonic docker.service")
        assert 0 < int(loaded) <= int(started)
        assert "tcp dport 10250" in run_on_server(node, "cat /etc/fairlead-node-firewall.nft")


def test_sample_pod_runs(cluster):
    cluster.run_sample_pod()


def test_ingress_responds_on_each_server(cluster):
    assert_ufw_filters()
    cluster.start_app()
    cluster.wait_for_app()


def test_ingress_and_dns_return_after_nftables_flushes_all_rules(cluster):
    for node in LAB.nodes:
        tables = run_on_server(node, "nft add table ip witness; systemctl restart nftables; nft list tables")
        assert "witness" not in tables
    cluster.wait_for_app()
    cluster.wait_for_dns()


def test_ingress_and_dns_return_after_all_servers_reboot(cluster):
    reboot(*LAB.nodes)
    assert_node_firewall_was_loaded_before_docker()
    assert_ufw_filters()
    cluster.wait_for_app()
    cluster.wait_for_dns()
