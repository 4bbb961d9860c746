"""Hostnames, IP addresses and DNS resolvers of servers, and the size of their pods' logs."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

import pytest

from fairlead_cli.lab import install
from fairlead_cli.lab.host import docker
from fairlead_controller.dispatch.admission import MAX_HOSTNAME_LENGTH
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.node_pods import find_broken_connections, run_in_node_pod, run_node_pods
from fairlead_testing.lab.workloads import eventually

DUPLICATE_ADDRESS, SITE = "10.0.2.15", "www.example.com"
SAVE_IDENTITY_SCRIPT = """\
docker rm --force fairlead-agent 2>/dev/null || true
mkdir -p /root/aside
cp /etc/machine-id /root/aside/
find /var/lib/fairlead -mindepth 1 -maxdepth 1 -exec mv -t /root/aside {} +
tr -d - < /proc/sys/kernel/random/uuid > /etc/machine-id
"""
RESTORE_IDENTITY_SCRIPT = """\
docker rm --force fairlead-agent
find /var/lib/fairlead -mindepth 1 -delete
cat /root/aside/machine-id > /etc/machine-id
rm /root/aside/machine-id
find /root/aside -mindepth 1 -maxdepth 1 -exec mv -t /var/lib/fairlead {} +
"""
START_RESOLVER_SCRIPT = """\
ip address add {at}/24 dev eth0
mkdir -p /srv/{name}
cat > /srv/{name}/Corefile <<'X'
.:53 {{
    bind {at}
    hosts {{
        {answer} www.example.com
    }}
}}
wild.example:53 {{
    bind {at}
    template IN A {{
        answer "{{{{ .Name }}}} 60 IN A 192.0.2.66"
    }}
}}
X
docker run -d --name {name} --network host -v /srv/{name}:/srv:ro \\
  $(docker inspect --format '{{{{.Config.Image}}}}' fairlead-coredns) -conf /srv/Corefile
"""
LIMIT_LOGS_SCRIPT = """\
sed -i '0,/{/s//{"log-opts": {"max-size": "50m", "max-file": "3"},/' /etc/docker/daemon.json
old=$(pidof dockerd)
kill $old
timeout 60 sh -c "while kill -0 $old; do sleep 0.2; done; until docker version; do sleep 0.2; done" > /dev/null 2>&1
"""
PRINT_GIGABYTE_SCRIPT = "head -c 1000000000 /dev/zero | tr '\\0' x | fold -w 1000"
LOG_SIZE_SCRIPT = "cat $(docker inspect --format '{{.LogPath}}' $(docker ps -aqf name=k8s_loud_loud))* | wc -c"


@pytest.fixture(scope="module")
def cluster(conditions_lab: LabCluster) -> Iterator[LabCluster]:
    """The servers in one running cluster, shared by the tests of changes to a running node."""
    servers = conditions_lab
    servers.delete_cluster()
    servers.boot()
    servers.join()
    servers.apply()
    yield servers
    servers.delete_cluster()
    servers.boot()


def test_long_hostname_is_rejected_and_token_works_with_an_uppercase_one(servers: LabCluster) -> None:
    """The server gets a temporary identity, because its enrolled node is never forgotten."""
    server = servers.nodes[1]
    join_command = servers.json("token", "create", "--cluster", "elsewhere")["command"]
    long_name = "w" * (MAX_HOSTNAME_LENGTH + 1)
    servers.shell(server, f"{SAVE_IDENTITY_SCRIPT}hostname {long_name}\n{join_command}\n")
    try:
        refused = f"'{long_name}' is not a valid"
        eventually(
            lambda: refused in servers.shell(server, "docker logs fairlead-agent 2>&1"),
            "the agent logs the invalid hostname",
        )
        [remove] = re.findall(r"`(docker rm [^`]*)`", servers.shell(server, "docker logs fairlead-agent 2>&1"))
        servers.shell(server, f"hostname Web-09\n{remove}\n{join_command}\n")
        eventually(lambda: "web-09" in install.list_connected_nodes(servers.lab), "the server joins with its new name")
    finally:
        servers.shell(server, f"{RESTORE_IDENTITY_SCRIPT}hostname {server}\n")
        eventually(
            lambda: "web-09" not in install.list_connected_nodes(servers.lab), "the temporary node is disconnected"
        )


def test_duplicate_node_address_is_fixed_with_the_address_option(servers: LabCluster) -> None:
    """Vagrant and VirtualBox assign the same IP address to every machine."""
    servers.boot()
    for server in servers.nodes:
        servers.shell(server, f"ip address add {DUPLICATE_ADDRESS}/24 dev eth0")
    servers.join(options=f"--address {DUPLICATE_ADDRESS}")
    refused = servers.try_apply()
    assert not refused.ok
    assert re.search(rf"\[address\] .*same .*{re.escape(DUPLICATE_ADDRESS)}", refused.errors), refused.errors
    assert servers.json("cluster", "ls") == []
    for server in servers.nodes:
        servers.join(server, options=f"--address {servers.address(server)}")
    eventually(lambda: "address" not in servers.findings(), "the controller has the new IP addresses")
    servers.apply()
    assert find_broken_connections(servers) == []


def test_dual_stack_controller_records_the_node_ipv4_address(servers: LabCluster) -> None:
    server = servers.nodes[1]
    servers.boot(server)
    join_command = servers.json("token", "create", "--cluster", servers.name)["command"]
    host = re.findall(r"--controller (\S+):\d+$", join_command)[0]
    servers.shell(
        server,
        f"sysctl -qw net.ipv6.conf.eth0.disable_ipv6=0\n"
        f"ip -6 address add 2001:db8::21/64 dev eth0 nodad\n"
        f"printf '2001:db8::10 fleet.example.com\\n{host} fleet.example.com\\n' >> /etc/hosts\n"
        "docker rm --force fairlead-agent 2>/dev/null || "
        f"true\n{join_command.replace(f'{host}:', 'fleet.example.com:')}\n",
    )
    eventually(lambda: servers.is_agent_connected(server), "the agent is connected")
    assert get_node_address(servers, server) == servers.address(server)


def test_pods_use_the_new_resolvers_of_their_node(cluster: LabCluster) -> None:
    """The node uses one resolver, then one with a wildcard domain, and finally its own CoreDNS.

    Pods follow each change automatically, and no container is recreated.
    """
    first, server = cluster.nodes
    base = cluster.address(first).rpartition(".")[0]
    first_resolver, second_resolver = f"{base}.101", f"{base}.102"
    cluster.shell(first, START_RESOLVER_SCRIPT.format(name="one", at=first_resolver, answer="192.0.2.1"))
    cluster.shell(first, START_RESOLVER_SCRIPT.format(name="other", at=second_resolver, answer="192.0.2.2"))
    list_containers = "docker ps --no-trunc --quiet --filter label=fairlead.component | sort"
    before = cluster.shell(server, list_containers)
    with run_node_pods(cluster):
        set_resolver(cluster, server, first_resolver)
        wait_for_resolution(cluster, server, "192.0.2.1")
        set_resolver(cluster, server, second_resolver, "search wild.example")
        cluster.shell(first, "docker stop one")
        wait_for_resolution(cluster, server, "192.0.2.2")
    eventually(lambda: "search-domains" in cluster.findings(server), "the wildcard domain is reported")
    with run_node_pods(cluster):
        wait_for_resolution(cluster, server, "192.0.2.66")
    set_resolver(cluster, server, second_resolver)
    eventually(
        lambda: "wild.example" not in cluster.shell(server, "cat /etc/kubernetes/kubelet/resolv.conf"),
        "the search domain is removed",
    )
    assert "search-domains" not in cluster.findings(server)
    with run_node_pods(cluster):
        wait_for_resolution(cluster, server, "192.0.2.2")
        for coredns_address in (cluster.address(server), "10.96.0.10"):
            set_resolver(cluster, server, coredns_address)
            eventually(
                lambda: "192.0.2.2" in cluster.shell(server, f"getent hosts {SITE}"),
                "the server resolves names through its CoreDNS",
            )
            cluster.shell(server, "docker restart fairlead-coredns")
            wait_for_resolution(cluster, server, "192.0.2.2")
    assert cluster.shell(server, list_containers) == before, "a container was recreated"
    cluster.shell(first, "docker rm --force one other")


def test_recommended_log_limit_bounds_a_gigabyte_of_pod_logs(cluster: LabCluster) -> None:
    server = cluster.nodes[1]
    assert '"log-opts": {"max-size": "50m", "max-file": "3"}' in cluster.findings(server)["logging-driver"]
    cluster.shell(server, LIMIT_LOGS_SCRIPT)
    eventually(lambda: "logging-driver" not in cluster.findings(server), "the logging-driver check passes")
    overrides = json.dumps({"spec": {"nodeName": server}})
    args = [
        "run",
        "loud",
        "--image=nginx",
        "--restart=Never",
        f"--overrides={overrides}",
        "--command",
        "--",
        "sh",
        "-c",
    ]
    cluster.kubectl.wait_for_service_account()
    cluster.kubectl(*args, PRINT_GIGABYTE_SCRIPT)
    phase = partial(cluster.kubectl, "get", "pod", "loud", "-o=jsonpath={.status.phase}")
    eventually(lambda: phase() == "Succeeded", "the pod has completed")
    assert 10_000_000 < int(cluster.shell(server, LOG_SIZE_SCRIPT)) < 160_000_000
    assert cluster.kubectl("logs", "loud", "--tail", "1").startswith("x")
    cluster.kubectl("delete", "pod", "loud")


def test_worker_recovers_automatically_from_an_address_change(cluster: LabCluster) -> None:
    server = cluster.nodes[1]
    with change_address(cluster, server, 42) as address:
        eventually(lambda: get_node_address(cluster, server) == address, "the node has its new IP address")
        cluster.wait_until_ready()
        assert find_broken_connections(cluster) == []
    eventually(
        lambda: get_node_address(cluster, server) == cluster.address(server), "the node has its original IP address"
    )


def test_control_plane_address_change_is_reported_with_a_remedy(cluster: LabCluster) -> None:
    server = cluster.nodes[0]
    with change_address(cluster, server, 41) as address:
        eventually(lambda: "address" in cluster.findings(server), "the address check fails")
        eventually(lambda: cluster.get_cluster()["state"] == "degraded", "the cluster is degraded")
        concerns = cluster.get_cluster()["concerns"]
        reasons = [concern["reason"] for concern in concerns if concern["nodes"] == [server]]
        assert any(cluster.address(server) in reason for reason in reasons), concerns
        remedy = cluster.findings(server)["address"]
        assert address not in remedy
        cluster.shell(server, re.findall(r"`(ip address add [^`]*)`", remedy)[0])
        cluster.wait_until_ready()
        eventually(lambda: cluster.kubectl.try_run("get", "nodes").ok, "the API server responds")
        assert "address" not in cluster.findings(server)
        assert find_broken_connections(cluster) == []


@contextmanager
def change_address(servers: LabCluster, server: str, last_octet: int) -> Iterator[str]:
    """Reboot a server with another IP address in its subnet, as DHCP can cause, and restore the address on exit."""
    original = servers.address(server)
    changed = f"{original.rpartition('.')[0]}.{last_octet}"
    reboot_with_address(servers, server, changed)
    try:
        yield changed
    finally:
        reboot_with_address(servers, server, original)


def reboot_with_address(servers: LabCluster, server: str, address: str) -> None:
    docker.run("network", "disconnect", servers.lab.network, server)
    docker.run("network", "connect", "--ip", address, servers.lab.network, server)
    servers.boot(server)


def set_resolver(servers: LabCluster, server: str, resolver: str, *extra_lines: str) -> None:
    """Replace the server's /etc/resolv.conf with one that uses this resolver."""
    servers.shell(
        server, "cat > /etc/resolv.conf <<'X'\n" + "\n".join([*extra_lines, f"nameserver {resolver}", "X", ""])
    )


def wait_for_resolution(servers: LabCluster, server: str, address: str) -> None:
    """Wait until `SITE` resolves to this address in the server's pod."""
    resolve = partial(run_in_node_pod, servers, server, f"getent ahostsv4 {SITE}")
    eventually(lambda: resolve().startswith(f"{address} "), f"{SITE} is {address} for pods of {server}")


def get_node_address(servers: LabCluster, server: str) -> str:
    return next(str(node["address"]) for node in servers.json("node", "ls") if install.get_node_name(node) == server)
