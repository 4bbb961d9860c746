"""Creates, reboots and powers off the servers of `fairlead lab servers`, which boot systemd."""

import time

from fairlead_cli.bringup.processes import run_checked
from fairlead_cli.bringup.wait import wait_until
from fairlead_cli.lab import network, product_cli
from fairlead_cli.lab.host import docker

CREATE_TIMEOUT_SECONDS = 1200
BOOT_TIMEOUT_SECONDS = 300
_READ_BOOT_ID = "cat /proc/sys/kernel/random/boot_id"


def create_servers(lab):
    command = [
        product_cli.find_executable("fairlead"),
        "lab",
        "servers",
        f"--name={lab.name}",
        f"--servers={lab.servers}",
    ]
    run_checked(command, timeout=CREATE_TIMEOUT_SECONDS, advice="Run the command to see all steps")


def run_on_server(node, script):
    """Run a script as root, and return its output. Raises StepError if it fails."""
    return docker.run("exec", "-i", node, "sh", "-e", stdin=script)


def get_server_address(lab, node):
    return str(network.require_addresses(lab).get_server_address(lab.nodes.index(node)))


def enable_ufw(*nodes):
    """Allow only SSH, as a provider's guide for a new server recommends."""
    for node in nodes:
        run_on_server(node, "ufw allow OpenSSH; ufw --force enable")


def reboot(*nodes):
    """Reboot servers at the same time, and wait until they have booted."""
    boot_ids = {node: read_boot_id(node) for node in nodes}
    for node in nodes:
        docker.run("exec", "--detach", node, "systemctl", "reboot")
    for node in nodes:
        _wait_for_boot(node, boot_ids[node])


def power_off(node):
    """Shut a server down through logind, which honors the kubelet's inhibitor lock, and wait until it is off."""
    docker.run("exec", "--detach", node, "systemctl", "poweroff")
    _wait(node, "is off", lambda: not docker.is_running(node))


def cut_power(*nodes):
    """Stop servers without a shutdown, and return a time just before the first one stopped."""
    started = time.time()
    docker.run("kill", *nodes)
    return started


def power_on(*nodes):
    """Start servers at the same time, and wait until they have booted."""
    docker.run("start", *nodes)
    for node in nodes:
        _wait_for_boot(node, "")


def read_boot_id(node):
    return run_on_server(node, _READ_BOOT_ID)


def _wait_for_boot(node, previous_id):
    script = f'[ "$({_READ_BOOT_ID})" != "{previous_id}" ] && systemctl is-system-running --wait'
    _wait(node, "has booted", lambda: docker.run_on_node(node, script).output.strip() in ("running", "degraded"))


def _wait(node, description, condition):
    wait_until(
        condition,
        description=f"{node} {description}",
        timeout=BOOT_TIMEOUT_SECONDS,
        advice=lambda: docker.read_logs(node, 30),
        period=0.5,
    )
