"""The lab adapts to ordinary machines, and reports an unsuitable one before it builds anything."""

from __future__ import annotations

import socket
from dataclasses import replace
from ipaddress import IPv4Address

import pytest

from fairlead_cli.bringup.processes import StepError
from fairlead_cli.builder.estimate import BuildCost
from fairlead_cli.images.engine import DEFAULT_HOST, EngineImages
from fairlead_cli.lab import servers, settings
from fairlead_cli.lab.controller import process
from fairlead_cli.lab.host import engine, machine
from fairlead_cli.lab.names import Lab
from fairlead_cli.lab.preflight import inspection
from fairlead_cli.lab.preflight.checks import GB, DiskDemand, HostCheck, HostFacts, list_problems
from fairlead_wire.errors import Refused

LAPTOP = HostFacts(cpus=2, available_memory_bytes=4 * GB, new_control_planes=1, new_workers=2, compiles=True)
CACHE = DiskDemand("/home", 1, 12 * GB, 9 * GB)
FAULTS = {
    "disk-space": {"disks": (CACHE, DiskDemand("/var/lib/docker", 1, 12 * GB, 4 * GB))},
    "memory": {"new_workers": 19},
    "cpus": {"cpus": 1},
    "cgroups": {"missing_cgroups": ("memory",)},
    "kernel": {"missing_modules": ("vxlan",)},
    "ports": {"used_ports": (7070,)},
    "firewall": {"blocked_interface": "fl-lab"},
    "packages": {"missing_packages": ("mmdebstrap",)},
}
UFW = "Status: active\nDefault: deny (incoming), allow (outgoing)\n\n22/tcp   ALLOW IN    Anywhere\n"


@pytest.fixture(autouse=True)
def _empty_machine(tmp_path, monkeypatch):
    for variable in ("XDG_STATE_HOME", "FAIRLEAD_CONFIG", "FAIRLEAD_CACHE", "PATH"):
        monkeypatch.setenv(variable, str(tmp_path))
    monkeypatch.delenv("DOCKER_HOST", raising=False)


def write_program(path, output):
    path.write_text(f"#!/bin/sh\necho '{output}'\n")
    path.chmod(0o755)


@pytest.mark.parametrize("check", HostCheck)
def test_each_fault_fails_its_check_unless_it_is_skipped(check):
    facts = replace(LAPTOP, **FAULTS[check])
    assert [problem.where for problem in list_problems(facts)] == [check]
    assert list_problems(facts, [check]) == []


def test_demands_on_separate_disks_are_not_added():
    assert list_problems(replace(LAPTOP, disks=(CACHE, DiskDemand("/var/lib/docker", 2, 5 * GB, 4 * GB)))) == []


def test_running_lab_requires_no_more_space_or_memory(tmp_path):
    disks = inspection.list_disk_demands(Lab(), BuildCost(), 0, tmp_path / "not" / "created")
    assert list_problems(HostFacts(2, 0, disks=tuple(replace(disk, free_bytes=0) for disk in disks))) == []


def test_all_problems_are_reported_at_once_and_the_lab_can_still_shrink(monkeypatch):
    monkeypatch.setattr(inspection, "inspect_host", lambda lab, build: replace(LAPTOP, cpus=1, new_workers=19))
    settings.save_settings(Lab(servers=20))
    with pytest.raises(Refused) as caught:
        inspection.require_suitable_host(Lab(servers=20), BuildCost(), ())
    assert caught.value.reason == "CHECKS_FAILED"
    assert [problem.where for problem in caught.value.problems] == ["memory", "cpus"]
    assert not Lab().context_marker.exists()  # `lab down` would delete a context that the user creates later
    assert settings.resolve_lab("lab", servers=1).servers == 1


def test_port_of_another_program_is_found(monkeypatch):
    with socket.create_server(("127.0.0.1", 0)) as other:
        monkeypatch.setattr(process, "ENROLL_PORT", other.getsockname()[1])
        monkeypatch.setattr(process, "FLEET_PORT", 0)
        assert inspection.list_used_ports(Lab(), IPv4Address("127.0.0.1")) == (process.ENROLL_PORT,)


@pytest.mark.parametrize(
    ("status", "is_blocked"),
    [
        ("Status: inactive\n", False),
        (UFW, True),
        (UFW.replace("deny", "allow"), False),
        (UFW + "Anywhere on fl-lab   ALLOW IN    Anywhere\n", False),
        (UFW + "Anywhere on fl-lab-2   ALLOW IN    Anywhere\n", True),
        (UFW + "Anywhere   ALLOW IN    172.16.0.0/12\n", False),
    ],
)
def test_ufw_blocks_the_lab_without_a_rule(status, is_blocked):
    assert inspection.is_blocked_by_ufw(status, "fl-lab") is is_blocked


def test_modules_can_be_compressed_or_built_in(tmp_path):
    assert inspection.list_missing_modules(tmp_path) == ()
    (tmp_path / "modules.dep").write_text("kernel/net/nf_tables.ko.zst:\nkernel/net/vport-vxlan.ko.zst:\n")
    (tmp_path / "modules.builtin").write_text("kernel/fs/overlayfs/overlay.ko\n")
    assert inspection.list_missing_modules(tmp_path) == ("vxlan",)


@pytest.mark.parametrize(
    ("info", "cause"),
    [
        ({"OperatingSystem": "Docker Desktop"}, "Docker Desktop"),
        ({"SecurityOptions": ["name=cgroupns", "name=rootless"]}, "rootless"),
        ({"SecurityOptions": ["name=userns"]}, "userns-remap"),
        ({"DockerRootDir": "/var/snap/docker/common/var-lib-docker"}, "snap"),
        ({"host": {"buildahVersion": "1.39.3"}}, "Podman"),
    ],
)
def test_unsuitable_engine_is_named(monkeypatch, info, cause):
    monkeypatch.setattr(engine, "get_version", lambda: "28.0.0")
    monkeypatch.setattr(engine, "read_info", lambda: info)
    with pytest.raises(StepError, match=cause):
        engine.find_engine()


@pytest.mark.parametrize(
    ("found", "packages"), [("", ["docker.io"]), ("docker-cli - client", ["docker.io", "docker-cli"])]
)
def test_client_package_is_requested_only_if_apt_has_it(tmp_path, monkeypatch, found, packages):
    write_program(tmp_path / "apt-cache", found)
    monkeypatch.setattr(machine, "find_program", lambda name: None if "docker" in name else name)
    assert engine.list_missing_packages() == packages


@pytest.mark.parametrize(("context", "host"), [("unix:///run/other.sock",) * 2, ("ssh://production", DEFAULT_HOST)])
def test_builds_use_the_docker_context_if_it_is_local(tmp_path, context, host):
    write_program(tmp_path / "docker", context)
    assert EngineImages().host == host


def test_servers_get_the_upstream_servers_of_a_stub_resolver(tmp_path, monkeypatch):
    (tmp_path / "stub").write_text("nameserver 127.0.0.53\n")
    (tmp_path / "upstream").write_bytes(b"# caf\xe9\r\nnameserver 192.0.2.53\r\n")
    monkeypatch.setattr(servers, "HOST_RESOLVER_FILES", [tmp_path / name for name in ("stub", "absent", "upstream")])
    assert servers.find_nameservers() == ["192.0.2.53"]
