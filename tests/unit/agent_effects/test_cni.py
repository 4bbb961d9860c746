"""A node shares its CNI files with other software, detects a broken CNI, and keeps its IPv6 settings."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from fairlead_agent.components.sandboxes import SandboxCheck
from fairlead_agent.host.cni_files import find_config_problem, merge_chained_plugins
from fairlead_agent.host.facts import FactsReader
from fairlead_agent.host.footprint import FootprintCleaner
from fairlead_agent.host.ipv6_addresses import choose_node_address, read_ipv6_addresses
from fairlead_agent.host.linux_host import LinuxHost
from fairlead_agent.host.mounts import HostMounts
from fairlead_agent.host.paths import HostPaths
from fairlead_cli.system.shipped_files import ROOT
from fairlead_testing.agent.fake_runtime import FakeRuntime
from fairlead_wire.protocol.assignment import FileSpec
from fairlead_wire.protocol.cni import CNI_PLUGINS, CONFLIST, PLUGIN_CHECKSUMS
from fairlead_wire.protocol.task import Footprint

PTP = {"type": "ptp", "ipam": {"type": "host-local", "ranges": [[{"subnet": "10.244.1.0/24"}]]}}
MESH = {"type": "istio-cni", "ipam": {}}
ADVERTISE_ROUTER = """
import socket, struct, subprocess
sender = socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6)
sender.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)
while not subprocess.check_output("ip -6 route show default dev uplink".split()):
    sender.sendto(struct.pack("!B5xH8x", 134, 1800), ("ff02::1", 0, 0, socket.if_nametoindex("router")))
"""


def render_config(*plugins: object) -> str:
    return json.dumps({"name": "pods", "plugins": plugins})


def write_files(directory: Path, files: dict[str, str]) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    for name, content in files.items():
        (directory / name).write_text(content)


def prepare_host(root: Path, plugins: dict[str, str], *prefix: str) -> None:
    image, host = root / "image", root / "opt/cni/bin"
    write_files(image, plugins)
    write_files(host, {})
    environment = {"PATH": os.environ["PATH"], "IMAGE_PLUGINS": str(image), "HOST_PLUGINS": str(host)}
    command = (*prefix, "sh", str(ROOT / "deploy/images/cni-base/prepare-host.sh"), "echo", "started")
    assert subprocess.check_output(command, env=environment, stderr=subprocess.STDOUT, timeout=60) == b"started\n"


async def test_chained_plugin_survives_agent_restarts_and_new_settings(tmp_path: Path) -> None:
    paths = HostPaths(str(tmp_path))
    host = LinuxHost(
        facts=FactsReader(controller="192.0.2.1", agent_version="0.1.0"),
        guard=lambda path: "",
        paths=paths,
        mounts=HostMounts(),
        state=tmp_path / "state",
    )
    live, assigned = paths.resolve(CONFLIST), FileSpec.from_content(CONFLIST, render_config(PTP))
    write_files(live.parent, {live.name: render_config(PTP, MESH)})
    await host.write_file(assigned, "lab")
    assert (live.read_text(), await host.read_file_digest(CONFLIST)) == (render_config(PTP, MESH), assigned.digest)

    live.write_text(render_config({**PTP, "mtu": 1}, MESH))
    assert await host.read_file_digest(CONFLIST) != assigned.digest
    await host.write_file(FileSpec.from_content(CONFLIST, render_config({**PTP, "mtu": 2})), "lab")
    assert json.loads(live.read_text())["plugins"] == [{**PTP, "mtu": 2}, MESH]


@pytest.mark.parametrize("live", ["", "[]", render_config(), render_config(PTP, 1), render_config(MESH, PTP)])
def test_damaged_configuration_is_replaced(live: str) -> None:
    assert merge_chained_plugins(render_config(PTP).encode(), live.encode()).decode() == render_config(PTP)


@pytest.mark.parametrize(
    ("config", "has_flannel", "problem"),
    [
        ({"type": "multus", "delegates": [PTP]}, True, ""),
        ({"plugins": [PTP]}, True, ""),
        ({"plugins": [PTP, MESH]}, True, "istio-cni"),
        ({"type": "bridge", "ipam": {"subnet": "10.88.0.0/16"}}, True, "10.88.0.0/16"),
        ({"type": "bridge", "ipam": {"subnet": "10.88.0.0/16"}}, False, ""),
        ({"type": "calico", "ipam": {"type": "host-local", "subnet": "usePodCidr"}}, True, ""),
        ({"type": "calico", "ipam": {"type": "calico-ipam"}}, False, "calico-ipam"),
        ({"plugins": []}, False, "valid"),
    ],
)
def test_only_a_broken_configuration_is_a_problem(
    tmp_path: Path, config: object, has_flannel: bool, problem: str
) -> None:
    write_files(tmp_path / "etc/cni/net.d", {"00-other.conf": json.dumps(config)})
    write_files(tmp_path / "opt/cni/bin", {"multus": "", "calico": ""})
    found = find_config_problem(HostPaths(str(tmp_path)), render_config(PTP).encode() if has_flannel else b"")
    assert problem in found if problem else not found


@pytest.mark.parametrize(
    ("message", "nodes"),
    [
        ('networkPlugin cni failed to set up pod "web_shop" network: no lease', ["lab-2"]),
        ('failed to setup network for sandbox "0a": no lease', ["lab-2"]),
        ("failed pulling the pause image", []),
    ],
)
async def test_network_failure_is_reported_while_the_pod_has_no_sandbox(message: str, nodes: list[str]) -> None:
    condition = {"type": "PodReadyToStartContainers", "status": "False"}
    metadata = {"uid": "a", "namespace": "shop", "name": "web"}
    pod = {"metadata": metadata, "spec": {"nodeName": "lab-2"}, "status": {"conditions": [condition]}}

    class Apiserver:
        async def request(self, method: str, target: str, *rest: Any, **options: Any) -> tuple[int, str]:
            event = {"involvedObject": metadata, "message": message}
            return 200, json.dumps({"items": [pod if "/pods" in target else event]})

    check = SandboxCheck(Apiserver())
    assert await check.describe_failures() == ""
    assert [line.partition(": ")[0] for line in (await check.describe_failures()).splitlines()] == nodes
    condition["status"] = "True"
    assert await check.describe_failures() == ""


async def test_only_fairleads_plugins_are_upgraded_and_removed(tmp_path: Path) -> None:
    paths, names = HostPaths(str(tmp_path)), ("ptp", "bridge", "tuning", "vlan")
    plugins = paths.resolve(CNI_PLUGINS)
    write_files(plugins, {"bridge": "theirs", "vlan": "v1"})
    prepare_host(tmp_path, dict.fromkeys(names, "v1"))
    write_files(plugins, {"tuning": "theirs"})
    prepare_host(tmp_path, dict.fromkeys(names, "v2"))
    assert ((plugins / "ptp").read_text(), os.access(plugins / "ptp", os.X_OK)) == ("v2", True)

    cleaner = FootprintCleaner(paths, HostMounts(), lambda path: "")
    for _ in range(2):
        await cleaner.clean(Footprint(files=(PLUGIN_CHECKSUMS,)), False, FakeRuntime())
    remaining = {path.name: path.read_text() for path in plugins.iterdir()}
    assert remaining == {"bridge": "theirs", "tuning": "theirs", "vlan": "v1"}


def test_advertised_default_route_survives_forwarding(tmp_path: Path, network: tuple[str, ...]) -> None:
    def run(*command: str) -> bytes:
        return subprocess.check_output((*network, *command), timeout=20)

    setup = """
        ip link add uplink type veth peer name router
        cd /proc/sys/net/ipv6/conf
        echo 0 | tee all/disable_ipv6 all/forwarding router/accept_ra
        echo 1 | tee uplink/accept_ra uplink/accept_ra_from_local
        ip link set uplink up
        ip link set router up
        ip address add fe80::1/64 dev router nodad
        until ip -6 route show table local dev router | grep -q ff00; do :; done
    """
    run("sh", "-ec", setup)
    run(sys.executable, "-c", ADVERTISE_ROUTER)
    prepare_host(tmp_path, {"ptp": "v1"}, *network, "env", "DUAL_STACK=true")
    assert b"dev uplink proto ra" in run("ip", "-6", "route", "show", "default")
    assert run("sysctl", "-n", "net.ipv6.conf.all.forwarding", "net.ipv6.conf.router.accept_ra") == b"1\n0\n"


def test_gateway_of_a_new_pod_is_usable_at_once(tmp_path: Path, network: tuple[str, ...]) -> None:
    def run(script: str) -> str:
        return subprocess.check_output((*network, "sh", "-ec", script), text=True, timeout=20)

    # With many probes, an address that needs duplicate address detection stays tentative throughout the test.
    run("cd /proc/sys/net/ipv6/conf; echo 0 >all/disable_ipv6; echo 1000 >default/dad_transmits")
    run("ip link add uplink type veth peer name router")
    prepare_host(tmp_path, {"ptp": "v1"}, *network)
    assert run("sysctl -n net.ipv6.conf.default.accept_dad") == "1\n"

    prepare_host(tmp_path, {"ptp": "v1"}, *network, "env", "DUAL_STACK=true")
    assert run("sysctl -n net.ipv6.conf.uplink.accept_dad") == "1\n"
    run("ip link add gateway type veth peer name pod; ip link set pod up; ip link set gateway up")
    run("ip address add fd00::1/128 dev gateway")
    run("until ip address show dev gateway -tentative | grep -q fd00::1; do :; done")


def test_the_most_stable_ipv6_address_identifies_the_node(tmp_path: Path) -> None:
    table = tmp_path / "if_inet6"
    assert read_ipv6_addresses(table) == []
    unusable = ("40 00 01 eth0", "40 00 88 eth0", "40 20 80 eth0", "40 00 80 eth1")
    deprecated, floating, advertised, static = "40 00 a0 eth0", "80 00 80 eth0", "40 00 00 eth0", "40 00 80 eth0"
    rows = ""
    for number, row in enumerate((*unusable, deprecated, floating, advertised, static)):
        rows += f"fd{number:030x} 02 {row}\n"
        table.write_text(rows)
        assert choose_node_address(read_ipv6_addresses(table), "eth0") == ("" if row in unusable else f"fd00::{number}")
