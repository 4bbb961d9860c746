"""A cluster with `network.encryption: wireguard`, and the checks that lab servers and virtual machines share.

Each node has a pod of the same name. The pod serves a page of markers through its pod IP address and a host port.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from ipaddress import ip_network
from typing import Any

from fairlead_testing.lab import userspace_flannel
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.kubectl import Kubectl
from fairlead_testing.lab.leftovers import find_leftovers
from fairlead_testing.lab.packet_capture import CapturedPacket, capture_packets
from fairlead_testing.lab.virtual_machine import VirtualMachine
from fairlead_testing.lab.workloads import build_network_policy, build_object, eventually
from fairlead_wire.protocol.cni import WIREGUARD_DIRECTORY, WIREGUARD_KEY
from fairlead_wire.protocol.overlays import WIREGUARD

MARKER = "confidential-marker"
PAGE = f"{MARKER}\n" * 3000
"""Long enough to fill many packets."""
HOST_PORT = 8080
POD_CIDRS = (ip_network("10.244.0.0/16"), ip_network("fd00:10:244::/56"))
TIMEOUT_SECONDS = 120
SERVE_SCRIPT = f"yes {MARKER} | head -c {len(PAGE)} > /tmp/index.html; exec httpd -f -h /tmp"
SEND_WITHOUT_FLANNEL_SCRIPT = """
pod=$(docker inspect --format '{{{{.State.Pid}}}}' $(docker ps --quiet --filter name=k8s_web_))
ip link delete flannel-wg
nsenter --target $pod --net bash -c 'echo {marker} > /dev/udp/{address}/9'
"""


def enable_wireguard(fleet: LabCluster, **fields: Any) -> None:
    """Add WireGuard and these fields to every spec of a lab, whose servers may fail the `kernel` check."""
    network = {"encryption": "wireguard", "trustedNetworks": []}  # as `install` writes
    fleet.spec_fields = {**fields, "network": network}
    fleet.skipped_checks.append("kernel")


def has_marker(packets: list[CapturedPacket]) -> bool:
    """Return whether any packet has the marker in plain text."""
    return any(MARKER.encode() in packet.data for packet in packets)


@dataclass
class EncryptedCluster:
    """The cluster of a fleet. Its nodes are the lab's servers and the virtual `machines`.

    The namespace of `kubectl` must allow host ports.
    """

    fleet: LabCluster
    kubectl: Kubectl
    machines: Mapping[str, VirtualMachine] = field(default_factory=dict)

    def shell(self, node: str, script: str) -> str:
        """Run a script as root on a node, and return its output."""
        if node in self.machines:
            return self.machines[node].shell(script, TIMEOUT_SECONDS)
        return self.fleet.shell(node, script)

    def create(self, *objects: object) -> None:
        """Create Kubernetes objects."""
        self.kubectl("create", "--validate=false", "-f", "-", stdin="".join(map(json.dumps, objects)))

    def start_pods(self, *nodes: str) -> None:
        """Start the pods of these nodes, and wait until they run."""
        container = {
            "name": "web",
            "image": "busybox:1.37",
            "command": ["sh", "-c", SERVE_SCRIPT],
            "ports": [{"containerPort": 80, "hostPort": HOST_PORT}],
        }
        self.kubectl.wait_for_service_account()
        spec = {"containers": [container], "terminationGracePeriodSeconds": 1}
        self.create(*(build_object("Pod", node, nodeName=node, **spec) for node in nodes))
        for node in nodes:
            eventually(lambda node=node: self.fetch(node, "127.0.0.1") == PAGE, f"the pod on {node} runs")

    def read(self, resource: str, path: str) -> str:
        """Return a field of a Kubernetes object by its JSONPath."""
        return self.kubectl("get", resource, f"-o=jsonpath={{{path}}}").strip()

    def get_pod_ips(self, node: str) -> list[str]:
        """Return the IP addresses of a node's pod, IPv4 first."""
        return self.read(f"pod/{node}", ".status.podIPs[*].ip").split()

    def get_public_key(self, node: str) -> str:
        """Return the key that a node has published on its Node object."""
        lease = self.read(f"node/{node}", r".metadata.annotations.flannel\.alpha\.coreos\.com/backend-data")
        return json.loads(lease or "{}").get("PublicKey", "")

    def list_peers(self, node: str) -> dict[str, list[str]]:
        """Return the allowed CIDRs of each of a node's WireGuard peers, by public key."""
        if node not in self.machines:
            return userspace_flannel.list_peers(node)
        lines = self.shell(node, "wg show flannel-wg allowed-ips").splitlines()
        return {key: cidrs for key, *cidrs in map(str.split, lines)}

    def fetch(self, client: str, address: str, port: int = 80) -> str:
        """Request the page from the pod of the node `client`. Return "" on failure."""
        url = f"http://[{address}]:{port}" if ":" in address else f"http://{address}:{port}"
        command = ("exec", client, "--", "timeout", "3", "wget", "-qO-", url)
        result = self.kubectl.try_run(*command)
        return result.output if result.ok else ""

    def wait_for_traffic(self, client: str, server: str) -> None:
        """Wait until the pod on `client` reaches the pod on `server`."""

        def is_reachable() -> bool:
            return any(self.fetch(client, address) == PAGE for address in self.get_pod_ips(server)[:1])

        eventually(is_reachable, f"{client} reaches {server}")

    def verify_encrypted(self, request: Callable[[], str]) -> None:
        """Verify that a request returns the page, which crosses the network only in whole WireGuard packets."""
        with capture_packets(self.fleet.lab) as packets:
            assert request() == PAGE
        assert not has_marker(packets)
        assert not any(packet.is_fragment for packet in packets)
        assert sum(len(packet.data) for packet in packets if packet.udp_port == WIREGUARD.port) > len(PAGE)

    def verify_pod_traffic(self, client: str, server: str) -> None:
        """Verify the encryption from a pod and from its host to another node's pod, and that the capture works."""
        for address in self.get_pod_ips(server):
            self.verify_encrypted(lambda address=address: self.fetch(client, address))
        self.verify_encrypted(lambda: self.fetch_from_host(client, self.get_pod_ips(server)[0]))
        with capture_packets(self.fleet.lab) as packets:
            assert self.fetch(client, self.read(f"pod/{server}", ".status.hostIP"), HOST_PORT) == PAGE
        assert has_marker(packets), "traffic to a node's own IP address is not encrypted"

    def fetch_from_host(self, node: str, address: str, port: int = 80, hostname: str = "web") -> str:
        """Request the page from a node's network namespace."""
        request = rf"exec 3<>/dev/tcp/{address}/{port}; printf 'GET / HTTP/1.0\r\nHost: {hostname}\r\n\r\n' >&3"
        return self.shell(node, f"timeout {TIMEOUT_SECONDS} bash -e <<'END'\n{request}; tail -c {len(PAGE)} <&3\nEND")

    def verify_node_port(self, entry: str, server: str) -> None:
        """Verify the encryption between a node's NodePort and another node's pod."""
        self.create(build_object("Service", "web", type="NodePort", selector={"app": server}, ports=[{"port": 80}]))
        port = int(self.read("service/web", ".spec.ports[0].nodePort"))
        address, cluster_ip = self.read(f"pod/{entry}", ".status.hostIP"), self.read("service/web", ".spec.clusterIP")
        eventually(lambda: self.fetch(entry, address, port) == PAGE, "the NodePort responds")
        self.verify_encrypted(lambda: self.fetch_from_host(entry, address, port))
        self.verify_encrypted(lambda: self.fetch_from_host(entry, cluster_ip))

    def verify_mtu(self, client: str, server: str) -> None:
        """Verify that a pod's largest packet fits through the tunnel."""
        mtu = int(self.kubectl("exec", client, "--", "cat", "/sys/class/net/eth0/mtu"))
        assert mtu == int(self.shell(client, "cat /sys/class/net/flannel-wg/mtu"))
        ping = ("ping", "-c1", f"-W{TIMEOUT_SECONDS}", f"-s{mtu - 28}", self.get_pod_ips(server)[0])
        with capture_packets(self.fleet.lab) as packets:
            self.kubectl("exec", client, "--", *ping)
        assert sum(len(packet.data) > mtu for packet in packets if packet.udp_port == WIREGUARD.port) >= 2

    def verify_network_policy(self, allowed: str, denied: str, server: str) -> None:
        """Verify that a NetworkPolicy distinguishes the pods of two other nodes."""
        self.wait_for_traffic(denied, server)
        self.create(
            build_network_policy(server, ingress=[{"from": [{"podSelector": {"matchLabels": {"app": allowed}}}]}])
        )
        for address in self.get_pod_ips(server):
            eventually(lambda address=address: not self.fetch(denied, address), "the NetworkPolicy is enforced")
            assert self.fetch(allowed, address) == PAGE
            assert self.fetch(denied, address) == ""
        self.kubectl("delete", "networkpolicy", server)
        self.wait_for_traffic(denied, server)

    def verify_lost_interface(self, client: str, server: str) -> None:
        """Verify that nothing leaks while flannel's interface is missing, and that flannel returns with its key."""
        key, address = self.get_public_key(client), self.get_pod_ips(server)[0]
        with capture_packets(self.fleet.lab) as packets:
            self.shell(client, SEND_WITHOUT_FLANNEL_SCRIPT.format(marker=MARKER, address=address))
            self.wait_for_traffic(client, server)
        assert not has_marker(packets)
        assert not any(packet.destination in cidr for packet in packets for cidr in POD_CIDRS)
        assert self.get_public_key(client) == key

    def verify_private_key(self, node: str) -> None:
        """Verify that only root can read a node's private key, and that no log or container description has it."""
        assert self.shell(node, f"stat -c '%a %U' {WIREGUARD_DIRECTORY} {WIREGUARD_KEY}") == "700 root\n400 root\n"
        read_logs = "for name in fairlead-flannel fairlead-agent; do docker logs $name; docker inspect $name; done 2>&1"
        assert self.shell(node, f"{read_logs} | grep -cFf {WIREGUARD_KEY} || true") == "0\n"

    def verify_removal(self, node: str, *others: str) -> None:
        """Remove a node, and verify that it is clean and that the other nodes no longer accept its key."""
        key = self.get_public_key(node)
        assert all(self.list_peers(other)[key] for other in others)
        self.kubectl("delete", "pod", node)
        self.fleet.run("node", "remove", node, "--yes", node)
        assert find_leftovers(lambda script: self.shell(node, script)) == []
        eventually(lambda: all(key not in self.list_peers(other) for other in others), "the peer is removed")
