"""Sets up a Debian virtual machine with systemd-resolved as the only node of a fleet, and creates its cluster.

The server has split DNS, as with a VPN: a global DNS server, and another one for a single domain on one link.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from fairlead_agent.runtime.container_spec import COMPONENT_LABEL
from fairlead_cli.bringup.wait import wait_until
from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.lab import network
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.data_disks import ensure_image_disk
from fairlead_testing.lab.debian_disk import DEBIAN_SERVER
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
STEP_TIMEOUT_SECONDS = 300.0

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
# The settings that the requirements page recommends, and the remedies of the `inotify` and `open-files` checks.
RECOMMENDED_SETTINGS_SCRIPT = """
mkdir -p /etc/docker /etc/sysctl.d
echo '{"live-restore": true, "log-opts": {"max-size": "50m", "max-file": "3"},
  "default-ulimits": {"nofile": {"Name": "nofile", "Soft": 1048576, "Hard": 1048576}}}' > /etc/docker/daemon.json
echo fs.inotify.max_user_instances=8192 > /etc/sysctl.d/90-inotify.conf
sysctl --quiet --load /etc/sysctl.d/90-inotify.conf
systemctl restart docker.service
"""


@dataclass(frozen=True)
class ControlPlaneMachine:
    """A virtual machine and the fleet in which it is the only node."""

    fleet: LabCluster
    machine: VirtualMachine

    def join(self) -> None:
        """Run the join command from `fairlead token create`, and wait until the agent is connected."""
        command = self.fleet.json("token", "create", "--cluster", self.fleet.name)["command"]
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

    def apply_remedies(self) -> None:
        """Apply the recommended settings and restart Docker."""
        self.machine.shell(RECOMMENDED_SETTINGS_SCRIPT, STEP_TIMEOUT_SECONDS)
        self.wait_for_agent()

    def create_cluster(self) -> None:
        """Create a single-node cluster whose only add-on with pods is local storage, and write its kubeconfig."""
        lab = self.fleet.lab
        spec = {
            "kubernetes": ImageBuilder().recipes.release,
            "controlPlane": {"nodes": [NODE]},
            "addons": {"metricsServer": False, "networkPolicies": False},
        }
        path = lab.directory / "single-node.yaml"
        document = {"apiVersion": "fairlead/v1", "kind": "Cluster", "metadata": {"name": lab.name}, "spec": spec}
        path.write_text(json.dumps(document), encoding="utf-8")
        result = self.fleet.fairlead("apply", "-f", str(path), "--skip-check=etcd-disk")
        assert result.ok, result.output + result.errors + self.read_agent_log()
        self.fleet.refresh_kubeconfig()

    def list_crashed_components(self) -> list[str]:
        """Return the component containers that Docker has restarted."""
        template = "{{if .RestartCount}}{{.Name}}{{end}}"
        containers = f"$(docker ps --all --quiet --filter label={COMPONENT_LABEL})"
        return self.machine.shell(f"docker inspect --format '{template}' {containers}").split()


@contextmanager
def run_control_plane_machine(fleet: LabCluster, directory: Path) -> Iterator[ControlPlaneMachine]:
    """Run a server with Debian 13, Debian's Docker in its default configuration, and the cluster's images."""
    addresses = network.require_addresses(fleet.lab)
    address = get_machine_address(fleet.lab)
    public, private = address.ip + 1, address.ip + 2
    start_dns_server(fleet.lab, public, {PUBLIC_NAME: PUBLIC_ADDRESS})
    start_dns_server(fleet.lab, private, {PRIVATE_NAME: PRIVATE_ADDRESS})
    boot = prepare_server_boot(DEBIAN_SERVER, ensure_image_disk(RECIPES))
    with run_virtual_machine(directory, fleet.lab.bridge, boot) as vm:
        vm.wait_for_guest_agent()  # Without a network, the boot would wait for two minutes.
        script = SETUP_SCRIPT.format(node=NODE, address=address, gateway=addresses.host, public=public, private=private)
        vm.shell(script, STEP_TIMEOUT_SECONDS)
        vm.wait_for_boot()
        yield ControlPlaneMachine(fleet, vm)
