"""A server of `fairlead lab servers` boots systemd, reboots and powers off, and leaves this machine unchanged."""

import stat
from contextlib import suppress
from pathlib import Path

import pytest

from fairlead_agent.host.kernel_settings import KUBELET_SYSCTLS
from fairlead_cli.lab import down, servers, ssh_servers
from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.systemd_servers import create_servers, enable_ufw, power_off, power_on, reboot, run_on_server
from fairlead_testing.lab.workstation import run_as_root

LAB = Lab("booted", 1)
[SERVER] = LAB.nodes
UNITS = "containerd dbus docker ssh systemd-logind systemd-networkd systemd-resolved"
# The kernel changes the first two. Reading the third is an action.
VOLATILE_SYSCTLS = {"ns_last_pid", "perf_event_max_sample_rate", "stat_refresh"}


def read_host_state():
    """Return the sysctls, kernel file systems and cgroup hierarchies that this machine shares with its containers."""
    mounts = Path("/proc/self/mounts").read_text().splitlines()
    state = {
        "mounts": [line for line in mounts if line.split()[1].startswith(("/proc", "/sys", "/dev"))],
        "hierarchies": Path("/proc/self/cgroup").read_text(),
    }
    for directory in ("fs", "kernel", "vm"):
        for path in Path("/proc/sys", directory).rglob("*"):
            with suppress(OSError):
                if path.stat().st_mode & stat.S_IWUSR and path.name not in VOLATILE_SYSCTLS:
                    state[str(path)] = path.read_text()
    return state


@pytest.fixture(scope="module", autouse=True)
def original_host_state():
    read_host_state()  # The first access mounts binfmt_misc on a machine with systemd.
    state = read_host_state()
    try:
        create_servers(LAB)
        yield state
    finally:
        down.remove_lab(LAB)


def run_over_ssh(command):
    return run_as_root("ssh", "-F", ssh_servers.get_config_path(LAB), SERVER, command).strip()


def assert_services_work():
    assert run_over_ssh("systemctl --failed --no-legend") == ""
    assert set(run_on_server(SERVER, f"systemctl is-active {UNITS}").split()) == {"active"}
    assert "(configured)" in run_on_server(SERVER, "networkctl status eth0")
    assert (
        servers.parse_nameservers(run_on_server(SERVER, "cat /run/systemd/resolve/resolv.conf"))
        == servers.find_nameservers()
    )
    assert run_on_server(SERVER, "grep ^nameserver /etc/resolv.conf") == "nameserver 127.0.0.53"
    assert "/system.slice/docker-" in run_over_ssh("sudo docker run --rm --cgroupns=host nginx cat /proc/self/cgroup")


def test_server_boots_with_docker_on_the_systemd_cgroup_driver():
    assert_services_work()


def test_only_private_copies_of_shared_sysctls_are_writable():
    script = "cd /proc/sys; find * -path net -prune -o -type f -writable -exec stat -fc '%n %T' {} +"
    expected = {f"{name} tmpfs" for name in (*KUBELET_SYSCTLS, "kernel/random/boot_id")}
    assert set(run_on_server(SERVER, script).splitlines()) == expected
    assert run_on_server(SERVER, "sysctl -qw vm.overcommit_memory=1; sysctl -n vm.overcommit_memory") == "1"


def test_reboot_applies_the_firewall_and_network_sysctls():
    enable_ufw(SERVER)
    run_on_server(SERVER, "echo net.ipv4.ip_default_ttl=63 >/etc/sysctl.d/ttl.conf")
    reboot(SERVER)
    assert_services_work()
    assert "-P INPUT DROP" in run_on_server(SERVER, "iptables -S INPUT")
    assert run_on_server(SERVER, "sysctl -n net.ipv4.ip_default_ttl") == "63"


def test_server_stays_off_until_it_is_started():
    power_off(SERVER)
    power_on(SERVER)
    assert_services_work()


def test_host_is_unchanged(original_host_state):
    assert read_host_state() == original_host_state
