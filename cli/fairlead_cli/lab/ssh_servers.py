"""Creates lab servers with systemd, Docker and sshd, on which a user can try `fairlead install`."""

from __future__ import annotations

from functools import partial
from ipaddress import IPv4Address
from pathlib import Path
from typing import Any

from fairlead_cli.bringup.processes import run_checked
from fairlead_cli.bringup.steps import ReportStatus, SetupStep
from fairlead_cli.builder.estimate import BuildCost
from fairlead_cli.lab import bringup, network, servers
from fairlead_cli.lab.host import docker, machine
from fairlead_cli.lab.images.image_source import NGINX, REGISTRY, ImageSource, format_image_origins
from fairlead_cli.lab.names import Lab

IMAGE = "lab-node-ssh"
SHUTDOWN_TIMEOUT_SECONDS = 120
# Logins are refused during the boot. A failed unit does not prevent them, and the servers of 0.3.0 have no systemd.
_AWAIT_BOOT_SCRIPT = "systemctl is-system-running --wait || true"
_AUTHORIZE_SCRIPT = "mkdir -p ~admin/.ssh && cat > ~admin/.ssh/authorized_keys && cat /etc/ssh/ssh_host_ed25519_key.pub"


def get_config_path(lab: Lab) -> Path:
    """Return the SSH configuration for the lab's servers."""
    return lab.directory / "ssh_config"


def has_containerd_store(lab: Lab, node: str) -> bool:
    """Return whether a server uses the containerd image store. The last of several keeps the classic image store.

    A new Ubuntu server has the containerd image store, in a version whose `docker save` can omit layers. So does the
    image's Docker 26 with this feature. The store's data is on the volume at /var/lib/containerd.
    """
    return lab.servers == 1 or node != lab.nodes[-1]


def build_boot_settings(lab: Lab, node: str, registry: IPv4Address) -> servers.BootSettings:
    """Build the settings of a server that boots systemd. The image's boot.sh explains the container options."""
    options = ("--cgroupns=private", "--tty", "--restart=on-failure", f"--stop-timeout={SHUTDOWN_TIMEOUT_SECONDS}")
    config: dict[str, Any] = {
        "exec-opts": ["native.cgroupdriver=systemd"],  # the default only on cgroup v2
        "features": {"containerd-snapshotter": has_containerd_store(lab, node)},
        "insecure-registries": [f"{registry}:5000"],  # otherwise, that store ignores the mirror's http://
    }
    if machine.needs_runtime_wrapper():
        config |= {"runtimes": {"fairlead": {"path": servers.RUNTIME_PATH}}, "default-runtime": "fairlead"}
    return servers.BootSettings(options, config)


def build_steps(lab: Lab, source: ImageSource) -> list[SetupStep]:
    """Build the steps that create the servers, their Docker Hub mirror and their SSH configuration."""

    def load_images(report: ReportStatus) -> str:
        return format_image_origins(source.load([IMAGE, REGISTRY, NGINX], report))

    def start_server(node: str, report: ReportStatus) -> str:
        [image] = source.get(IMAGE)
        addresses = network.require_addresses(lab)
        report("booting")
        boot = build_boot_settings(lab, node, addresses.registry)
        version = servers.ensure_server(lab, node, addresses, image.images[0], lambda _: None, boot)
        return f"Docker {version}"

    mirror = partial(bringup.check_mirror, lab, source), partial(bringup.start_mirror, lab, source)
    return [
        *bringup.build_preflight_steps(lab, BuildCost(), ()),
        SetupStep("images", "Lab images", lambda: None, load_images, ("preflight",)),
        SetupStep("registry", "Docker Hub mirror", *mirror, ("images",)),
        bringup.build_guard_step(lab, source, IMAGE, "images"),
        *(
            SetupStep(
                node, f"Server {node}", partial(bringup.check_server, node), partial(start_server, node), ("guard",)
            )
            for node in lab.nodes
        ),
        SetupStep("ssh", "SSH access", lambda: None, partial(_configure_ssh, lab), tuple(lab.nodes)),
    ]


def _configure_ssh(lab: Lab, report: ReportStatus) -> str:
    key = lab.directory / "ssh_key"
    known_hosts = lab.directory / "known_hosts"
    addresses = network.require_addresses(lab)
    run_keygen = partial(run_checked, timeout=60, advice="Install the OpenSSH client")
    if not key.exists():
        run_keygen(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key])
    public_key = run_keygen(["ssh-keygen", "-y", "-f", key])
    host_keys = ""
    config = ""
    for position, node in enumerate(lab.nodes):
        address = addresses.get_server_address(position)
        docker.run("exec", node, "sh", "-c", _AWAIT_BOOT_SCRIPT)
        host_keys += f"{address} {docker.run('exec', '-i', node, 'sh', '-c', _AUTHORIZE_SCRIPT, stdin=public_key)}\n"
        config += f"Host {node}\n  HostName {address}\n"
    config += (
        f'Host *\n  User admin\n  IdentitiesOnly yes\n  IdentityFile "{key}"\n  UserKnownHostsFile "{known_hosts}"\n'
    )
    known_hosts.write_text(host_keys, encoding="utf-8")
    get_config_path(lab).write_text(config, encoding="utf-8")
    return str(get_config_path(lab))
