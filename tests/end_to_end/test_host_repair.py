"""The first server of the default installation, whose firewall is reloaded and which is shut down."""

import json

import pytest

from fairlead_agent.firewall.node_firewall_rules import TABLE as NODE_FIREWALL_TABLE
from fairlead_testing.lab.installed_cluster import GREETING
from fairlead_testing.lab.systemd_servers import power_off, power_on, run_on_server
from fairlead_testing.lab.workloads import OPEN, eventually, wait_for_value
from fairlead_wire.protocol.conditions import INGRESS_HOST_PORTS

SHUTDOWN_LOG = "/var/lib/shutdown-test/log"
# The client needs longer to stop than the 5 seconds that logind allows by default. The image's stop signal is SIGQUIT.
WORKLOADS = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: client}
spec:
  selector: {matchLabels: {app: client}}
  template:
    metadata: {labels: {app: client}}
    spec:
      nodeSelector: {kubernetes.io/hostname: NODE}
      volumes: [{name: out, hostPath: {path: /var/lib/shutdown-test, type: DirectoryOrCreate}}]
      containers:
      - name: client
        image: nginx
        command: [sh, -c, "trap 'sleep 8; echo finished >>/out/log; exit' QUIT; nginx; sleep infinity & wait"]
        lifecycle: {preStop: {exec: {command: [sh, -c, "getent hosts kubernetes && echo hook >/out/log"]}}}
        volumeMounts: [{name: out, mountPath: /out}]
---
{apiVersion: v1, kind: Service, metadata: {name: client}, spec: {selector: {app: client}, ports: [{port: 80}]}}
---
{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: client},
  spec: {podSelector: {matchLabels: {app: client}}, policyTypes: [Ingress]}}
"""
# A host beyond the node. It has no route to the pods, so only masqueraded connections work.
OUTSIDE_HOST = """
ip netns add outside
ip link add outside up type veth peer name eth0 netns outside
ip address add 198.51.100.1/30 dev outside
ip -n outside address add 198.51.100.2/30 dev eth0
ip -n outside link set eth0 up
systemd-run --property NetworkNamespacePath=/run/netns/outside systemd-socket-activate --accept --listen 80 true
"""
DAMAGES = {
    "firewall": "systemctl restart nftables",
    "routing": """
        sysctl -w net.ipv4.ip_forward=0
        for cidr in {pod_cidrs}; do ip route flush root $cidr; done
        ip link set flannel.1 down
    """,
}


@pytest.fixture(scope="module")
def cluster(installed, admin):
    """The installation with the app on any node, and with a client on the first node."""
    installed.start_app()
    admin("apply", "-f", "-", stdin=WORKLOADS.replace("NODE", installed.node))
    admin("rollout", "status", "deployment/client", "--timeout=5m")
    run_on_server(installed.node, f"[ ! -e /run/netns/outside ] || exit 0{OUTSIDE_HOST}")
    wait_for_traffic(installed, admin)
    return installed


def can_connect(admin, deployment, host):
    return admin.connect(f"deployment/{deployment}", host) == OPEN


def find_broken_traffic(cluster, admin):
    checks = {
        "node firewall": lambda: NODE_FIREWALL_TABLE in run_on_server(cluster.node, "nft list tables"),
        "Ingress": lambda: cluster.fetch(cluster.node) == GREETING,
        "DNS and Services": lambda: can_connect(admin, "client", "web"),
        "egress": lambda: can_connect(admin, "client", "198.51.100.2"),
        "NetworkPolicy": lambda: not can_connect(admin, "web", "client"),
    }
    return next((name for name, check in checks.items() if not check()), "")


def wait_for_traffic(cluster, admin):
    wait_for_value(lambda: find_broken_traffic(cluster, admin), "")


def list_container_ids(admin):
    return admin("get", "pods", "-o=jsonpath={..containerStatuses[*].containerID}")


@pytest.mark.parametrize("damage", DAMAGES)
def test_traffic_returns_without_restarting_pods(cluster, admin, damage):
    containers = list_container_ids(admin)

    run_on_server(cluster.node, DAMAGES[damage].format(pod_cidrs=admin.read("nodes", ".items[*].spec.podCIDR")))

    wait_for_traffic(cluster, admin)
    assert list_container_ids(admin) == containers


def test_status_reports_a_blocked_ingress_port(cluster):
    def is_reported():
        return json.dumps(INGRESS_HOST_PORTS) in cluster.fairlead("status", "-o", "json").output

    assert not is_reported()
    rule = "OUTPUT -p tcp --dport 443 -m addrtype --dst-type LOCAL -j RETURN"
    run_on_server(cluster.node, f"iptables -t nat -I {rule}")
    try:
        eventually(is_reported, "status reports the port", 90)
    finally:
        run_on_server(cluster.node, f"iptables -t nat -D {rule}")


def test_pods_stop_gracefully_and_return_with_enough_open_files(cluster, admin):
    node = cluster.node
    run_on_server(
        node,
        f"""
        rm -f {SHUTDOWN_LOG}
        mkdir -p /usr/lib/systemd/logind.conf.d
        printf '[Login]\\nInhibitDelayMaxSec=30\\n' >/usr/lib/systemd/logind.conf.d/unattended-upgrades.conf
        mkdir -p /etc/systemd/system/containerd.service.d
        printf '[Service]\\nLimitNOFILE=1024:%s\\n' "$(ulimit -Hn)" >/etc/systemd/system/containerd.service.d/zz.conf
        """,
    )
    power_off(node)
    power_on(node)
    assert run_on_server(node, f"cat {SHUTDOWN_LOG}").split() == ["hook", "finished"]
    cluster.wait_for_app()
    assert NODE_FIREWALL_TABLE in run_on_server(node, "nft list tables")
    assert "kubelet" in run_on_server(node, "systemd-inhibit --list")
    # Since this boot, Docker has the soft limit of Docker 29.
    assert int(admin.run_when_started("deployment/client", "ulimit -n")) > 1024
