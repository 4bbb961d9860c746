"""Sets up a Debian virtual machine with systemd-resolved as the only node of a fleet, and creates its cluster.

The server has split DNS, as with a VPN: a global DNS server, and another one for a single domain on one link.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from fairlead_cli.bringup.wait import wait_until
from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.lab import network
from fairlead_testing.lab.bare_servers import BareServers
from fairlead_testing.lab.data_disks import ensure_docker29_disk, ensure_image_disk
from fairlead_testing.lab.debian_disk import DEBIAN_SERVERS
from fairlead_testing.lab.dns_server import start_dns_server
from fairlead_testing.lab.virtual_machine import (
    VirtualMachine,
    get_machine_address,
    prepare_server_boot,
    run_virtual_machine,
)

NODE = "metal"
RECIPES = (
    *("agent", "etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet", "cri-dockerd"),
    *("api-proxy", "coredns", "flannel", "kube-proxy", "pause", "local-path-provisioner", "busybox", "nginx"),
)
PUBLIC_NAME, PUBLIC_ADDRESS = "www.public.test", "192.0.2.1"
PRIVATE_NAME, PRIVATE_ADDRESS = "wiki.corp.test", "192.0.2.2"
STEP_TIMEOUT_SECONDS, CLUSTER_TIMEOUT_SECONDS = 300.0, 900.0
APPLY_ATTEMPTS = 3
"""An emulated component can miss its start timeout, which is sized for real hardware. Another `apply` resumes."""

SETUP_SCRIPT = """
echo {node} > /etc/hostname; hostname {node}
mkdir -p /etc/systemd/resolved.conf.d
printf '%s\\n' '[Resolve]' DNS={public} FallbackDNS= > /etc/systemd/resolved.conf.d/provider.conf
printf '%s\\n' '[Match]' Name=eth0 '[Network]' Address={address} Gateway={gateway} LinkLocalAddressing=no \\
  DNS={private} 'Domains=~corp.test' DNSDefaultRoute=no > /etc/systemd/network/10-eth0.network
systemctl restart systemd-networkd systemd-resolved
systemctl stop docker.socket docker.service
echo '/dev/vdb /var/lib/docker ext4 defaults 0 0' >> /etc/fstab
systemctl daemon-reload
mkdir -p /var/lib/docker; mount /var/lib/docker
systemctl start docker.service
"""
# Installs the programs as docker.com's static binaries are installed. containerd remains Debian's.
DOCKER29_SCRIPT = """
mount -o ro /dev/vdc /mnt; cp /mnt/bin/* /usr/local/bin; umount /mnt
mkdir -p /etc/systemd/system/docker.service.d
printf '%s\\n' '[Service]' ExecStart= \\
  'ExecStart=/usr/local/bin/dockerd -H fd:// --containerd=/run/containerd/containerd.sock' \\
  > /etc/systemd/system/docker.service.d/version.conf
systemctl daemon-reload
"""
# The settings that the requirements page recommends, and the remedies of the `inotify` and `open-files` checks.
RECOMMENDED_SETTINGS_SCRIPT = """
mkdir -p /etc/docker /etc/sysctl.d
echo '{"live-restore": true, "log-opts": {"max-size": "50m", "max-file": "3"},
  "default-ulimits": {"nofile": {"Name": "nofile", "Soft": 1048576, "Hard": 1048576}}}' > /etc/docker/daemon.json
echo fs.inotify.max_user_instances=8192 > /etc/sysctl.d/90-inotify.conf
sysctl --quiet --load /etc/sysctl.d/90-inotify.conf
systemctl restart docker.service
"""
# An emulated API server can stall for longer than the default 10 seconds, after which a leader exits.
RELAXED_LEADER_ELECTION = {
    "leader-elect-lease-duration": "60s",
    "leader-elect-renew-deadline": "50s",
    "leader-elect-retry-period": "10s",
}


@dataclass(frozen=True)
class ControlPlaneMachine:
    """A virtual machine and the fleet in which it is the only node."""

    fleet: BareServers
    machine: VirtualMachine

    def join(self) -> None:
        """Run the join command from `fairlead token create`, and wait until the agent is connected."""
        command = self.fleet.json("token", "create", "--cluster", self.fleet.lab.name)["command"]
        self.machine.shell(command, STEP_TIMEOUT_SECONDS)
        self.wait_for_agent()

    def wait_for_agent(self) -> None:
        """Wait until the agent responds and can reach Docker."""
        wait_until(
            lambda: self.fleet.is_agent_connected(NODE) and self.fleet.fairlead("docker", "ps", "--node", NODE).ok,
            description="the agent responds",
            timeout=STEP_TIMEOUT_SECONDS,
            advice=self.read_agent_log,
            period=3,
        )

    def read_agent_log(self) -> str:
        """Return the last lines of the agent's log."""
        return self.machine.attempt("docker logs --tail 40 fairlead-agent 2>&1")[1]

    def check_node(self) -> dict[str, Any]:
        """Run `fairlead node check` and return the findings by check name."""
        [node] = self.fleet.json("node", "check", NODE)
        return {finding["check"]: finding for finding in node["findings"]}

    def apply_remedies(self, *, upgrade_docker: bool) -> None:
        """Apply the recommended settings and restart Docker, optionally as Docker 29."""
        script = (DOCKER29_SCRIPT if upgrade_docker else "") + RECOMMENDED_SETTINGS_SCRIPT
        self.machine.shell(script, STEP_TIMEOUT_SECONDS)
        self.wait_for_agent()

    def create_cluster(self) -> None:
        """Create a single-node cluster whose only add-on with pods is local storage, and write its kubeconfig."""
        lab = self.fleet.lab
        spec = {
            "kubernetes": ImageBuilder().recipes.release,
            "controlPlane": {"nodes": [NODE]},
            "addons": {"metricsServer": False, "networkPolicies": False},
            "components": {
                name: {"args": RELAXED_LEADER_ELECTION} for name in ("kube-controller-manager", "kube-scheduler")
            },
        }
        path = lab.directory / "single-node.yaml"
        document = {"apiVersion": "fairlead/v1", "kind": "Cluster", "metadata": {"name": lab.name}, "spec": spec}
        path.write_text(json.dumps(document), encoding="utf-8")
        for _ in range(APPLY_ATTEMPTS):
            result = self.fleet.fairlead("apply", "-f", str(path), timeout=CLUSTER_TIMEOUT_SECONDS)
            if result.ok or self.has_restarted_component():
                break
        assert result.ok, result.output + result.errors + self.read_agent_log()
        result = self.fleet.fairlead("kubeconfig", lab.name, "--out", str(lab.kubeconfig))
        assert result.ok, result.errors

    def has_restarted_component(self) -> bool:
        """Return whether Docker has restarted any container, which means that a component crashed."""
        counts = self.machine.shell("docker inspect --format '{{.RestartCount}}' $(docker ps --all --quiet)")
        return set(counts.split()) != {"0"}

    def is_cluster_ready(self) -> bool:
        """Return whether `fairlead status` reports the cluster as ready."""
        return [cluster["state"] for cluster in self.fleet.json("status")["clusters"]] == ["ready"]

    def describe(self) -> str:
        """Return the state of the cluster and its pods, and the agent's log, for a failure message."""
        kubectl = partial(self.fleet.kubectl.try_run, timeout=60)
        results = (self.fleet.fairlead("status"), kubectl("get", "pods,events", "--all-namespaces"))
        return "\n".join([*(result.output + result.errors for result in results), self.read_agent_log()])


@contextmanager
def run_control_plane_machine(fleet: BareServers, debian: str, directory: Path) -> Iterator[ControlPlaneMachine]:
    """Run a server with Debian 12 or 13, Debian's Docker in its default configuration, and the cluster's images."""
    addresses = network.require_addresses(fleet.lab)
    address = get_machine_address(fleet.lab)
    public, private = address.ip + 1, address.ip + 2
    start_dns_server(fleet.lab, public, {PUBLIC_NAME: PUBLIC_ADDRESS})
    start_dns_server(fleet.lab, private, {PRIVATE_NAME: PRIVATE_ADDRESS})
    disks = [ensure_image_disk(RECIPES), *([ensure_docker29_disk()] if debian == "12" else [])]
    with run_virtual_machine(directory, fleet.lab.bridge, prepare_server_boot(DEBIAN_SERVERS[debian], *disks)) as vm:
        vm.wait_for_guest_agent()  # Without a network, the boot would wait for two minutes.
        script = SETUP_SCRIPT.format(node=NODE, address=address, gateway=addresses.host, public=public, private=private)
        vm.shell(script, STEP_TIMEOUT_SECONDS)
        vm.wait_for_boot()
        yield ControlPlaneMachine(fleet, vm)
