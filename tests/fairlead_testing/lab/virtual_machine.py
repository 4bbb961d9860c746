"""Runs a QEMU virtual machine with systemd, cgroup v2 and its own kernel on a lab's network.

The machine receives user data as in a cloud. Tests can read its console and get a root shell through the QEMU guest
agent, which needs no network. The machine needs KVM.
"""

from __future__ import annotations

import base64
import json
import secrets
import socket
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from ipaddress import IPv4Interface
from pathlib import Path
from typing import Any

from fairlead_cli.bringup.processes import StepError, read_log_tail, run_checked
from fairlead_cli.bringup.wait import wait_until
from fairlead_cli.lab import network
from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.debian_disk import CLOUD_INIT, IGNITION, DiskImage, GuestSystem, ensure_debian_disk

BOOT_TIMEOUT_SECONDS = 300.0  # a boot takes about 20 seconds
GUEST_AGENT_TIMEOUT_SECONDS = 10.0
TAP_PREFIX = "virtual-card"
ADDRESS_INDEX = 100  # In the lab's subnet, after all servers.


class VirtualMachine:
    """A running virtual machine. `directory` contains its console log and sockets."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    @property
    def console(self) -> str:
        """The last lines of the console log."""
        return read_log_tail(self._directory / "console.log", 20)

    def shell(self, script: str, timeout: float = 120) -> str:
        """Run a script as root, assert success and return its output."""
        code, output, errors = self.attempt(script, timeout)
        assert code == 0, f"{script}: exit code {code}\n{output}{errors}"
        return output

    def attempt(self, script: str, timeout: float = 120) -> tuple[int, str, str]:
        """Run a script as root and return its exit code, stdout and stderr."""
        options = {"path": "/bin/sh", "arg": ["-e"], "capture-output": True, "input-data": _encode_base64(script)}
        pid = self._call_guest_agent("guest-exec", options)["pid"]

        def get_exit_status() -> dict[str, Any] | None:
            status: dict[str, Any] = self._call_guest_agent("guest-exec-status", {"pid": pid})
            return status if status["exited"] else None

        result = wait_until(
            get_exit_status,
            description=f"`{script[:60]}` exits",
            timeout=timeout,
            advice=lambda: self.console,
            period=1,  # the guest logs every request
        )
        return result.get("exitcode", -1), _decode_output(result, "out-data"), _decode_output(result, "err-data")

    def reboot(self) -> None:
        """Reboot the machine and wait until it is up."""
        before = self.shell("cat /proc/sys/kernel/random/boot_id").strip()
        with suppress(OSError, ValueError, StepError):  # it can go down before it responds
            self.attempt("systemctl reboot")
        self.wait_for_boot(after=before)

    def wait_for_guest_agent(self) -> None:
        """Wait until the machine can run scripts, which is before systemd has finished starting."""

        def is_responding() -> bool:
            assert "Kernel panic" not in self.console, self.console
            with suppress(OSError, ValueError, StepError):
                return self.attempt("true")[0] == 0
            return False

        wait_until(
            is_responding,
            description="the guest agent responds",
            timeout=BOOT_TIMEOUT_SECONDS,
            advice=lambda: self.console,
            period=1,
        )

    def wait_for_boot(self, after: str = "") -> str:
        """Wait until systemd has finished starting and return the boot ID. `after` is the previous boot ID."""

        def get_new_boot_id() -> str | None:
            assert "Kernel panic" not in self.console, self.console
            with suppress(OSError, ValueError, StepError):
                code, state, _ = self.attempt(
                    "systemctl is-system-running --wait || true; cat /proc/sys/kernel/random/boot_id"
                )
                boot = state.split()[-1] if code == 0 and state else ""
                return boot if boot != after else None
            return None

        return wait_until(
            get_new_boot_id,
            description="the machine boots",
            timeout=BOOT_TIMEOUT_SECONDS,
            advice=lambda: self.console,
            period=1,
        )

    def _call_guest_agent(self, command: str, arguments: Mapping[str, object]) -> Any:
        """Send one command to the guest agent. Raises OSError if the guest agent is not running."""
        sync_id = secrets.randbelow(2**31)  # responses before this ID belong to earlier commands
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(GUEST_AGENT_TIMEOUT_SECONDS)
            connection.connect(str(self._directory / "agent.sock"))
            for name, parameters in (("guest-sync", {"id": sync_id}), (command, arguments)):
                connection.sendall(json.dumps({"execute": name, "arguments": parameters}).encode() + b"\n")
            with connection.makefile("rb") as responses:
                while json.loads(responses.readline()).get("return") != sync_id:
                    pass
                response = json.loads(responses.readline())
        if "error" in response:
            raise StepError(f"the guest agent rejected {command}: {response['error']['desc']}", "")
        return response["return"]


@dataclass(frozen=True)
class BootConfig:
    """A guest system, with the QEMU and kernel arguments that deliver its user data."""

    system: GuestSystem
    qemu_args: tuple[str, ...]
    kernel: str = ""
    cpus: int = 2
    memory: str = "3G"


def prepare_cloud_init_boot(directory: Path, seed: Mapping[str, str]) -> BootConfig:
    """Write a cloud-init NoCloud seed from the files in `seed` and return the boot configuration."""
    seed_directory = directory / "seed"
    seed_directory.mkdir(parents=True)
    for name, text in seed.items():
        (seed_directory / name).write_text(text, encoding="utf-8")
    drive = f"file.driver=vvfat,file.dir={seed_directory},file.label=CIDATA,format=raw,if=virtio,readonly=on"
    return BootConfig(CLOUD_INIT, ("-drive", drive), "ds=nocloud")


def prepare_ignition_boot(directory: Path, config: str, name: str, address: str) -> BootConfig:
    """Return a boot configuration that passes an Ignition config, hostname and CIDR address through QEMU.

    It suits a single boot, because no boot loader removes `ignition.firstboot` afterward.
    """
    network_unit = f"[Match]\nName=eth0\n[Network]\nAddress={address}\nLinkLocalAddressing=no\n"
    args: list[str] = []
    for key, text in (("com.coreos/config", config), ("io.systemd.credentials/network.network.10-card", network_unit)):
        file = directory / Path(key).name
        file.write_text(text, encoding="utf-8")
        args += ["-fw_cfg", f"name=opt/{key},file={file}"]
    # Ignition enables units through presets, which systemd applies only at first boot. The first-boot prompts must be
    # disabled.
    systemd = f"systemd.condition_first_boot=yes systemd.firstboot=no systemd.hostname={name}"
    return BootConfig(IGNITION, tuple(args), f"ignition.firstboot ignition.platform.id=qemu {systemd}")


def prepare_server_boot(system: GuestSystem, *disks: Path) -> BootConfig:
    """Return the boot configuration of an installed server with data disks, which become /dev/vdb and so on.

    The server has no user data, so the test configures its hostname and network.
    """
    args = [arg for disk in disks for arg in ("-drive", _format_drive(disk))]
    return BootConfig(system, tuple(args))


def build_deployment(name: str, pod_spec: object) -> dict[str, Any]:
    """Build a Deployment whose pod returns after a reboot. A graceful node shutdown terminates a bare pod."""
    labels = {"app": name}
    spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod_spec}}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}


def get_machine_address(lab: Lab) -> IPv4Interface:
    """Return the IP address and prefix length of a virtual machine on a lab's network."""
    subnet = network.require_addresses(lab).subnet
    return IPv4Interface((subnet[ADDRESS_INDEX], subnet.prefixlen))


@contextmanager
def run_virtual_machine(
    directory: Path, bridge: str, boot_config: BootConfig, index: int = 0
) -> Iterator[VirtualMachine]:
    """Run a virtual machine that is attached to a local bridge for the duration of the block.

    Machines that run at the same time need a different `index`, from 0 to 9.
    """
    disk = ensure_debian_disk(boot_config.system)
    with _create_tap_interface(f"{TAP_PREFIX}{index}", bridge), (directory / "qemu.log").open("wb") as log:
        process = subprocess.Popen(
            _build_qemu_command(directory, disk, boot_config, index), stdin=subprocess.DEVNULL, stdout=log, stderr=log
        )
        try:
            yield VirtualMachine(directory)
        finally:
            process.kill()
            process.wait(timeout=30)


def _build_qemu_command(directory: Path, disk: DiskImage, boot_config: BootConfig, index: int) -> list[str]:
    """Build the QEMU command line. Disk writes survive reboots but not the QEMU process."""
    return [
        *("qemu-system-x86_64", "-nodefaults", "-display", "none", "-accel", "kvm", "-cpu", "max"),
        *(
            "-m",
            boot_config.memory,
            "-smp",
            str(boot_config.cpus),
            "-kernel",
            str(disk.kernel),
            "-initrd",
            str(disk.initrd),
        ),
        *("-append", f"root=/dev/vda rw console=ttyS0 net.ifnames=0 {boot_config.kernel}"),
        *("-serial", f"file:{directory / 'console.log'}"),
        *("-drive", _format_drive(disk.root)),
        *boot_config.qemu_args,
        *(
            "-netdev",
            f"tap,id=card,ifname={TAP_PREFIX}{index},script=no,downscript=no",
            "-device",
            f"virtio-net-pci,netdev=card,mac=52:54:00:12:34:5{index}",
        ),
        *("-device", "virtio-rng-pci", "-device", "virtio-serial"),
        *("-chardev", f"socket,id=agent,path={directory / 'agent.sock'},server=on,wait=off"),
        *("-device", "virtserialport,chardev=agent,name=org.qemu.guest_agent.0"),
    ]


def _format_drive(disk: Path) -> str:
    """Return QEMU's options for a disk whose writes go to a temporary file and are never flushed."""
    return f"file={disk},format=raw,if=virtio,snapshot=on,cache=unsafe,discard=unmap"


def require_kvm() -> None:
    """Fail unless KVM is usable. /dev/kvm alone is not enough: PVM runs only kernels that were built for it."""
    has_module = any(Path("/sys/module", module).exists() for module in ("kvm_amd", "kvm_intel"))
    if not (has_module and Path("/dev/kvm").exists()):
        raise StepError(
            "the virtual machine tests need KVM, but /dev/kvm or the kvm_intel or kvm_amd module is missing",
            "Run them on a physical machine, or on a virtual machine with nested virtualization",
        )


@contextmanager
def _create_tap_interface(name: str, bridge: str) -> Iterator[None]:
    """Attach a TAP interface to the lab's bridge for the duration of the block."""
    advice = "Run as root on a machine that has /dev/net/tun"
    remove = ["ip", "link", "delete", name]
    subprocess.run(remove, capture_output=True, timeout=10, check=False)
    run_checked(["ip", "tuntap", "add", "dev", name, "mode", "tap"], timeout=10, advice=advice)
    try:
        run_checked(["ip", "link", "set", name, "master", bridge, "up"], timeout=10, advice=advice)
        yield
    finally:
        subprocess.run(remove, capture_output=True, timeout=10, check=False)


def _encode_base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def _decode_output(response: Mapping[str, Any], field: str) -> str:
    return base64.b64decode(response.get(field, "")).decode(errors="replace")
