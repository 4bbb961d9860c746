"""`./install.sh` without a bundle on three servers like rented ones. Each test continues after the previous one.

The servers have systemd, ufw, a small MTU, and a route that overlaps the default Service CIDR. The first server builds
the images, although its IPv6 packets are dropped and its Docker has no bridge. That Docker has the containerd image
store, in a version that does not download a layer that is already unpacked.
"""

from ipaddress import ip_network

import pytest
import yaml

from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.fresh_clone import PROVIDER_CIDR, open_fresh_clone
from fairlead_testing.lab.imperfect_networks import configure_docker, lower_mtu
from fairlead_testing.lab.installed_cluster import GREETING
from fairlead_testing.lab.systemd_servers import reboot, run_on_server

LAB = Lab("clone", 3)
OPTIONS = "--sudo-password-file password -y"


@pytest.fixture(scope="module")
def installation(tmp_path_factory):
    with open_fresh_clone(LAB, tmp_path_factory.mktemp("upstream"), drops_ipv6=True) as (cluster, program, _):
        for node in LAB.nodes:
            lower_mtu(node)
        configure_docker(LAB.nodes[0], bridge="none")
        configure_docker(LAB.nodes[1], iptables=False)
        cluster.install(program)
        yield cluster, program


@pytest.fixture
def cluster(installation):
    return installation[0]


@pytest.fixture
def install(installation):
    """Return a function that runs `install.sh` with options for the controller's server, and returns its result."""
    cluster, program = installation
    return lambda options: cluster.user.json(f"{program} {cluster.node} {options} {OPTIONS}")


def read_spec(cluster):
    return yaml.safe_load((cluster.user.home / "cluster.yaml").read_text())


def list_agent_images():
    return [run_on_server(node, "docker inspect -f '{{.Image}}' fairlead-agent") for node in LAB.nodes]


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


@pytest.mark.usefixtures("cluster")
def test_servers_have_both_image_stores():
    drivers = [run_on_server(node, "docker info --format '{{.DriverStatus}}'") for node in LAB.nodes]
    assert ["io.containerd.snapshotter" in driver for driver in drivers] == [True, True, False]


def test_generated_cidrs_avoid_the_route_of_the_servers(cluster):
    assert all(run_on_server(node, f"ip route show {PROVIDER_CIDR}") for node in LAB.nodes)
    network = read_spec(cluster)["spec"]["network"]
    assert not any(ip_network(network[key]).overlaps(ip_network(PROVIDER_CIDR)) for key in ("pods", "services"))


def test_sample_pod_runs(cluster):
    cluster.run_sample_pod()


def test_ingress_responds_on_each_server(cluster):
    assert_ufw_filters()
    cluster.start_app()
    cluster.wait_for_app()


def test_images_only_builds_on_a_base_image_that_docker_has_already_unpacked(cluster, install):
    spec = read_spec(cluster)
    spec["spec"]["controlPlane"]["address"] = "192.0.2.100"  # requires keepalived, and is never applied
    (cluster.user.home / "vip.yaml").write_text(yaml.safe_dump(spec))
    assert "keepalived" in install("--images-only -f vip.yaml")["images"]
    assert install("--images-only -f vip.yaml")["images"] == []


def test_upgrade_builds_the_changed_clone_and_new_pods_still_start(cluster, install):
    old_images = list_agent_images()
    with (cluster.user.home / "clone/agent/fairlead_agent/__init__.py").open("a") as source:
        source.write("# a later commit\n")
    assert install("--upgrade")["backup"]
    assert set(list_agent_images()).isdisjoint(old_images)
    cluster.user.run("kubectl delete -f nginx-test-pod.yaml")
    cluster.run_sample_pod()
    assert [cluster.fetch(node) for node in LAB.nodes] == [GREETING] * LAB.servers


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
