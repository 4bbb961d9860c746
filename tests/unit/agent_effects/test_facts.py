"""The facts that a node reports about itself."""

from __future__ import annotations

import asyncio
import socket
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from fairlead_agent.host.docker_root import find_docker_root
from fairlead_agent.host.facts import (
    FactsReader,
    find_interface,
    find_source_address,
    is_sysctl_writable,
    parse_nameservers,
    parse_pretty_name,
    parse_search_domains,
    parse_total_memory,
)
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.runtime.port import EngineInfo, RuntimeFailure
from fairlead_testing.agent.fake_runtime import FakeRuntime

STUB_RESOLV_CONF = "nameserver 127.0.0.53\noptions edns0\n"


ROUTES = """\
Main:
  +-- 0.0.0.0/0 3 0 5
     |-- 0.0.0.0
        /0 universe UNICAST
     +-- 10.0.0.0/28 2 0 2
        |-- 10.0.0.0
           /24 link UNICAST
        |-- 10.0.0.7
           /32 host LOCAL
        |-- 10.0.0.255
           /32 link BROADCAST
     +-- 127.0.0.0/31 1 0 0
        |-- 127.0.0.0
           /8 host LOCAL
        |-- 127.0.0.1
           /32 host LOCAL
     |-- 172.17.0.1
        /32 host LOCAL
Local:
     |-- 10.0.0.7
        /32 host LOCAL
"""


@pytest.fixture
def root(tmp_path: Path) -> Path:
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc/machine-id").write_text("0123\n")
    (tmp_path / "etc/os-release").write_text('NAME="Debian"\nPRETTY_NAME="Debian GNU/Linux 13 (trixie)"\n')
    (tmp_path / "etc/resolv.conf").write_text("nameserver 192.0.2.53\n")
    return tmp_path


async def test_facts_cover_host_and_engine(root: Path) -> None:
    runtime = FakeRuntime(info=EngineInfo("26.1.5+dfsg1", "1.45", "/data/docker", "systemd", 2, True))
    facts = await FactsReader(
        controller="192.0.2.9", agent_version="0.1.0", address="10.0.0.7", paths=HostPaths(str(root))
    ).read(runtime)
    assert (facts.machine_id, facts.os) == ("0123", "Debian GNU/Linux 13 (trixie)")
    assert (facts.docker_version, facts.docker_api, facts.docker_root) == ("26.1.5+dfsg1", "1.45", "/data/docker")
    assert (facts.cgroup_driver, facts.live_restore) == ("systemd", True)
    assert (facts.address, facts.agent_version) == ("10.0.0.7", "0.1.0")
    assert facts.architecture in ("amd64", "arm64")
    assert facts.libc == "none"
    assert facts.cpus > 0
    assert facts.memory_bytes > 2**28
    assert facts.cgroup_version in (1, 2)
    assert facts.resolv_conf == "/etc/resolv.conf"


async def test_enlarged_disk_is_reported(root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    usage = SimpleNamespace(total=(80 << 30) - 1)
    monkeypatch.setattr("shutil.disk_usage", lambda _: usage)
    reader = FactsReader(controller="192.0.2.9", agent_version="0.1.0", address="10.0.0.7", paths=HostPaths(str(root)))
    facts = await reader.read(FakeRuntime())
    assert (facts.kubelet_disk_gib, facts.docker_disk_gib, facts.containerd_disk_gib) == (80, 80, 80)
    usage.total = 500 << 30
    await asyncio.wait_for(reader.wait_for_larger_disk(facts, 0), 20)


class FailingRuntime(FakeRuntime):
    """A runtime that responds with an error, as Docker does while it shuts down."""

    async def engine(self) -> EngineInfo:
        raise RuntimeFailure("context canceled")


@pytest.mark.parametrize("runtime", [FakeRuntime(), FailingRuntime()])
async def test_docker_facts_are_empty_while_docker_is_down(root: Path, runtime: FakeRuntime) -> None:
    runtime.stop_engine()
    facts = await FactsReader(
        controller="192.0.2.9", agent_version="0.1.0", address="10.0.0.7", paths=HostPaths(str(root))
    ).read(runtime)
    assert (facts.docker_version, facts.docker_api) == ("", "")
    assert facts.machine_id == "0123"


@pytest.mark.parametrize(
    ("resolv_conf", "resolved", "wanted"),
    [
        (STUB_RESOLV_CONF, "nameserver 192.0.2.53\n", "/run/systemd/resolve/resolv.conf"),
        (STUB_RESOLV_CONF, None, "/etc/resolv.conf"),
        ("nameserver 192.0.2.53\n", "nameserver 192.0.2.53\n", "/etc/resolv.conf"),
        ("", "nameserver 192.0.2.53\n", "/etc/resolv.conf"),
    ],
)
async def test_pods_get_resolvers_that_they_can_reach(
    root: Path, resolv_conf: str, resolved: str | None, wanted: str
) -> None:
    (root / "run/systemd/resolve").mkdir(parents=True)
    (root / "run/systemd/resolve/stub-resolv.conf").write_text(resolv_conf)
    (root / "etc/resolv.conf").unlink()
    (root / "etc/resolv.conf").symlink_to("/run/systemd/resolve/stub-resolv.conf")
    if resolved is not None:
        (root / "run/systemd/resolve/resolv.conf").write_text(resolved)
    facts = await FactsReader(
        controller="192.0.2.9", agent_version="0.1.0", address="10.0.0.7", paths=HostPaths(str(root))
    ).read(FakeRuntime())
    assert facts.resolv_conf == wanted
    assert facts.stub_resolvers == (() if wanted == "/etc/resolv.conf" else ("127.0.0.53",))


async def test_switch_to_stub_with_same_servers_is_reported(root: Path) -> None:
    reader = FactsReader(
        controller="192.0.2.9",
        agent_version="0.1.0",
        address="10.0.0.7",
        paths=HostPaths(str(root)),
        routes=root / "none",
    )
    initial_facts = await reader.read(FakeRuntime())
    (root / "run/systemd/resolve").mkdir(parents=True)
    (root / "etc/resolv.conf").rename(root / "run/systemd/resolve/resolv.conf")
    (root / "etc/resolv.conf").write_text(STUB_RESOLV_CONF)
    await asyncio.wait_for(reader.wait_for_network_change(initial_facts, period=0.01), 10)
    facts = await reader.read(FakeRuntime())
    assert (facts.resolvers, facts.stub_resolvers) == (initial_facts.resolvers, ("127.0.0.53",))


async def test_changed_resolvers_are_reported_once_stable(root: Path) -> None:
    reader = FactsReader(
        controller="192.0.2.9",
        agent_version="0.1.0",
        address="10.0.0.7",
        paths=HostPaths(str(root)),
        routes=root / "none",
    )
    initial_facts = await reader.read(FakeRuntime())
    assert (initial_facts.resolvers, initial_facts.search_domains) == (("192.0.2.53",), ())
    change_task = asyncio.create_task(reader.wait_for_network_change(initial_facts, period=0.01))
    (root / "etc/resolv.conf").unlink()
    (root / "etc/resolv.conf").write_text("nameserver 192.0.2.53\n# written by another\n")
    await asyncio.sleep(0.1)
    assert not change_task.done()
    (root / "etc/resolv.conf").write_text("search example.com\nnameserver 192.0.2.54\n")
    await asyncio.wait_for(change_task, 10)
    facts = await reader.read(FakeRuntime())
    assert (facts.resolvers, facts.search_domains) == (("192.0.2.54",), ("example.com",))


async def test_new_address_is_reported_without_new_session(root: Path, tmp_path: Path) -> None:
    """This happens when `ip address add` restores the lost address of a control plane node."""
    routes = tmp_path / "fib_trie"
    routes.write_text(ROUTES)
    reader = FactsReader(
        controller="192.0.2.9", agent_version="0.1.0", address="10.0.0.7", paths=HostPaths(str(root)), routes=routes
    )
    initial_facts = await reader.read(FakeRuntime())
    assert initial_facts.addresses == ("10.0.0.7", "172.17.0.1")
    change_task = asyncio.create_task(reader.wait_for_network_change(initial_facts, period=0.01))
    routes.write_text(ROUTES + "     |-- 10.0.0.11\n        /32 host LOCAL\n")
    await asyncio.wait_for(change_task, 10)
    assert (await reader.read(FakeRuntime())).addresses == ("10.0.0.7", "172.17.0.1", "10.0.0.11")


async def test_agent_follows_current_host_resolvers(root: Path, tmp_path: Path) -> None:
    agent_file = tmp_path / "own"
    agent_file.write_text("nameserver 192.0.2.1\n")
    reader = FactsReader(
        controller="192.0.2.9",
        agent_version="0.1.0",
        address="10.0.0.7",
        paths=HostPaths(str(root)),
        agent_resolv_conf=agent_file,
    )
    await reader.read(FakeRuntime())
    assert agent_file.read_text() == "nameserver 192.0.2.53\n"
    (root / "etc/resolv.conf").write_text("")
    await reader.read(FakeRuntime())
    assert agent_file.read_text() == "nameserver 192.0.2.53\n", "a host that has none yet, as at a boot, says nothing"


@pytest.mark.external  # needs a default route
async def test_source_address_prefers_ipv4_for_dual_stack_controller(monkeypatch: pytest.MonkeyPatch) -> None:
    """A node's address must be in an address family that Services support."""
    addresses = {socket.AF_INET: ("192.0.2.1", 9), socket.AF_INET6: ("2001:db8::10", 9, 0, 0)}

    async def getaddrinfo(host: str, port: int, *, family: int = 0, type: int = 0) -> list[Any]:
        families = [family] if family else [socket.AF_INET6, socket.AF_INET]
        return [
            (address_family, type, 17, "", addresses[socket.AddressFamily(address_family)])
            for address_family in families
        ]

    monkeypatch.setattr(asyncio.get_running_loop(), "getaddrinfo", getaddrinfo)
    assert ":" not in await find_source_address("fleet.example.com")
    assert await find_source_address("fleet.example.com") == await find_source_address("192.0.2.1") != ""


async def test_source_address_is_never_loopback() -> None:
    assert not (await find_source_address("127.0.0.1")).startswith("127.")
    assert await find_source_address("no-such-host.invalid") == await find_source_address("192.0.2.1")


def test_writability_check_changes_nothing(tmp_path: Path) -> None:
    (tmp_path / "setting").write_text("42\n")
    assert is_sysctl_writable(tmp_path / "setting")
    assert (tmp_path / "setting").read_text() == "42\n"
    assert not is_sysctl_writable(tmp_path / "none")
    assert not is_sysctl_writable(Path("/proc/sys/kernel/random/boot_id"))


def test_host_files_are_parsed() -> None:
    assert parse_pretty_name("PRETTY_NAME=Arch\n") == "Arch"
    assert parse_pretty_name("NAME=x\n") == ""
    assert parse_total_memory("MemTotal:       16384 kB\nMemFree: 1 kB\n") == 16384 * 1024
    assert parse_total_memory("") == 0
    assert parse_search_domains("search a.example b.example.\ndomain c.example\n") == ("c.example",)
    assert parse_search_domains("search a.example b.example.\n") == ("a.example", "b.example")
    assert parse_search_domains("search .\n") == ()
    assert parse_nameservers("# nameserver x\nnameserver 192.0.2.1\n nameserver fe80::1%eth0 \nsearch a\n") == (
        "192.0.2.1",
        "fe80::1%eth0",
    )


async def test_docker_root_is_known_before_docker_responds(tmp_path: Path) -> None:
    """Docker may be down at boot.

    Without its root, the policy would refuse kubelet and cri-dockerd until the agent restarts.
    """
    runtime = FakeRuntime()
    runtime.stop_engine()
    assert await find_docker_root(runtime, tmp_path) == ""
    runtime.start_engine()
    runtime.info = replace(runtime.info, root="/data/docker")
    assert await find_docker_root(runtime, tmp_path) == "/data/docker"
    runtime.stop_engine()
    assert await find_docker_root(runtime, tmp_path) == "/data/docker"


@pytest.mark.external  # needs iproute2
@pytest.mark.parametrize(("address", "mtu"), [("127.0.0.1", 65536), ("192.0.2.1", 0), ("", 0)])
async def test_mtu_comes_from_interface_with_node_address(address: str, mtu: int) -> None:
    assert (await find_interface(address))[1] == mtu
