"""A virtual machine with systemd, cgroup v2 and its own kernel joins at first boot, runs a pod, reboots, and leaves.

The machine gets only the output of `fairlead provision cloud-init`. A second machine gets the output of
`fairlead provision ignition` and only joins.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from fairlead_cli.bringup.wait import wait_until
from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.lab import network, servers
from fairlead_cli.lab.images import image_source
from fairlead_cli.lab.names import Lab
from fairlead_cli.render.provisioning import JOIN_SCRIPT_PATH, JOIN_UNIT
from fairlead_testing.lab.agent_images import push_agent_variant
from fairlead_testing.lab.cluster import CONNECTED_LOG_LINE, LabCluster
from fairlead_testing.lab.labs import run_bare_servers
from fairlead_testing.lab.node_pods import build_node_pod, find_broken_connections
from fairlead_testing.lab.virtual_machine import (
    VirtualMachine,
    build_deployment,
    get_machine_address,
    prepare_cloud_init_boot,
    prepare_ignition_boot,
    run_virtual_machine,
)
from fairlead_testing.lab.workloads import eventually, wait_for_value

pytestmark = pytest.mark.usefixtures("kvm")

NAME = "metal"
TIMEOUT_SECONDS = 300
NODE_RECIPES = ("api-proxy", "coredns", "cri-dockerd", "flannel", "kube-proxy", "kubelet", "pause", image_source.AGENT)
ADDON_RECIPES = ("network-policies", "local-path-provisioner", "busybox")
INSTALL_UNIT_SCRIPT = """\
cat > /etc/systemd/system/fairlead-agent.service <<'END'
{unit}
END
docker inspect --format 'CONTROLLER={{{{index .Args 2}}}}' fairlead-agent > /etc/fairlead/agent.env
systemctl enable --now fairlead-agent.service
"""
# Ignores the empty chains that iptables creates and the modules that the kernel loads, because they have no owner.
HOST_STATE_SCRIPT = r"""
docker ps --all --format '{{.Names}}'; docker volume ls --quiet; docker network ls --format '{{.Name}}'
findmnt --raw --noheadings --output TARGET | grep -v -e ^/var/lib/docker/ -e ^/run/credentials/
ls /sys/class/net; ip route
{ iptables-save; ip6tables-save; } | grep ^-
cd /proc/sys; grep . vm/overcommit_memory kernel/panic kernel/panic_on_oops net/netfilter/nf_conntrack_max
grep . net/netfilter/nf_conntrack_tcp_timeout_*
find /etc /opt /root /srv /usr /var/lib -xdev -path /var/lib/docker -prune -o -path /var/lib/containerd -prune \
  -o -path /var/lib/fairlead -prune -o -path /var/lib/systemd -prune -o -path /var/lib/cloud -prune -o -print
"""


@pytest.fixture
def fleet() -> Iterator[LabCluster]:
    """A controller that serves images, and one lab server for the control plane."""
    with run_bare_servers(Lab("machine", 1)) as bare_servers:
        push_images(bare_servers, *NODE_RECIPES, *ADDON_RECIPES)
        bare_servers.join()
        yield bare_servers


@pytest.fixture
def machine(fleet: LabCluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[VirtualMachine]:
    """A virtual machine that has joined through cloud-init."""
    provisioning = fleet.run("provision", "cloud-init", "--cluster", fleet.name)
    directory = tmp_path_factory.mktemp("machine")
    with run_virtual_machine(
        directory,
        fleet.lab.bridge,
        prepare_cloud_init_boot(directory, build_cloud_init_seed(fleet, provisioning)),
    ) as vm:
        wait_until_joined(fleet, vm)
        fleet.nodes = [*fleet.nodes, NAME]
        yield vm


def push_images(fleet: LabCluster, *recipes: str) -> None:
    """Build the recipes and push their images to the fleet's registry."""
    for built in ImageBuilder().load(recipes).values():
        for image in built.images:
            fleet.run("images", "push", image)


def wait_until_joined(fleet: LabCluster, machine: VirtualMachine) -> None:
    machine.wait_for_boot()
    assert machine.shell(f"systemctl is-enabled {JOIN_UNIT} docker.service").split() == ["enabled", "enabled"]
    log = partial(machine.shell, f"journalctl --no-pager --lines 10 --unit {JOIN_UNIT}")
    wait_until(
        partial(fleet.is_agent_connected, NAME),
        description=f"{NAME} has joined",
        timeout=TIMEOUT_SECONDS,
        advice=log,
        period=2,
    )


def build_cloud_init_seed(fleet: LabCluster, user_data: str) -> dict[str, str]:
    """Build a provider's cloud-init files: the hostname, the IP address and a registry that replaces Docker Hub."""
    addresses = network.require_addresses(fleet.lab)
    settings = json.dumps(servers.build_daemon_config(addresses.registry))
    write = f"mkdir -p /etc/docker && echo '{settings}' > /etc/docker/daemon.json"
    interface = {
        "addresses": [str(get_machine_address(fleet.lab))],
        "routes": [{"to": "default", "via": str(addresses.host)}],
        "nameservers": {"addresses": servers.parse_nameservers(Path("/etc/resolv.conf").read_text(encoding="utf-8"))},
    }
    return {
        "meta-data": json.dumps({"instance-id": "first", "local-hostname": NAME}),
        "network-config": json.dumps({"version": 2, "ethernets": {"eth0": interface}}),
        "vendor-data": "#cloud-config\n" + json.dumps({"bootcmd": [["sh", "-c", write]]}),
        "user-data": user_data,
    }


def test_vm_runs_pods_survives_a_reboot_and_leaves_cleanly(fleet: LabCluster, machine: VirtualMachine) -> None:
    assert machine.shell("docker info --format '{{.CgroupDriver}} {{.CgroupVersion}}'") == "systemd 2\n"
    before = read_host_state(machine)
    fleet.apply()
    assert find_broken_connections(fleet) == []
    fleet.kubectl.apply_objects(build_deployment("web", build_node_pod(NAME)["spec"]))
    fleet.kubectl.run_when_started("deployment/web", "getent hosts kubernetes")

    machine.reboot()

    resolve = partial(fleet.kubectl.try_run, "exec", "deployment/web", "--", "getent", "hosts", "kubernetes")
    eventually(lambda: resolve().ok, "the Deployment's pod runs again", TIMEOUT_SECONDS)
    fleet.wait_until_ready()
    assert find_broken_connections(fleet) == []
    fleet.delete_cluster()
    # The agent deletes the saved node firewall in the background.
    wait_for_value(lambda: read_host_state(machine) ^ before, set(), 15)


def test_vm_joins_at_first_boot_with_ignition(tmp_path_factory: pytest.TempPathFactory) -> None:
    directory = tmp_path_factory.mktemp("machine")  # A socket path must be short.
    with run_bare_servers(Lab("ignition", 1)) as fleet:
        push_images(fleet, image_source.AGENT)
        provisioning = fleet.run("provision", "ignition", "--cluster", fleet.name)
        boot_config = prepare_ignition_boot(directory, provisioning, NAME, str(get_machine_address(fleet.lab)))
        with run_virtual_machine(directory, fleet.lab.bridge, boot_config) as machine:
            wait_until_joined(fleet, machine)
            assert machine.shell(f"find /etc -path {JOIN_SCRIPT_PATH}") == "", (
                "the script with the join token was not deleted"
            )


def test_agent_upgrade_survives_a_reboot_under_the_systemd_unit(tmp_path_factory: pytest.TempPathFactory) -> None:
    directory = tmp_path_factory.mktemp("machine")
    with run_bare_servers(Lab("unit", 1)) as fleet:
        push_images(fleet, image_source.AGENT)
        image = push_agent_variant(fleet, "next")
        seed = build_cloud_init_seed(fleet, fleet.run("provision", "cloud-init"))
        with run_virtual_machine(directory, fleet.lab.bridge, prepare_cloud_init_boot(directory, seed)) as machine:
            wait_until_joined(fleet, machine)
            unit = fleet.run("files", "fairlead-agent.service")
            machine.shell(INSTALL_UNIT_SCRIPT.format(unit=unit))
            old = wait_for_agent(fleet, machine)
            fleet.run("agents", "upgrade", "--image", image, "--yes")
            upgraded = wait_for_agent(fleet, machine)
            assert upgraded["Image"] != old["Image"]
            machine.reboot()
            recreated = wait_for_agent(fleet, machine)
            assert recreated["Id"] != upgraded["Id"], "the unit did not recreate the container"
            assert recreated["Image"] == upgraded["Image"]


def wait_for_agent(fleet: LabCluster, machine: VirtualMachine) -> Any:
    """Wait until the machine's current agent container has connected, and return Docker's description of it."""
    script = f"docker logs fairlead-agent 2>&1 | grep -qF '{CONNECTED_LOG_LINE}'"
    wait_until(
        lambda: machine.attempt(script)[0] == 0 and fleet.is_agent_connected(NAME),
        description="the agent has connected",
        timeout=TIMEOUT_SECONDS,
        advice=lambda: machine.attempt("docker logs --tail 20 fairlead-agent 2>&1")[1],
        period=2,
    )
    return json.loads(machine.shell("docker inspect fairlead-agent"))[0]


def read_host_state(machine: VirtualMachine) -> set[str]:
    """Return the parts of the host's state that Kubernetes could change, one item per line."""
    return set(machine.shell(HOST_STATE_SCRIPT).splitlines())
