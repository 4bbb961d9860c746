"""Inspection of the local machine is fast and bounded, returns plausible values and leaves nothing behind."""

from __future__ import annotations

import asyncio
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from fairlead.agent.v1 import inspection_pb2
from fairlead_agent.host.facts import FactsReader
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.inspection import disks, host_inspection
from fairlead_agent.inspection.host_inspection import TIMEOUT_SECONDS, HostInspection
from fairlead_agent.inspection.response import InspectionResponder
from fairlead_agent.inspection.settings import is_ipv6_disabled
from fairlead_agent.runtime.port import EngineInfo
from fairlead_testing.agent.fake_runtime import FakeRuntime
from fairlead_testing.small_disk import mount_small_disk
from fairlead_wire.protocol.codec import from_message
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.inspection import InspectHost, Inspection, Packet, Stopped


def build_inspection(
    runtime: FakeRuntime, tmp_path: Path, seconds: float = TIMEOUT_SECONDS, **options: object
) -> HostInspection:
    reader = FactsReader(controller="192.0.2.1", agent_version="0.1.0", address="192.0.2.11")

    async def read_facts() -> Facts:
        return await reader.read(runtime)

    return HostInspection(runtime, read_facts, reader.find_address, state=tmp_path, seconds=seconds, **options)  # type: ignore[arg-type]


@pytest.mark.root
async def test_local_inspection_returns_plausible_values(tmp_path: Path) -> None:
    inspection = await build_inspection(FakeRuntime(), tmp_path).inspect(InspectHost())
    assert inspection.gaps == ()
    assert inspection.facts.cpus > 0
    assert {"cpu", "memory", "pids"} <= set(inspection.cgroup_controllers)
    assert [disk.path for disk in inspection.disks] == ["/var/lib/docker", "/var/lib/etcd", "/var/lib/kubelet"]
    assert all(0 < disk.free_bytes <= disk.total_bytes for disk in inspection.disks)
    assert inspection.etcd_sync.samples > 0
    assert inspection.missing_features == ()
    assert any(route.device == "lo" for route in inspection.routes)
    assert inspection.engine.answers


async def test_separate_containerd_image_disk_is_inspected(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    class ContainerdRuntime(FakeRuntime):
        async def engine(self) -> EngineInfo:
            return replace(await super().engine(), containerd_store=True)

    monkeypatch.setattr(
        disks, "has_separate_image_disk", lambda paths, root, uses_containerd: root == "/var/lib/docker"
    )
    inspection = await build_inspection(ContainerdRuntime(), tmp_path).inspect(InspectHost())
    assert inspection.disks[-1].path == "/var/lib/containerd"
    assert inspection.disks[-1].total_bytes > 0


@pytest.mark.root
async def test_inspection_continues_while_docker_is_down(tmp_path: Path) -> None:
    runtime = FakeRuntime()
    runtime.stop_engine()
    inspection = await build_inspection(runtime, tmp_path).inspect(InspectHost())
    assert not inspection.engine.answers
    assert inspection.facts.docker_version == ""
    assert inspection.etcd_sync.samples > 0
    assert [gap.split(":")[0] for gap in inspection.gaps] == ["Docker"]


async def test_slow_check_is_reported_as_timed_out(tmp_path: Path) -> None:
    class SlowRuntime(FakeRuntime):
        async def engine(self) -> EngineInfo:
            await asyncio.Event().wait()
            raise AssertionError

    inspection = await build_inspection(SlowRuntime(), tmp_path, seconds=0.5).inspect(InspectHost())
    assert "Docker: timed out" in inspection.gaps
    assert "system information: timed out" in inspection.gaps


@pytest.mark.root
async def test_hung_docker_does_not_block_firewall_and_disk_checks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    class HangingRuntime(FakeRuntime):
        async def engine(self):
            await asyncio.Event().wait()

        containers = engine

    class BlockingFirewallTester:
        async def find_blocked_packets(self, address, packets):
            await asyncio.sleep(0)  # An expired timeout would cancel the check here.
            return tuple(Stopped(packet, f"the rules of {address}") for packet in packets)

    monkeypatch.setattr(host_inspection, "FACTS_SECONDS", 0.05)
    monkeypatch.setattr(host_inspection, "SYNC_SECONDS", 0.05)
    packet = Packet("10.244.0.0/16")
    inspection = await build_inspection(HangingRuntime(), tmp_path, firewall_tester=BlockingFirewallTester()).inspect(
        InspectHost((packet,))
    )
    assert {gap.partition(":")[0] for gap in inspection.gaps} == {
        "Docker",
        "system information",
        "processes and ports",
        "pod directories in the kubelet container",
    }
    assert inspection.stopped == (Stopped(packet, "the rules of 192.0.2.11"),)
    assert [disk.path for disk in inspection.disks] == ["/var/lib/docker", "/var/lib/etcd", "/var/lib/kubelet"]
    assert inspection.etcd_sync.samples > 0


async def test_inspection_writes_nothing(tmp_path: Path) -> None:
    root = tmp_path / "host"
    (root / "var/lib").mkdir(parents=True)
    await build_inspection(FakeRuntime(), tmp_path / "state", paths=HostPaths(str(root))).inspect(InspectHost())
    assert sorted(path.relative_to(root).as_posix() for path in root.rglob("*")) == ["var", "var/lib"]
    assert not (tmp_path / "state").exists()


async def test_report_has_node_receive_and_send_times() -> None:
    times = iter((1000.0, 1002.5))

    async def inspect_host(request: InspectHost) -> Inspection:
        return Inspection(Facts("web-1"), swap_bytes=7, stopped=tuple(map(Stopped, request.packets)))

    request = inspection_pb2.InspectHost(
        packets=[inspection_pb2.Packet(source="192.0.2.12", protocol="udp", port=8472)]
    )
    report = await InspectionResponder(inspect_host, lambda: next(times)).build_report(request)
    assert (report.received_ms, report.sent_ms) == (1_000_000, 1_002_500)
    inspection = from_message(report.inspection, Inspection)
    assert (inspection.swap_bytes, inspection.stopped) == (7, (Stopped(Packet("192.0.2.12", "udp", 8472)),))


@pytest.mark.root
@pytest.mark.parametrize("uses_containerd", [False, True])
async def test_disk_of_the_containerd_runtime_is_inspected(tmp_path: Path, uses_containerd: bool) -> None:
    for directory in ("var/lib", "run/docker/containerd"):
        (tmp_path / directory).mkdir(parents=True)
    (tmp_path / "run/docker/containerd/containerd.pid").touch()
    inspector = build_inspection(FakeRuntime(), tmp_path, paths=HostPaths(str(tmp_path)))
    with mount_small_disk(tmp_path / "var/lib/containerd", 64):
        inspection = await inspector.inspect(InspectHost(uses_containerd=uses_containerd))
    assert (inspection.disks[-1].total_bytes == 64 * 1024) is uses_containerd


@pytest.mark.root
def test_noexec_is_detected_until_the_remount(tmp_path: Path) -> None:
    with mount_small_disk(tmp_path / "opt", 64) as opt:
        for option, expected in (("noexec", ("/opt/fairlead-containerd", "/opt/cni/bin")), ("exec", ())):
            subprocess.run(("mount", "-o", f"remount,{option}", opt), check=True, timeout=10)
            assert disks.find_noexec_directories(HostPaths(f"/proc/self/root{tmp_path}")) == expected


@pytest.mark.parametrize("values", ["", "00", "01", "10"])
def test_ipv6_must_be_enabled_for_all_and_new_interfaces(tmp_path: Path, values: str) -> None:
    for name, value in zip(("all", "default"), values, strict=False):
        (directory := tmp_path / "sys/net/ipv6/conf" / name).mkdir(parents=True)
        (directory / "disable_ipv6").write_text(f"{value}\n")
    assert is_ipv6_disabled(tmp_path) is (values != "00")
