"""A virtual machine with systemd, cgroup v2 and its own kernel joins at first boot, runs a pod, reboots, and leaves.

The machine gets only the output of `fairlead provision cloud-init`. Without hardware virtualization it is emulated,
which takes 15 minutes. A second machine gets the output of `fairlead provision ignition` and only joins.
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
from fairlead_cli.render.provisioning import JOIN_SCRIPT_PATH, JOIN_UNIT
from fairlead_testing.lab.agent_images import push_agent_variant
from fairlead_testing.lab.bare_servers import (
    CONNECTED_LOG_LINE,
    NGINX_GREETING,
    BareServers,
    build_node_pod,
    run_bare_servers,
)
from fairlead_testing.lab.virtual_machine import (
    VirtualMachine,
    build_deployment,
    get_machine_address,
    prepare_cloud_init_boot,
    prepare_ignition_boot,
    run_virtual_machine,
)
from fairlead_testing.lab.workloads import wait_for_value

pytestmark = pytest.mark.timeout(5400)

NAME = "metal"
JOIN_TIMEOUT_SECONDS, REBOOT_TIMEOUT_SECONDS = 1800.0, 900.0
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
OPERATION_TIMEOUT_SECONDS, POD_TIMEOUT_SECONDS = 1800, 720


@pytest.fixture
def fleet() -> Iterator[BareServers]:
    """A controller that serves images, and one lab server for the control plane."""
    with run_bare_servers("machine", count=1) as bare_servers:
        push_images(bare_servers, *NODE_RECIPES, *ADDON_RECIPES)
        bare_servers.join()
        yield bare_servers


@pytest.fixture
def machine(fleet: BareServers, tmp_path_factory: pytest.TempPathFactory) -> Iterator[VirtualMachine]:
    """A virtual machine that has joined through cloud-init."""
    provisioning = fleet.fairlead("provision", "cloud-init", "--cluster", fleet.lab.name)
    assert provisioning.ok, provisioning.errors
    directory = tmp_path_factory.mktemp("machine")
    with run_virtual_machine(
        directory,
        fleet.lab.bridge,
        prepare_cloud_init_boot(directory, build_cloud_init_seed(fleet, provisioning.output)),
    ) as vm:
        wait_until_joined(fleet, vm)
        fleet.nodes.append(NAME)
        yield vm


def push_images(fleet: BareServers, *recipes: str) -> None:
    """Build the recipes and push their images to the fleet's registry."""
    for built in ImageBuilder().load(recipes).values():
        for image in built.images:
            result = fleet.fairlead("images", "push", image, timeout=300)
            assert result.ok, result.errors


def wait_until_joined(fleet: BareServers, machine: VirtualMachine) -> None:
    machine.wait_for_boot()
    assert machine.shell(f"systemctl is-enabled {JOIN_UNIT} docker.service").split() == ["enabled", "enabled"]
    log = partial(machine.shell, f"journalctl --no-pager --lines 10 --unit {JOIN_UNIT}")
    wait_until(
        partial(fleet.is_agent_connected, NAME),
        description=f"{NAME} has joined",
        timeout=JOIN_TIMEOUT_SECONDS,
        advice=log,
        period=2,
    )


def build_cloud_init_seed(fleet: BareServers, user_data: str) -> dict[str, str]:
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


def test_vm_runs_pods_survives_a_reboot_and_leaves_cleanly(fleet: BareServers, machine: VirtualMachine) -> None:
    assert machine.shell("docker info --format '{{.CgroupDriver}} {{.CgroupVersion}}'") == "systemd 2\n"
    before = read_host_state(machine)
    result = fleet.apply(timeout=OPERATION_TIMEOUT_SECONDS)
    assert result.ok, result.output + result.errors
    with fleet.pods(POD_TIMEOUT_SECONDS):
        assert is_healthy(fleet)
    fleet.kubectl("create", "-f", "-", stdin=json.dumps(build_deployment("web", build_node_pod(NAME)["spec"])))
    wait = partial(wait_until, timeout=REBOOT_TIMEOUT_SECONDS, advice=lambda: machine.console, period=2)
    resolve = partial(fleet.kubectl.try_run, "exec", "deployment/web", "--", "getent", "hosts", "kubernetes")
    wait(lambda: resolve().ok, description="the Deployment's pod runs")
    machine.reboot()
    wait(lambda: resolve().ok, description="the Deployment's pod runs again")
    with fleet.pods(POD_TIMEOUT_SECONDS):
        wait(partial(is_healthy, fleet), description="the cluster is healthy again")
    fleet.delete_cluster(OPERATION_TIMEOUT_SECONDS)
    # The agent deletes the saved node firewall in the background.
    wait_for_value(lambda: read_host_state(machine) ^ before, set(), 15)


def test_vm_joins_at_first_boot_with_ignition(tmp_path_factory: pytest.TempPathFactory) -> None:
    directory = tmp_path_factory.mktemp("machine")  # A socket path must be short.
    with run_bare_servers("ignition", count=1) as fleet:
        push_images(fleet, image_source.AGENT)
        provisioning = fleet.fairlead("provision", "ignition", "--cluster", fleet.lab.name)
        assert provisioning.ok, provisioning.errors
        boot_config = prepare_ignition_boot(directory, provisioning.output, NAME, str(get_machine_address(fleet.lab)))
        with run_virtual_machine(directory, fleet.lab.bridge, boot_config) as machine:
            wait_until_joined(fleet, machine)
            assert machine.shell(f"find /etc -path {JOIN_SCRIPT_PATH}") == "", (
                "the script with the join token was not deleted"
            )


def test_agent_upgrade_survives_a_reboot_under_the_systemd_unit(tmp_path_factory: pytest.TempPathFactory) -> None:
    directory = tmp_path_factory.mktemp("machine")
    with run_bare_servers("unit", count=1) as fleet:
        push_images(fleet, image_source.AGENT)
        image = push_agent_variant(fleet, "next")
        seed = build_cloud_init_seed(fleet, fleet.fairlead("provision", "cloud-init").output)
        with run_virtual_machine(directory, fleet.lab.bridge, prepare_cloud_init_boot(directory, seed)) as machine:
            wait_until_joined(fleet, machine)
            unit = fleet.fairlead("files", "fairlead-agent.service").output
            machine.shell(INSTALL_UNIT_SCRIPT.format(unit=unit))
            old = wait_for_agent(fleet, machine)
            result = fleet.fairlead("agents", "upgrade", "--image", image, "--yes", timeout=REBOOT_TIMEOUT_SECONDS)
            assert result.ok, result.output + result.errors
            upgraded = wait_for_agent(fleet, machine)
            assert upgraded["Image"] != old["Image"]
            machine.reboot()
            recreated = wait_for_agent(fleet, machine)
            assert recreated["Id"] != upgraded["Id"], "the unit did not recreate the container"
            assert recreated["Image"] == upgraded["Image"]


def wait_for_agent(fleet: BareServers, machine: VirtualMachine) -> Any:
    """Wait until the machine's current agent container has connected, and return Docker's description of it."""
    script = f"docker logs fairlead-agent 2>&1 | grep -qF '{CONNECTED_LOG_LINE}'"
    wait_until(
        lambda: machine.attempt(script)[0] == 0 and fleet.is_agent_connected(NAME),
        description="the agent has connected",
        timeout=REBOOT_TIMEOUT_SECONDS,
        advice=lambda: machine.attempt("docker logs --tail 20 fairlead-agent 2>&1")[1],
        period=2,
    )
    return json.loads(machine.shell("docker inspect fairlead-agent"))[0]


def is_healthy(fleet: BareServers) -> bool:
    """Return whether the cluster is ready, and the machine's pod is reachable and resolves names."""
    [state] = [cluster["state"] for cluster in fleet.json("status")["clusters"]]
    address = fleet.kubectl("get", "pod", f"on-{NAME}", "-o=jsonpath={.status.podIP}")
    is_reachable = NGINX_GREETING in fleet.fetch_from_pod(fleet.nodes[0], address)
    return state == "ready" and is_reachable and bool(fleet.run_in_node_pod(NAME, "getent hosts kubernetes"))


def read_host_state(machine: VirtualMachine) -> set[str]:
    """Return the parts of the host's state that Kubernetes could change, one item per line."""
    return set(machine.shell(HOST_STATE_SCRIPT).splitlines())
