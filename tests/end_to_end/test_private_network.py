"""Rented servers with a public and a private interface. The workstation reaches only the public one.

Both networks are Docker networks of the lab. Each test continues after the previous one.
"""

import json
import re
import shutil
from ipaddress import IPv4Network
from urllib.parse import urlsplit

import pytest

from fairlead_cli.kubeconfigs.kubeconfig_file import get_servers, read_kubeconfig
from fairlead_cli.lab import network
from fairlead_cli.lab.host import docker
from fairlead_cli.lab.names import Lab
from fairlead_cli.system.shipped_files import ROOT
from fairlead_testing.lab.installed_cluster import INSTALL_OPTIONS, InstalledCluster
from fairlead_testing.lab.lost_server import can_take_over, format_takeover
from fairlead_testing.lab.systemd_servers import enable_ufw, get_server_address, run_on_server
from fairlead_testing.lab.workloads import eventually
from fairlead_testing.lab.workstation import open_workstation, provide_wheel_and_bundle
from fairlead_testing.pebble import run_pebble

pytestmark = pytest.mark.timeout(1800)

LAB = Lab("rented", 4)
*CONTROL_PLANES, ADDED = LAB.nodes
FIRST, SECOND, _ = CONTROL_PLANES
PUBLIC = network.LabAddresses(IPv4Network("198.51.100.0/24"))
INSTALL = f"fairlead install {' '.join(CONTROL_PLANES)} --bundle fairlead.tar {INSTALL_OPTIONS}"
INSTALL_GUIDE = ROOT / "docs/getting-started/install.md"
SITE = "www.example.com"
ZONE = "$ORIGIN example.com.\n$TTL 60\n@ SOA ns hostmaster 1 3600 600 86400 60\n@ NS ns\nns A {0}\nwww A {0}\n"


def create_networks(lab):
    assert not any(PUBLIC.subnet.overlaps(subnet) for subnet in network.list_used_subnets())
    network.create_network(lab, lab.second_network, "--internal")
    options = ("--label", lab.label, "--opt", f"com.docker.network.bridge.name={lab.bridge}")
    docker.run("network", "create", "--subnet", str(PUBLIC.subnet), *options, lab.network)


def get_private_address(node):
    return str(network.find_second_addresses(LAB).get_server_address(LAB.nodes.index(node)))


@pytest.fixture(scope="module")
def user():
    with open_workstation(LAB, lambda home: provide_wheel_and_bundle(home, ["--no-compress"]), create_networks) as user:
        config = user.home / ".ssh/config"
        config.write_text(re.sub(r".*ProxyJump.*\n", "", config.read_text()))
        for node in LAB.nodes:
            rule = f"PREROUTING -s {network.find_second_addresses(LAB).host} -j DROP"
            run_on_server(node, f"iptables -t raw -C {rule} || iptables -t raw -I {rule}")
        yield user


@pytest.fixture(scope="module")
def cluster(user):
    return InstalledCluster(Lab(LAB.name, len(CONTROL_PLANES)), user)


def read_node_addresses(user):
    nodes = user.json("kubectl get nodes")["items"]
    return {node["metadata"]["name"]: node["status"]["addresses"][0]["address"] for node in nodes}


def check_kubeconfig(user, path):
    """Check that kubectl works with every context in a file, and that each node's context has its public address."""
    servers = get_servers(read_kubeconfig(user.home / path))
    hosts = {name.partition("@")[2]: urlsplit(server["server"]).hostname for name, server in servers.items()}
    assert hosts.pop("") in hosts.values()
    assert hosts == {node: get_server_address(LAB, node) for node in CONTROL_PLANES}
    for name in servers:
        user.run(f"kubectl --kubeconfig {path} --context {name} get namespace default")


def test_nodes_use_the_private_network_and_kubectl_the_public_one(user, cluster):
    if (user.home / "cluster.yaml").exists():  # with FAIRLEAD_KEEP_LABS
        user.run(INSTALL)
    else:
        cluster.install("fairlead install --bundle fairlead.tar")

    assert read_node_addresses(user) == {node: get_private_address(node) for node in CONTROL_PLANES}
    result = user.json(INSTALL)
    assert (result["changes"], result["route"], result["warnings"]) == ({}, "public", [])
    assert list(result["remaining"]) == ["backups", "volumes", "https", "notifications", "dashboard", "admin"]
    check_kubeconfig(user, result["emergency_kubeconfig"])
    check_kubeconfig(user, ".kube/config")
    user.run("fairlead kubeconfig main --merge")
    check_kubeconfig(user, ".kube/config")


def test_node_add_passes_the_node_firewall(user, cluster):
    assert "10250" in run_on_server(SECOND, "nft list table inet fairlead-node-firewall")
    command = f"fairlead node add {ADDED} --address {get_private_address(ADDED)} {INSTALL_OPTIONS}"
    enable_ufw(ADDED)
    cluster.follow_firewall_advice(command)

    user.run(command)

    assert read_node_addresses(user) == {node: get_private_address(node) for node in LAB.nodes}


def test_second_admin_works_from_outside(user):
    run_on_server(FIRST, "ufw allow 7070/tcp")
    invite = user.json(INSTALL)["remaining"]["admin"].replace("NAME", "maria")
    (user.home / "invitation").write_text(user.run(invite))
    fairlead = "FAIRLEAD_CONFIG=$HOME/maria KUBECONFIG=$HOME/maria/kubeconfig fairlead"
    user.run(f"{fairlead} login <invitation")
    user.run(f"{fairlead} kubeconfig main --merge")
    check_kubeconfig(user, "maria/kubeconfig")


def test_tunnel_ends_once_the_port_is_open(user):
    other = "FAIRLEAD_CONFIG=$HOME/other KUBECONFIG=$HOME/other/kubeconfig"
    rule = f"INPUT -s {PUBLIC.host} -p tcp -m multiport --dports 6443,7071 -j REJECT"
    run_on_server(FIRST, f"iptables -I {rule}")
    try:
        assert user.json(f"{other} {INSTALL}")["route"] == "tunnel"
    finally:
        run_on_server(FIRST, f"iptables -D {rule}")
    result = user.json(f"{other} {INSTALL}")
    assert result["route"] == "public"
    check_kubeconfig(user, result["emergency_kubeconfig"])
    check_kubeconfig(user, "other/kubeconfig")


def test_install_guide_serves_a_volume_over_https(user, tmp_path):
    """The guide's commands run as written, except that Pebble and a zone replace Let's Encrypt and public DNS."""
    blocks = re.findall(r"```bash\n(.*?) *```", INSTALL_GUIDE.read_text(), re.DOTALL)
    commands = [line.strip() for block in blocks for line in block.splitlines()]
    assert len(commands) <= 5
    install, _, *deploy, curl = commands
    address = get_server_address(LAB, SECOND)
    shutil.copytree(ROOT / "docs/examples", user.home / "docs/examples", dirs_exist_ok=True)
    (user.home / "zone").write_text(ZONE.format(address))
    spec = user.home / "cluster.yaml"
    spec.write_text(spec.read_text() + "  dns: {zones: {example.com: zone}}\n")
    user.run("fairlead apply -f cluster.yaml")
    with run_pebble(tmp_path / "pebble", str(PUBLIC.host), 86_400) as pebble:
        pebble.hosts.set(SITE, address)
        shutil.copy(pebble.root, user.home / "root.crt")
        spec.write_text(
            spec.read_text().replace("hostPorts: true", f"hostPorts: true, acme: {json.dumps(pebble.settings)}")
        )
        assert pebble.url in spec.read_text()  # the default directory is the real Let's Encrypt

        user.run(f"{INSTALL} {install[install.index('--acme') :]}")
        for command in deploy:
            user.run(command)
        page = user.run(f"{curl} --cacert root.crt --resolve {SITE}:443:{address}")

    assert f"`{page.strip()}`" in INSTALL_GUIDE.read_text()
    assert "https" not in user.json(INSTALL)["remaining"]


def wait_for_all_agents(cluster):
    def are_connected():
        return cluster.user.json("fairlead fleet show")["connected_nodes"] == len(LAB.nodes)

    eventually(are_connected, "all agents are connected", 400)


def test_takeover_uses_the_private_address_for_nodes_and_the_public_one_for_the_workstation(user, cluster):
    eventually(lambda: can_take_over(SECOND), f"{SECOND} can take over", 400)
    run_on_server(FIRST, "docker stop fairlead-controller")

    result = user.json(format_takeover(SECOND))

    assert result["controller"] == f"{get_private_address(SECOND)}:7071"
    assert user.json("fairlead context show")["endpoint"] == f"{get_server_address(LAB, SECOND)}:7071"
    check_kubeconfig(user, ".kube/config")
    assert read_node_addresses(user) == {node: get_private_address(node) for node in LAB.nodes}
    wait_for_all_agents(cluster)


def test_restore_keeps_the_private_address(user, cluster):
    controller = f"fairlead controller --host {SECOND} --sudo-password-file password -y"
    user.run(f"{controller} backup --out fleet.db")
    user.run(f"{controller} restore --from fleet.db")
    assert user.json("fairlead fleet show")["fleet_endpoint"] == f"{get_private_address(SECOND)}:7071"
    wait_for_all_agents(cluster)
    user.run("fairlead fleet confirm -y")
    assert user.json("fairlead fleet show")["restore_time"] is None
    check_kubeconfig(user, ".kube/config")
