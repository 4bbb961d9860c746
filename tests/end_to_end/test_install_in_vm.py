"""`fairlead install` without hosts, on a Debian 13 virtual machine without Docker.

/var/lib/docker already has the unpacked images. test_install_over_ssh.py covers their transfer.
"""

import json
import shutil
from dataclasses import replace

import pytest

from end_to_end.test_lab_in_vm import ENVIRONMENT, STEP_TIMEOUT_SECONDS, write_environment
from fairlead_cli.bringup.wait import wait_until
from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.lab import bringup, down, network, product_cli
from fairlead_cli.lab.names import Lab
from fairlead_testing.images.upstream_release import copy_checkout
from fairlead_testing.lab.control_plane_machine import RECIPES
from fairlead_testing.lab.data_disks import ensure_image_disk
from fairlead_testing.lab.debian_disk import WITHOUT_DOCKER, write_file_system
from fairlead_testing.lab.dns_server import start_dns_server
from fairlead_testing.lab.virtual_machine import (
    build_deployment,
    get_machine_address,
    prepare_server_boot,
    run_virtual_machine,
)
from fairlead_testing.lab.workstation import run_as_root

pytestmark = pytest.mark.usefixtures("kvm")

LAB = Lab("single", 1)
IMAGES = (*RECIPES, "containerd", "controller")
INSTALL = "fairlead install --bundle fairlead.tar --skip-check etcd-disk"
INSTALL_TIMEOUT_SECONDS = 1200
IN_HOME = f'{ENVIRONMENT}unset KUBECONFIG; cd; kubectl() {{ command kubectl --kubeconfig static.kubeconfig "$@"; }}\n'
SETUP_SCRIPT = """
echo single > /etc/hostname; hostname single
printf '%s\\n' '[Match]' Name=eth0 '[Network]' Address={address} Gateway={gateway} DNS={dns} LinkLocalAddressing=no \\
  > /etc/systemd/network/10-eth0.network
systemctl restart systemd-networkd
printf '%s ext4 defaults 0 0\\n' '/dev/vdb /var/lib/docker' '/dev/vdc /mnt' >> /etc/fstab
systemctl daemon-reload
mkdir -p /var/lib/docker; mount /var/lib/docker; mount /mnt
/usr/lib/systemd/systemd-networkd-wait-online --interface=eth0
"""


def write_installation(root):
    """Write a checkout with its virtual environment, and a home directory with a bundle and a spec."""
    builder, home = ImageBuilder(), root / "home"
    home.mkdir(parents=True)
    options = ("--kubernetes", builder.recipes.release, "--from", builder.choose_source(IMAGES), "--no-compress")
    run_as_root(product_cli.find_executable("fairlead"), "bundle", "create", *options, "--out", home / "fairlead.tar")
    spec = {
        "kubernetes": builder.recipes.release,
        "runtime": "containerd",
        "controlPlane": {"count": 1},
        "addons": {"localStorage": False, "metricsServer": False, "networkPolicies": False},
    }
    document = {"apiVersion": "fairlead/v1", "kind": "Cluster", "metadata": {"name": "main"}, "spec": spec}
    (home / "cluster.yaml").write_text(json.dumps(document))
    copy_checkout(root / "checkout")
    [controller] = builder.load(["controller"]).values()
    write_environment(root, controller)


@pytest.fixture
def server(tmp_path):
    root, disk = tmp_path / "root", tmp_path / "home.ext4"
    try:
        write_installation(root)
        write_file_system(root, disk)
        shutil.rmtree(root)
        bringup.create_network(LAB)
        address, gateway = get_machine_address(LAB), network.require_addresses(LAB).host
        start_dns_server(LAB, address.ip + 1, {})
        boot = prepare_server_boot(WITHOUT_DOCKER, ensure_image_disk(IMAGES), disk)
        with run_virtual_machine(tmp_path, LAB.bridge, replace(boot, memory="4G")) as machine:
            machine.wait_for_guest_agent()  # Without a network, the boot would wait for two minutes.
            script = SETUP_SCRIPT.format(address=address, gateway=gateway, dns=address.ip + 1)
            machine.shell(script, STEP_TIMEOUT_SECONDS)
            machine.wait_for_boot()
            yield machine
    finally:
        disk.unlink(missing_ok=True)
        down.remove_lab(LAB)


def test_single_server_gets_docker_and_survives_a_reboot(server):
    def run(script, timeout=STEP_TIMEOUT_SECONDS):
        return server.shell(IN_HOME + script, timeout).strip()

    def wait_for_success(script):
        wait_until(
            lambda: server.attempt(IN_HOME + script, STEP_TIMEOUT_SECONDS)[0] == 0,
            description=f"`{script}` succeeds",
            timeout=STEP_TIMEOUT_SECONDS,
            advice=lambda: run(f"set +e; exec 2>&1; {script}; fairlead status; docker ps --all; true"),
            period=2,
        )

    def wait_for_pod(name):
        wait_for_success(f"kubectl exec deployment/{name} -- getent hosts kubernetes")

    def start_pod(name):
        pod = {"containers": [{"name": name, "image": "nginx", "imagePullPolicy": "Never"}]}
        run(f"echo '{json.dumps(build_deployment(name, pod))}' | kubectl create -f -")
        wait_for_pod(name)

    assert run("command -v docker || command -v dockerd || true") == ""
    # The console shows the progress, also after a timeout.
    run(f"bash -o pipefail -c '{INSTALL} -y 2>&1 | tee /dev/console'", INSTALL_TIMEOUT_SECONDS)
    run("cp .config/fairlead/recovery/*/main.kubeconfig static.kubeconfig")
    assert run("docker info --format '{{.LiveRestoreEnabled}}'") == "true"
    start_pod("before")

    processes = run("pgrep nginx")
    run("docker rm --force fairlead-containerd")
    wait_for_pod("before")
    run("systemctl daemon-reload; systemctl restart docker.service")
    wait_for_pod("before")
    assert run("pgrep nginx") == processes
    wait_for_success("kubectl get --raw /api/v1/nodes/single/proxy/metrics/cadvisor | grep -q 'container=.before.'")

    server.reboot()

    run("systemctl is-active docker.service")  # before any command can start Docker through its socket
    wait_for_pod("before")
    start_pod("after")
    assert json.loads(run(f"{INSTALL} -o json"))["changes"] == {}
