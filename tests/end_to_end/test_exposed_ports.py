"""The ports of a default installation that a client on the internet can reach, even if ufw allows that client."""

import asyncio
from ipaddress import ip_address

import pytest

from fairlead_agent.firewall.node_firewall_rules import TABLE
from fairlead_cli.lab.host import docker
from fairlead_testing.agent.firewall_network import create_host
from fairlead_testing.lab.systemd_servers import run_on_server
from fairlead_testing.lab.workloads import eventually

SERVER_ADDRESSES = {4: "203.0.113.1", 6: "2001:db8:60::1"}
CLIENT_ADDRESSES = {4: "203.0.113.9", 6: "2001:db8:60::9"}
INGRESS_PORTS = {("tcp", 80), ("tcp", 443)}
PUBLIC_PORTS = {("tcp", port) for port in (22, 6443, 7070, 7071, 7072)} | INGRESS_PORTS
# A UDP service need not respond, so a last chain records the datagrams that pass all other rules.
RECORDER = """
nft -f - <<END
table inet recorder {
  set passed { type inet_service; flags dynamic; }
  chain input { type filter hook input priority 1000; iifname "internet" update @passed { udp dport }; }
}
END
"""


def list_listening_sockets(node):
    """Return the protocol, address and port of every listening socket of a server."""
    sockets = set()
    for line in run_on_server(node, "ss --no-header --numeric --listening --tcp --udp").splitlines():
        protocol, _, _, _, local, *_ = line.split()
        host, _, port = local.rpartition(":")
        sockets.add((protocol, ip_address(host.partition("%")[0].strip("[]").replace("*", "::")), int(port)))
    return sockets


async def can_connect(client, target, port):
    with await client.open_socket("tcp", CLIENT_ADDRESSES[ip_address(target).version]) as sock:
        try:
            await asyncio.wait_for(asyncio.get_running_loop().sock_connect(sock, (target, port)), 5)
        except OSError:
            return False
        return True


async def find_reachable_ports(installed):
    """Try every listening socket from a new network namespace, at all addresses where the socket could be reachable."""
    node = installed.node
    sockets = list_listening_sockets(node)
    targets = (installed.address(node), *SERVER_ADDRESSES.values())
    tcp_ports = {port for protocol, _, port in sockets if protocol == "tcp"} | {port for _, port in INGRESS_PORTS}
    udp_ports = {port for protocol, address, port in sockets if protocol == "udp" and not address.is_loopback}
    datagrams = [
        (target, port)
        for protocol, address, port in sockets
        for target in targets
        if protocol == "udp" and (address.is_unspecified or str(address) == target)
    ]
    assert {53, 2379, 2380, 10250, 10256} <= tcp_ports
    assert {53, 8472} <= udp_ports
    async with create_host() as client:
        await connect_to_server(client, node)
        try:
            for target, port in datagrams:
                with await client.open_socket("udp", CLIENT_ADDRESSES[ip_address(target).version]) as sock:
                    sock.sendto(b"x", (target, port))
            attempts = [(target, port) for target in targets for port in tcp_ports]
            results = await asyncio.gather(*(can_connect(client, *attempt) for attempt in attempts))
            passed = run_on_server(node, "nft list set inet recorder passed").replace(",", " ").split()
        finally:
            disconnect_from_server(node)
    connected = {attempt for attempt, is_connected in zip(attempts, results, strict=True) if is_connected}
    assert (SERVER_ADDRESSES[6], 22) in connected
    return {("tcp", port) for _, port in connected} | {("udp", port) for port in udp_ports if str(port) in passed}


async def connect_to_server(client, node):
    pid = docker.run("inspect", "--format", "{{.State.Pid}}", node).strip()
    await client.run(
        f"""
        ip link add eth0 up type veth peer name internet netns {pid}
        ip address add {CLIENT_ADDRESSES[4]}/24 dev eth0
        ip address add {CLIENT_ADDRESSES[6]}/64 dev eth0
        ip route add default via {SERVER_ADDRESSES[4]}
        """
    )
    run_on_server(
        node,
        f"""
        sysctl -qw net.ipv6.conf.internet.disable_ipv6=0 net.ipv6.conf.internet.accept_dad=0
        ip address add {SERVER_ADDRESSES[4]}/24 dev internet
        ip address add {SERVER_ADDRESSES[6]}/64 dev internet nodad
        ip link set internet up
        ufw prepend allow in on internet
        {RECORDER}""",
    )


def disconnect_from_server(node):
    run_on_server(node, "ip link delete internet; ufw delete allow in on internet; nft delete table inet recorder")


@pytest.fixture(scope="module")
def cluster(installed):
    installed.start_app()
    installed.wait_for_app()
    return installed


async def test_only_public_ports_respond(cluster):
    assert await find_reachable_ports(cluster) == PUBLIC_PORTS


async def test_agent_alone_closes_the_ports_again_after_its_table_was_deleted(cluster):
    def has_table():
        return TABLE in run_on_server(cluster.node, "nft list tables")

    run_on_server(cluster.node, f"docker pause fairlead-agent fairlead-controller; nft delete table {TABLE}")
    try:
        # This also shows that the scan finds an open port.
        exposed = {("udp", 53), ("udp", 8472), ("tcp", 53), ("tcp", 2379), ("tcp", 2380), ("tcp", 10250)}
        try:
            assert await find_reachable_ports(cluster) >= exposed
        finally:
            run_on_server(cluster.node, "docker unpause fairlead-agent")
        eventually(has_table, "the agent has restored its table", 60)
        assert await find_reachable_ports(cluster) == PUBLIC_PORTS
    finally:
        run_on_server(cluster.node, "docker unpause fairlead-controller")
