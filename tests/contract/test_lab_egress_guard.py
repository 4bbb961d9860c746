"""The lab's egress guard, with the real kernel. Namespaces play this machine, two servers and the outside network."""

import socket
from contextlib import ExitStack, suppress
from ipaddress import ip_network
from types import SimpleNamespace

import pytest

from fairlead_cli.bringup.processes import StepError
from fairlead_cli.lab import egress_guard
from fairlead_testing.network_namespace import create_namespace

TABLE = "inet guard"
MAC = "02:00:00:00:00:01"
LEAKS = ("10.96.0.1", "10.244.1.2", "100.64.0.1", "172.20.0.1", "192.168.1.9", "fd00:10:96::1")
PROXY, RESOLVER, PUBLIC, HOST, NEIGHBOR_POD = "10.1.1.1", "10.2.2.2", "198.51.100.1", "192.168.1.2", "10.244.2.2"


@pytest.fixture
def lab():
    with ExitStack() as stack:
        host, server, neighbor, outside = (stack.enter_context(create_namespace()) for _ in range(4))
        for namespace in (host, server, neighbor, outside):
            namespace.shell("sysctl -w net.ipv6.conf.default.accept_dad=0")
        host.shell(f"""sysctl -w net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1
            ip link add name lab address {MAC} up type bridge
            ip address add 172.30.0.1/24 dev lab; ip address add fdfa::1/64 dev lab
            ip link add one master lab up type veth peer name eth0 netns {server.name}
            ip link add two master lab up type veth peer name eth0 netns {neighbor.name}
            ip link add uplink up type veth peer name eth0 netns {outside.name}
            ip address add {HOST}/24 dev uplink; ip address add 2001:db8::2/64 dev uplink
            ip route add default via 192.168.1.1; ip route add default via 2001:db8::1""")
        server.shell(f"""ip link set eth0 up
            ip address add 172.30.0.11/24 dev eth0; ip address add fdfa::11/64 dev eth0
            ip route add default via 172.30.0.1; ip route add default via fdfa::1
            ip route add {NEIGHBOR_POD} via 172.30.0.12""")
        neighbor.shell(f"""ip link set eth0 up; ip address add 172.30.0.12/24 dev eth0
            ip address add {NEIGHBOR_POD} dev lo""")
        outside.shell(f"""ip link set eth0 up
            for address in 192.168.1.1/24 2001:db8::1/64 {" ".join(LEAKS)} {PROXY} {RESOLVER} {PUBLIC}; do
                ip address add $address dev eth0
            done
            ip route add default via {HOST}; ip route add default via 2001:db8::2""")
        yield SimpleNamespace(host=host, server=server, neighbor=neighbor, outside=outside)


def write_rules(lab):
    script = egress_guard.render_script(TABLE, "lab", MAC, [ip_network(PROXY)], [RESOLVER])
    lab.host.run("nft", "--file", "-", stdin=script)


def count(lab, cidrs=egress_guard.PRIVATE_CIDRS):
    return egress_guard.parse_counts(lab.host.shell(f"nft --json list table {TABLE}"), cidrs)


def connects(client, server, address, port=80):
    """Return whether a connection succeeds, or False if it is rejected. A dropped packet fails the test."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with server.call(lambda: socket.create_server((address, port), family=family)), suppress(ConnectionRefusedError):
        client.call(lambda: socket.create_connection((address, port), timeout=20)).close()
        return True
    return False


@pytest.mark.root
def test_private_destinations_are_rejected_and_counted(lab):
    assert all(connects(lab.server, lab.outside, address) for address in LEAKS)
    write_rules(lab)
    lab.host.shell("sysctl -w net.ipv6.conf.all.forwarding=0")
    assert not any(connects(lab.server, lab.outside, address) for address in LEAKS)
    write_rules(lab)
    assert not connects(lab.server, lab.outside, "10.96.0.1")
    assert {destination for _, destination in count(lab)} == set(LEAKS)
    assert count(lab, ["10.96.0.0/12"]) == {("172.30.0.11", "10.96.0.1"): 2}


@pytest.mark.root
def test_destinations_that_a_lab_needs_are_reachable(lab):
    write_rules(lab)
    assert connects(lab.server, lab.outside, PUBLIC)
    assert connects(lab.server, lab.outside, PROXY)
    assert connects(lab.server, lab.outside, RESOLVER, 53)
    assert connects(lab.server, lab.host, HOST)
    assert connects(lab.server, lab.neighbor, NEIGHBOR_POD)
    assert connects(lab.outside, lab.server, "172.30.0.11")
    assert not count(lab)
    assert not connects(lab.server, lab.outside, RESOLVER)


def test_proxies_mirrors_and_listed_destinations_are_allowed():
    environment = {
        "https_proxy": "http://user:secret@10.0.0.1:3128",
        "HTTP_PROXY": "10.0.0.2:3128",
        "GOPROXY": "https://[fd00::3]/go|direct",
        "FAIRLEAD_LAB_ALLOW": "192.168.0.7/24, 10.0.0.4",
    }
    expected = {"10.0.0.1/32", "10.0.0.2/32", "fd00::3/128", "192.168.0.0/24", "10.0.0.4/32"}
    assert set(map(str, egress_guard.list_configured_destinations(environment))) == expected


@pytest.mark.parametrize("entry", ["10.0.0.0/33", "fd00::1%x;y", "[::"])
def test_invalid_destination_is_an_error(entry):
    with pytest.raises(StepError, match="FAIRLEAD_LAB_ALLOW"):
        list(egress_guard.list_configured_destinations({"FAIRLEAD_LAB_ALLOW": entry}))
