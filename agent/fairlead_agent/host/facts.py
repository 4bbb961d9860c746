"""Collects the facts that the agent reports about its host. See `fairlead_wire.protocol.facts`."""

from __future__ import annotations

import asyncio
import ipaddress
import json
import math
import os
import re
import shutil
import socket
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from fairlead_agent.effects import HostFailure
from fairlead_agent.host.commands import run_checked
from fairlead_agent.host.ipv6_addresses import choose_node_address, read_ipv6_addresses
from fairlead_agent.host.libc import detect_libc
from fairlead_agent.host.mounts import HostMounts, find_mount_at
from fairlead_agent.host.paths import HostPaths, find_existing_directory
from fairlead_agent.runtime.port import EngineInfo, Runtime, RuntimeFailure
from fairlead_wire.protocol.disk_margin import MAX_COUNTED_BYTES
from fairlead_wire.protocol.facts import Capability, Facts, parse_version
from fairlead_wire.protocol.inspection import KUBELET_DIRECTORY
from fairlead_wire.protocol.pod_runtimes import CONTAINERD_ROOT

MIN_NFTABLES_KERNEL = (5, 13)
"""Required by kube-proxy's nftables mode (its README: "kernel 5.13 or later")."""
DISK_POLL_SECONDS = 60.0
CAPABILITIES = tuple(Capability)
RESOLV_CONF = "/etc/resolv.conf"
SYSTEMD_RESOLV_CONF = "/run/systemd/resolve/resolv.conf"
"""Lists the upstream DNS servers behind systemd-resolved's stub at 127.0.0.53."""
CONNTRACK_MAX_FILE = Path("/proc/sys/net/netfilter/nf_conntrack_max")
UNASSIGNED_ADDRESS = "192.0.2.1"
"""A documentation address (RFC 5737) that is used to look up the default route. Nothing is sent to it."""
FIB_TRIE_FILE = Path("/proc/net/fib_trie")
"""The kernel's routes, which include one per IPv4 address of the host. Reading them needs no external program."""
_LOCAL_ADDRESS = re.compile(r"\|-- (\S+)\n\s+/32 host LOCAL")
POLL_INTERVAL_SECONDS = 2.0
"""The interval for polling the host's addresses and DNS settings.

They are not watched, because resolv.conf is a link into /run on some hosts and a bind mount on others, and a watch
would have to handle every variant.
"""
_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
_LOOKUP_TIMEOUT_SECONDS = 5.0
_RESOLVE_TIMEOUT_SECONDS = 2.0


class DnsSettings(NamedTuple):
    """The fields of `Facts` that describe the host's DNS configuration."""

    resolv_conf: str
    resolvers: tuple[str, ...]
    search_domains: tuple[str, ...]
    stub_resolvers: tuple[str, ...]


class FactsReader:
    """Reads the host's facts, such as its OS, addresses, DNS settings and Docker version.

    `controller` is the controller's hostname or address. The node's address is the source address of the route to the
    controller, unless `address` overrides it. `list_fallbacks` returns the hosts to use if `controller` has no route,
    as after a move of the fleet to another DNS name.

    `agent_resolv_conf` is the agent's resolv.conf if that is a copy, which is then kept up to date. Docker creates the
    copy when the container starts, and with outdated DNS servers the agent could no longer find the controller.
    """

    def __init__(
        self,
        *,
        controller: str,
        agent_version: str,
        address: str = "",
        paths: HostPaths | None = None,
        mounts: HostMounts | None = None,
        agent_resolv_conf: Path | None = None,
        routes: Path = FIB_TRIE_FILE,
        list_fallbacks: Callable[[], Sequence[str]] = tuple,
    ) -> None:
        self._list_fallbacks = list_fallbacks
        self._controller = controller
        self._agent_version = agent_version
        self._address = address
        self._paths = paths or HostPaths()
        self._mounts = mounts or HostMounts()
        self._agent_resolv_conf = agent_resolv_conf
        self._routes = routes
        self._ipv6_table = routes.with_name("if_inet6")

    async def read(self, runtime: Runtime) -> Facts:
        """Collect the host's facts, such as its OS, addresses and Docker version.

        If Docker is unreachable or fails, its fields are empty or have default values.
        """
        try:
            engine = await runtime.engine()
        except RuntimeFailure:
            engine = EngineInfo("", "", "/var/lib/docker", "cgroupfs", 0, False)
        await asyncio.to_thread(self._sync_resolv_conf)
        address = await self.find_address()
        interface, mtu = await find_interface(address)
        return await asyncio.to_thread(self._build_facts, engine, address, interface, mtu)

    async def find_address(self) -> str:
        """Return the node's IP address, or "" if it has none."""
        return self._address or await find_source_address(self._controller, *self._list_fallbacks())

    async def wait_for_network_change(self, reported: Facts, period: float = POLL_INTERVAL_SECONDS) -> None:
        """Wait until the host's addresses or DNS settings differ from `reported`.

        The new values must be the same in two consecutive polls, because a VPN or DHCP can change them several times.
        """
        dns = DnsSettings(reported.resolv_conf, reported.resolvers, reported.search_domains, reported.stub_resolvers)
        previous = initial = dns, reported.addresses, reported.ipv6_addresses
        while True:
            await asyncio.sleep(period)
            current = await asyncio.to_thread(
                lambda: (self._read_dns_settings(), list_host_addresses(self._routes), self._list_ipv6_addresses())
            )
            if current == previous != initial:
                return
            previous = current

    async def wait_for_larger_disk(self, reported: Facts, period: float = DISK_POLL_SECONDS) -> None:
        """Wait until a disk has grown beyond the size from which the kubelet's thresholds are bounded."""
        sizes = {
            KUBELET_DIRECTORY: reported.kubelet_disk_gib,
            reported.docker_root: reported.docker_disk_gib,
            CONTAINERD_ROOT: reported.containerd_disk_gib,
        }
        small = [path for path, gib in sizes.items() if gib << 30 <= MAX_COUNTED_BYTES]
        while True:
            await asyncio.sleep(period)
            for path in small:
                if await asyncio.to_thread(self._measure_disk_gib, path) << 30 > MAX_COUNTED_BYTES:
                    return

    def _list_ipv6_addresses(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys(str(item.address) for item in read_ipv6_addresses(self._ipv6_table)))

    def _read_dns_settings(self) -> DnsSettings:
        """Return the host's DNS settings, with the servers behind systemd-resolved if the host uses its stub."""
        text = self._read_host_file(RESOLV_CONF)
        servers = parse_nameservers(text)
        if servers and all(_is_loopback(server) for server in servers):
            upstream_text = self._read_host_file(SYSTEMD_RESOLV_CONF)
            if upstreams := parse_nameservers(upstream_text):
                return DnsSettings(SYSTEMD_RESOLV_CONF, upstreams, parse_search_domains(upstream_text), servers)
        return DnsSettings(RESOLV_CONF, servers, parse_search_domains(text), ())

    def _sync_resolv_conf(self) -> None:
        """Copy the host's resolv.conf over the agent's if they differ."""
        text = self._read_host_file(RESOLV_CONF)
        with suppress(OSError):
            if self._agent_resolv_conf and parse_nameservers(text) and self._agent_resolv_conf.read_text() != text:
                # Write in place, because a bind mount cannot be replaced.
                self._agent_resolv_conf.write_text(text)

    def _build_facts(self, engine: EngineInfo, address: str, interface: str, mtu: int) -> Facts:
        """Combine Docker's information, the node's address and the host's settings into `Facts`."""
        system = os.uname()
        dns = self._read_dns_settings()
        return Facts(
            hostname=system.nodename.lower(),  # as the kubelet does for a node name
            machine_id=self._read_host_file("/etc/machine-id").strip(),
            os=parse_pretty_name(self._read_host_file("/etc/os-release")),
            kernel=system.release,
            architecture=_ARCHITECTURES.get(system.machine, system.machine),
            cpus=os.cpu_count() or 0,
            memory_bytes=parse_total_memory(Path("/proc/meminfo").read_text()),
            docker_version=engine.version,
            docker_api=engine.api_version,
            docker_root=engine.root,
            cgroup_driver=engine.cgroup_driver,
            cgroup_version=self._detect_cgroup_version(),
            live_restore=engine.live_restore,
            address=address,
            agent_version=self._agent_version,
            resolv_conf=dns.resolv_conf,
            conntrack_writable=is_sysctl_writable(CONNTRACK_MAX_FILE),
            nftables=parse_version(system.release) >= MIN_NFTABLES_KERNEL,
            mtu=mtu,
            resolvers=dns.resolvers,
            search_domains=dns.search_domains,
            stub_resolvers=dns.stub_resolvers,
            addresses=list_host_addresses(self._routes),
            ipv6_address=choose_node_address(read_ipv6_addresses(self._ipv6_table), interface),
            ipv6_addresses=self._list_ipv6_addresses(),
            address_given=bool(self._address),
            asks_questions=True,
            drains_nodes=True,
            keeps_members=True,
            gives_capabilities=True,
            keeps_addons=True,
            capabilities=tuple(capability.value for capability in CAPABILITIES),
            runtimes=engine.further_runtimes,
            libc=detect_libc(self._paths, system.machine),
            kubelet_disk_gib=self._measure_disk_gib(KUBELET_DIRECTORY),
            docker_disk_gib=self._measure_disk_gib(engine.root),
            containerd_disk_gib=self._measure_disk_gib(CONTAINERD_ROOT),
        )

    def _measure_disk_gib(self, path: str) -> int:
        """Return the size of the file system that contains, or would contain, a host directory. 0 means unknown."""
        try:
            return math.ceil(shutil.disk_usage(find_existing_directory(self._paths, path)).total / 2**30)
        except OSError:
            return 0

    def read_resolvers(self) -> tuple[str, ...]:
        """Return the DNS servers that the host uses."""
        return self._read_dns_settings().resolvers

    def _read_host_file(self, path: str) -> str:
        """Return the text of a host file, or "" if it cannot be read."""
        try:
            return self._paths.resolve(path).read_text(errors="replace")
        except OSError:
            return ""

    def _detect_cgroup_version(self) -> int:
        """Return 2 if /sys/fs/cgroup is a cgroup v2 mount, otherwise 1. On a hybrid host, the kubelet uses v1."""
        mount = find_mount_at(self._mounts.list_host_mounts(), "/sys/fs/cgroup")
        return 2 if mount is not None and mount.filesystem == "cgroup2" else 1


async def find_source_address(*controllers: str) -> str:
    """Return the host's IPv4 source address for packets to the controller, or "" if there is none.

    If the controller is on this host or has only IPv6, the source address of the default route is used.
    """
    for target in dict.fromkeys((*controllers, UNASSIGNED_ADDRESS)):
        address = await _look_up_route_source(target)
        if address and not _is_loopback(address):
            return address
    return ""


async def find_interface(address: str) -> tuple[str, int]:
    """Return the name and MTU of the interface that has `address`, or "" and 0 if there is no such interface."""
    try:
        addresses_json = await run_checked(
            ("ip", "-j", "-4", "address", "show", "to", address), seconds=_LOOKUP_TIMEOUT_SECONDS
        )
    except HostFailure:
        return "", 0
    interfaces = (interface for interface in json.loads(addresses_json or "[]") if interface.get("addr_info"))
    return next(((interface["ifname"], int(interface["mtu"])) for interface in interfaces), ("", 0))


def list_host_addresses(routes: Path = FIB_TRIE_FILE) -> tuple[str, ...]:
    """Return the host's IPv4 addresses except loopback addresses, or an empty tuple if they cannot be read."""
    try:
        addresses = _LOCAL_ADDRESS.findall(routes.read_text("ascii"))
    except OSError:
        return ()
    return tuple(dict.fromkeys(address for address in addresses if not _is_loopback(address)))


def is_sysctl_writable(setting: Path) -> bool:
    """Return whether a kernel setting is writable, by writing back its current value.

    The conntrack limit exists in every network namespace but is writable only in the host's.
    """
    try:
        value = setting.read_text()
        setting.write_text(value)
    except OSError:
        return False
    return True


def parse_pretty_name(os_release: str) -> str:
    """Return PRETTY_NAME from the content of os-release(5)."""
    for line in os_release.splitlines():
        key, _, value = line.partition("=")
        if key == "PRETTY_NAME":
            return value.strip().strip("\"'")
    return ""


def parse_total_memory(meminfo: str) -> int:
    """Return MemTotal in bytes from the content of /proc/meminfo, which reports it in KiB."""
    for line in meminfo.splitlines():
        key, _, value = line.partition(":")
        if key == "MemTotal":
            return int(value.split()[0]) * 1024
    return 0


def parse_nameservers(resolv_conf: str) -> tuple[str, ...]:
    """Return the DNS server addresses in the content of a resolv.conf."""
    lines = (line.split() for line in resolv_conf.splitlines())
    return tuple(fields[1] for fields in lines if len(fields) > 1 and fields[0] == "nameserver")


def parse_search_domains(resolv_conf: str) -> tuple[str, ...]:
    """Return the search domains in the content of a resolv.conf.

    The last `search` or `domain` line wins (resolv.conf(5)). systemd-resolved writes "." for no domains.
    """
    lines = [
        fields[1:] for fields in map(str.split, resolv_conf.splitlines()) if fields[:1] in (["search"], ["domain"])
    ]
    return tuple(domain.rstrip(".") for domain in (lines[-1] if lines else ()) if domain != ".")


async def can_resolve(name: str) -> bool:
    """Return whether the host's DNS servers resolve `name`."""
    try:
        async with asyncio.timeout(_RESOLVE_TIMEOUT_SECONDS):
            return bool(await asyncio.get_running_loop().getaddrinfo(name, None, type=socket.SOCK_DGRAM))
    except (OSError, TimeoutError):
        return False


async def _look_up_route_source(target: str) -> str:
    """Return the source address that the kernel would use to reach `target`, or "". No packet is sent to it."""
    loop = asyncio.get_running_loop()
    try:
        async with asyncio.timeout(_LOOKUP_TIMEOUT_SECONDS):
            address_infos = await loop.getaddrinfo(target, 9, family=socket.AF_INET, type=socket.SOCK_DGRAM)
        family, kind, protocol, _, address = address_infos[0]
        with socket.socket(family, kind, protocol) as sock:
            sock.connect(address)
            return str(sock.getsockname()[0])
    except (OSError, TimeoutError):
        return ""


def _is_loopback(address: str) -> bool:
    try:
        return ipaddress.ip_address(address.partition("%")[0]).is_loopback
    except ValueError:
        return False
