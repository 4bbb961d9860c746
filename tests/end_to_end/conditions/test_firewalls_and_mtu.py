"""Obstacles to pod traffic: firewalls, VPN routes, and network interfaces with a smaller or larger MTU."""

from __future__ import annotations

import json
import subprocess

import pytest

from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.host_conditions import HostCondition, verify_condition
from fairlead_testing.lab.node_pods import run_in_node_pod, run_node_pods

INSTALL = "apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends"
VPN = "ip route add 10.0.0.0/8 dev eth0 table 52 && ip rule add pref 5270 lookup 52"
REJECT_RULE = "iptables -A FORWARD -j REJECT --reject-with icmp-host-prohibited"
UFW = f"{INSTALL} ufw && ufw --force reset && ufw allow 22/tcp && ufw allow 6443/tcp && ufw --force enable"
FIREWALLD = f"""\
{INSTALL} firewalld dbus
rm -f /etc/firewalld/zones/*
mkdir -p /run/dbus
dbus-daemon --system --fork
firewalld
timeout 20 sh -c 'until firewall-cmd --state; do sleep 0.2; done'
"""
CUSTOM_NFTABLES = f"""\
{INSTALL} nftables
nft -f - <<'X'
table inet own {{
  chain input {{ type filter hook input priority 10; iif lo accept; ct state established accept; reject; }}
  chain forward {{ type filter hook forward priority 10; ct state established accept; reject; }}
}}
X
"""
FILE_BYTES = 10_000_000
CREATE_FILE_SCRIPT = f"head -c {FILE_BYTES} /dev/zero > /usr/share/nginx/html/big"
FETCH_SCRIPT = "exec 3<>/dev/tcp/{host}/80; printf 'GET /big HTTP/1.0\\r\\n\\r\\n' >&3; timeout 5 cat <&3 | wc -c"


def test_pods_work_with_vpn_routes_and_a_final_reject_rule(servers: LabCluster) -> None:
    verify_condition(servers, HostCondition("a VPN, and iptables as Red Hat has it", f"{VPN}\n{REJECT_RULE}"))


def test_ufw_is_reported_and_the_suggested_command_fixes_it(servers: LabCluster) -> None:
    verify_condition(servers, HostCondition("ufw", UFW, check="firewall"))


@pytest.mark.parametrize("script", [FIREWALLD, CUSTOM_NFTABLES], ids=["firewalld", "own"])
def test_rejecting_table_is_reported_and_the_suggested_command_fixes_it(servers: LabCluster, script: str) -> None:
    verify_condition(servers, HostCondition("a table that rejects", script, check="firewall"))


def test_pods_work_with_iptables_legacy_drop_policy(servers: LabCluster) -> None:
    for node in servers.nodes:
        servers.shell(node, "update-alternatives --set iptables /usr/sbin/iptables-legacy")
    try:
        verify_condition(
            servers, HostCondition("iptables-legacy", "iptables-legacy -S FORWARD | grep -e '-P FORWARD DROP'")
        )
    finally:
        for node in servers.nodes:
            servers.shell(node, "update-alternatives --auto iptables")


@pytest.mark.parametrize("mtu", [1400, 9000])
def test_pod_mtu_follows_the_node_interface_mtu(servers: LabCluster, mtu: int) -> None:
    servers.boot()
    set_bridge_mtu(servers.lab.bridge, max(mtu, 1500))
    for node in servers.nodes:
        servers.shell(node, f"ip link set eth0 mtu {mtu}")
    servers.join()
    servers.apply()
    first, second = servers.nodes
    with run_node_pods(servers) as addresses:
        assert run_in_node_pod(servers, first, "cat /sys/class/net/eth0/mtu").strip() == str(mtu - 50)
        run_in_node_pod(servers, second, CREATE_FILE_SCRIPT)
        assert int(run_in_node_pod(servers, first, FETCH_SCRIPT.format(host=addresses[second])) or 0) > FILE_BYTES


def set_bridge_mtu(bridge: str, mtu: int) -> None:
    """Set the MTU of a lab's bridge and all its ports."""
    ports = json.loads(subprocess.check_output(("ip", "-j", "link", "show", "master", bridge), timeout=20))
    for name in (*(port["ifname"] for port in ports), bridge):
        subprocess.run(("ip", "link", "set", name, "mtu", str(mtu)), check=True, timeout=20)
