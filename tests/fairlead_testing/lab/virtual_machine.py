"""Runs a QEMU virtual machine with systemd, cgroup v2 and its own kernel on a lab's network.

The machine receives user data as in a cloud. Tests can read its console and get a root shell through the QEMU guest
agent, which needs no network.
"""

from __future__ import annotations

import base64
import json
import re
import secrets
import socket
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from ipaddress import IPv4Interface
from pathlib import Path
from typing import Any

from fairlead_cli.bringup.processes import StepError, read_log_tail, run_checked
from fairlead_cli.bringup.wait import wait_until
from fairlead_cli.lab import network
from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.debian_disk import CLOUD_INIT, IGNITION, DiskImage, GuestSystem, ensure_debian_disk

BOOT_TIMEOUT_SECONDS = 900.0  # about 20 seconds with KVM
GUEST_AGENT_TIMEOUT_SECONDS = 10.0
TAP_PREFIX = "virtual-card"
ADDRESS_INDEX = 100  # In the lab's subnet, after all servers.
# These kernel options save an emulated machine work. Page table isolation flushes QEMU's TLB at each system call, and
# QEMU translates a shared library again for each address at which it is mapped.
FAST_KERNEL_OPTIONS = "mitigations=off norandmaps init_on_alloc=0 nowatchdog no_timer_check tsc=reliable"
# Westmere has AES instructions but not AVX, whose emulation is slower than the code that programs use without it.
EMULATION_ARGS = ("-accel", "tcg,thread=multi,tb-size=1536", "-cpu", "Westmere")
# Emulation is about 25 times slower than this machine. At the real rate, the periodic work of an idle cluster fills the
# CPUs, and deadlines expire. A slower clock divides that work and extends every deadline in the guest.
EMULATED_CLOCK_SLOWDOWN = 8
# Under emulation, an API server with a normal clock can stall beyond the default 10 seconds. A leader then exits.
RELAXED_LEADER_ELECTION = {
    "leader-elect-lease-duration": "60s",
    "leader-elect-renew-deadline": "50s",
    "leader-elect-retry-period": "10s",
}


class VirtualMachine:
    """A running virtual machine. `directory` contains its console log and sockets.

    Timeouts are in seconds of the guest's clock, each of which lasts `clock_slowdown` real seconds.
    """

    def __init__(self, directory: Path, clock_slowdown: int = 1) -> None:
        self.clock_slowdown = clock_slowdown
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
            timeout=timeout * self.clock_slowdown,
            advice=lambda: self.console,
            period=self.clock_slowdown,  # the guest logs every request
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
            timeout=BOOT_TIMEOUT_SECONDS * self.clock_slowdown,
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
            timeout=BOOT_TIMEOUT_SECONDS * self.clock_slowdown,
            advice=lambda: self.console,
            period=1,
        )

    def _call_guest_agent(self, command: str, arguments: Mapping[str, object]) -> Any:
        """Send one command to the guest agent. Raises OSError if the guest agent is not running."""
        sync_id = secrets.randbelow(2**31)  # responses before this ID belong to earlier commands
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(GUEST_AGENT_TIMEOUT_SECONDS * self.clock_slowdown)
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
    clock_slowdown: int = 1


def choose_clock_slowdown() -> int:
    """Return how many real seconds a guest's second lasts after `slow_clock_if_emulated`."""
    return EMULATED_CLOCK_SLOWDOWN if _select_accelerator() == EMULATION_ARGS else 1


def slow_clock_if_emulated(boot_config: BootConfig) -> BootConfig:
    """Slow the clock of an emulated guest, by overstating the frequency of its time stamp counter (TSC).

    The guest's time of day falls behind. With a controller outside the guest, the guest rejects new certificates after
    about 68 minutes. They are backdated by only one hour.
    """
    if choose_clock_slowdown() == 1:
        return boot_config
    # QEMU passes this machine's TSC to the guest. Unlike "cpu MHz", BogoMIPS is always twice its frequency.
    bogomips = re.findall(r"^bogomips\s*: (\S+)", Path("/proc/cpuinfo").read_text(encoding="ascii"), re.MULTILINE)[0]
    khz = round(float(bogomips) / 2 * 1000 * EMULATED_CLOCK_SLOWDOWN)
    # The timer devices keep their real rate. Without a periodic tick, each timer would fire early dozens of times.
    kernel = f"{boot_config.kernel} tsc_early_khz={khz} nohz=off highres=off"
    return replace(boot_config, kernel=kernel, clock_slowdown=EMULATED_CLOCK_SLOWDOWN)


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

    It suits a single boot, because no boot loader removes `ignition.firstboot` afterward. It uses one CPU, which is
    enough to join. With two emulated CPUs on a busy machine, the kernel has panicked.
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
    return BootConfig(IGNITION, tuple(args), f"ignition.firstboot ignition.platform.id=qemu {systemd}", cpus=1)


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
            yield VirtualMachine(directory, boot_config.clock_slowdown)
        finally:
            process.kill()
            process.wait(timeout=30)


def _build_qemu_command(directory: Path, disk: DiskImage, boot_config: BootConfig, index: int) -> list[str]:
    """Build the QEMU command line. Disk writes survive reboots but not the QEMU process."""
    return [
        *("qemu-system-x86_64", "-nodefaults", "-display", "none", *_select_accelerator()),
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
        *("-append", f"root=/dev/vda rw console=ttyS0 net.ifnames=0 {FAST_KERNEL_OPTIONS} {boot_config.kernel}"),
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


def _select_accelerator() -> tuple[str, ...]:
    """Return QEMU's arguments for KVM if it is usable, or else emulation, which is much slower.

    /dev/kvm alone is not enough: PVM runs only kernels that were built for it.
    """
    has_kvm = any(Path("/sys/module", module).exists() for module in ("kvm_amd", "kvm_intel"))
    return ("-accel", "kvm", "-cpu", "max") if has_kvm and Path("/dev/kvm").exists() else EMULATION_ARGS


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
