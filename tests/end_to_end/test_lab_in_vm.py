"""`fairlead lab up` on a machine like a laptop: systemd, cgroup v2, systemd-resolved, AppArmor and a full disk.

This machine builds and unpacks the images for the cache of the virtual machine, which has no internet access.
"""

from __future__ import annotations

import json
import shutil
from dataclasses import replace

import pytest
from rich.console import Console

from fairlead_cli.bringup.progress import StepLineDisplay
from fairlead_cli.bringup.steps import run_steps
from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.lab import bringup, down, network
from fairlead_cli.lab.host import docker
from fairlead_cli.lab.images import mirror, unpacked
from fairlead_cli.lab.images.image_source import AGENT_IMAGES, HOST_IMAGES, NGINX, ImageSource
from fairlead_cli.lab.images.selection import select_images
from fairlead_cli.lab.names import AddonSet, Lab
from fairlead_testing.images.upstream_release import copy_checkout
from fairlead_testing.lab.data_disks import ensure_image_disk
from fairlead_testing.lab.debian_disk import CLOUD_INIT, write_file_system
from fairlead_testing.lab.dns_server import start_dns_server
from fairlead_testing.lab.virtual_machine import get_machine_address, prepare_server_boot, run_virtual_machine

pytestmark = pytest.mark.usefixtures("kvm")

LAB = Lab("laptop", 1)
HOST_STEPS = {"engine", "network", "preflight", "images", "lab images", "agent image", "unpacked", "registry"}
NAME, ADDRESS = "www.public.test", "192.0.2.1"
STEP_TIMEOUT_SECONDS, UP_TIMEOUT_SECONDS = 600, 2000
# Runs in the controller's image, which has a virtual environment for Debian 13's Python.
INSTALL_SCRIPT = """
cp -a /opt/fairlead /mnt/venv
sed s,/opt/fairlead,/mnt/venv, /usr/local/bin/fairlead-controller > /mnt/venv/bin/fairlead-controller
sed s/fairlead_controller/fairlead_cli/ /mnt/venv/bin/fairlead-controller > /mnt/venv/bin/fairlead
chmod +x /mnt/venv/bin/fairlead*
cd /mnt/checkout; python3 -m compileall -q proto controller cli
"""
SETUP_SCRIPT = """
printf '%s\\n' '[Match]' Name=eth0 '[Network]' Address={address} Gateway={gateway} DNS={dns} LinkLocalAddressing=no \\
  > /etc/systemd/network/10-eth0.network
systemctl restart systemd-networkd
systemctl stop '*.timer' docker.socket docker.service
mkdir -p /var/lib/docker; mount /dev/vdb /var/lib/docker; mount /dev/vdc /mnt
fallocate --length $(($(df --output=avail -B1 /var/lib/docker | tail -1) - 6000000000)) /var/lib/docker/videos
"""
ENVIRONMENT = """
cd /mnt/checkout
export HOME=/mnt/home PATH=/mnt/venv/bin:$PATH PYTHONPATH=$PWD/proto:$PWD/controller:$PWD/cli FAIRLEAD_CACHE=/mnt/cache
export KUBECONFIG=$HOME/.local/state/fairlead/labs/lab/kubeconfig
"""


def write_environment(root, controller):
    """Write the virtual environment for the checkout in `root`, from the controller's image."""
    options = ("--rm", "--network=none", f"--volume={root}:/mnt", "--entrypoint=sh")
    docker.run("run", *options, controller.images[0], "-ec", INSTALL_SCRIPT)


def write_installation(root):
    """Write a checkout with its virtual environment, and a cache for a lab without add-ons."""
    builder, source, selection = ImageBuilder(), ImageSource(), select_images(AddonSet.NONE, (), can_defer=False)
    names = (*selection.initial, *HOST_IMAGES, *AGENT_IMAGES)
    source.resolve_origin(names)
    steps = [step for step in bringup.build_steps(LAB, source, selection) if step.name in HOST_STEPS]
    run_steps(steps, StepLineDisplay(Console()))
    for path in (
        *(image.archive for image in source.get(*names)),
        *builder.cache.root.glob("refresh-stamp"),
        bringup.find_unpacked_images(LAB, source, selection.initial),
        mirror.get_cached_data_path(*source.get(NGINX)),
    ):
        directory = root / "cache" / path.parent.relative_to(builder.cache.root)
        directory.mkdir(parents=True, exist_ok=True)
        unpacked.copy_directory(path, directory)
    copy_checkout(root / "checkout")
    [controller] = source.load(["controller"], print)
    write_environment(root, controller)
    shutil.copy(source.get_program("kubectl", print), root / "venv/bin/kubectl")


@pytest.fixture
def laptop(tmp_path):
    """A Debian 13 machine whose Docker is stopped, and whose disk has 6 GB free."""
    root, disk = tmp_path / "root", tmp_path / "home.ext4"
    try:
        write_installation(root)
        write_file_system(root, disk)
        shutil.rmtree(root)
        address, gateway = get_machine_address(LAB), network.require_addresses(LAB).host
        start_dns_server(LAB, address.ip + 1, {NAME: ADDRESS})
        boot = prepare_server_boot(CLOUD_INIT, ensure_image_disk(HOST_IMAGES), disk)
        # This system has Python. Its cloud-init has no user data.
        with run_virtual_machine(
            tmp_path, LAB.bridge, replace(boot, kernel="cloud-init=disabled", memory="8G")
        ) as machine:
            machine.wait_for_boot()
            machine.shell(
                SETUP_SCRIPT.format(address=address, gateway=gateway, dns=address.ip + 1), STEP_TIMEOUT_SECONDS
            )
            yield machine
    finally:
        disk.unlink(missing_ok=True)
        down.remove_lab(LAB)


def test_lab_runs_the_sample_pod_on_a_laptop(laptop):
    def run(script, timeout=STEP_TIMEOUT_SECONDS):
        return laptop.shell(ENVIRONMENT + script, timeout).strip()

    assert run("stat --file-system --format=%T /sys/fs/cgroup") == "cgroup2fs"
    assert "nameserver 127.0.0.53" in run("cat /etc/resolv.conf")
    assert int(run("df --output=pcent /var/lib/docker | tr -dc 0-9")) > 90

    # The console shows the progress, also after a timeout.
    run("bash -o pipefail -c 'fairlead lab up --servers 1 --addons none 2>&1 | tee /dev/console'", UP_TIMEOUT_SECONDS)

    assert {"cpu", "memory", "pids"} <= set(run("docker exec lab-1 cat /sys/fs/cgroup/cgroup.subtree_control").split())
    run("kubectl create -f nginx-test-pod.yaml; kubectl wait pod/nginx-test --for=condition=Ready --timeout=9m")
    assert run(f"kubectl exec nginx-test -- getent ahostsv4 {NAME}.").split()[0] == ADDRESS
    [node] = json.loads(run("kubectl get nodes -o json"))["items"]
    assert {item["type"]: item["status"] for item in node["status"]["conditions"]}["DiskPressure"] == "False"
