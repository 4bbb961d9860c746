"""The parsing of a host's files and program output during inspection."""

from __future__ import annotations

import json
import os
import socket
import time
from pathlib import Path

import pytest

from fairlead_agent.host.ledger import Ledger
from fairlead_agent.host.paths import HostPaths, find_existing_directory
from fairlead_agent.inspection.disks import (
    has_separate_image_disk,
    measure_disk,
    measure_sync_latency,
    measure_used_fraction,
    summarize_latency,
)
from fairlead_agent.inspection.leftovers import find_foreign_files, has_etcd_data, list_managed_files
from fairlead_agent.inspection.settings import (
    build_engine_details,
    has_private_mounts,
    has_unbounded_logs,
    is_selinux_enforcing,
    parse_enabled_controllers,
    parse_swap_bytes,
    read_inherited_open_files,
    read_inotify_limit,
)
from fairlead_agent.inspection.sockets import (
    HostProcess,
    ProcessScanner,
    build_listeners,
    parse_container_ids,
    parse_hex_address,
    parse_socket_table,
)
from fairlead_agent.runtime.port import EngineInfo
from fairlead_testing.small_disk import mount_small_disk
from fairlead_wire.protocol.inspection import Listener, Route, SyncLatency
from fairlead_wire.protocol.routes import parse_routes

TCP_TABLE = """\
  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 0100007F:1D13 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 7001 1 0 100 0 0 10 0
   1: 0B00A8C0:192B 0100A8C0:B2C4 01 00000000:00000000 00:00000000 00000000     0        0 7002 1 0 20 4 30 10 -1
   2: 00000000:192B 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 7003 1 0 100 0 0 10 0
"""
MANAGED_ID, FOREIGN_ID = "a" * 64, "b" * 64


def test_listening_sockets_are_parsed() -> None:
    sockets = list(parse_socket_table(TCP_TABLE, "tcp", "0A"))
    assert [(entry.address, entry.port, entry.inode) for entry in sockets] == [
        ("127.0.0.1", 7443, 7001),
        ("0.0.0.0", 6443, 7003),
    ]


@pytest.mark.parametrize(
    ("hexadecimal", "address"),
    [
        ("0100007F", "127.0.0.1"),
        ("00000000000000000000000000000000", "::"),
        ("00000000000000000000000001000000", "::1"),
        ("B80D0120000000000000000001000000", "2001:db8::1"),
        ("0000000000000000FFFF00000B00A8C0", "192.168.0.11"),
    ],
)
def test_kernel_hex_addresses_are_parsed(hexadecimal: str, address: str) -> None:
    assert parse_hex_address(hexadecimal) == address


def test_listeners_are_matched_to_owning_process() -> None:
    owners = {
        7001: HostProcess(1, "haproxy", frozenset({MANAGED_ID})),
        7003: HostProcess(2, "nginx", frozenset({FOREIGN_ID})),
    }
    listeners = build_listeners(parse_socket_table(TCP_TABLE, "tcp", "0A"), owners, frozenset({MANAGED_ID}))
    assert listeners == (
        Listener("tcp", "0.0.0.0", 6443, "nginx (process 2)", False),
        Listener("tcp", "127.0.0.1", 7443, "haproxy (process 1)", True),
    )


@pytest.mark.parametrize(
    ("cgroup", "containers"),
    [
        (f"0::/system.slice/docker-{MANAGED_ID}.scope\n", {MANAGED_ID}),
        (f"0::/../docker-{MANAGED_ID}.scope\n", {MANAGED_ID}),
        (f"4:memory:/docker/{FOREIGN_ID}/docker/{MANAGED_ID}\n0::/docker/{FOREIGN_ID}\n", {FOREIGN_ID, MANAGED_ID}),
        ("0::/user.slice/session-1.scope\n", set()),
        ("", set()),
    ],
)
def test_container_ids_are_parsed_from_cgroup(cgroup: str, containers: set[str]) -> None:
    assert parse_container_ids(cgroup) == containers


def test_current_process_is_found_by_its_socket() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        port, inode = server.getsockname()[1], os.fstat(server.fileno()).st_ino
        scanner = ProcessScanner(time.monotonic() + 10, host_pid="self")
        owners = scanner.find_socket_owners({inode})
        listeners = build_listeners(scanner.list_listening_sockets(), owners, frozenset())
    [current_listener] = [listener for listener in listeners if listener.port == port]
    assert current_listener.process.endswith(f"(process {os.getpid()})")


def test_process_scan_stops_at_deadline() -> None:
    with pytest.raises(TimeoutError, match="too many processes"):
        ProcessScanner(time.monotonic() - 1).find_socket_owners({1})


def _add_process(proc: Path, pid: int, name: str, cgroup: str = "0::/", network: str = "net:[1]") -> None:
    directory = proc / str(pid)
    (directory / "ns").mkdir(parents=True)
    (directory / "comm").write_text(f"{name}\n")
    (directory / "cgroup").write_text(cgroup)
    (directory / "ns/net").symlink_to(network)


def test_foreign_kubernetes_processes_are_detected(tmp_path: Path) -> None:
    _add_process(tmp_path, 1, "systemd")
    _add_process(tmp_path, 20, "kubelet")
    _add_process(tmp_path, 21, "k3s-server")
    _add_process(tmp_path, 22, "kubelet", f"0::/docker-{MANAGED_ID}.scope")
    # A kubelet of kind, in its own network namespace.
    _add_process(tmp_path, 23, "kubelet", f"0::/docker-{FOREIGN_ID}.scope", network="net:[2]")
    _add_process(tmp_path, 24, "kubelet-wrapper")
    processes = ProcessScanner(time.monotonic() + 10, tmp_path).find_foreign_kubernetes(frozenset({MANAGED_ID}))
    assert {process.description for process in processes} == {"kubelet (process 20)", "k3s-server (process 21)"}


def test_routes_and_addresses_are_parsed() -> None:
    routes = [
        {"dst": "default", "gateway": "192.0.2.1", "dev": "eth0"},
        {"dst": "192.0.2.0/24", "dev": "eth0"},
        {"dst": "10.0.0.0/8", "gateway": "192.0.2.9", "dev": "eth0"},
        {"dst": "10.244.0.7", "dev": "veth1"},
        {"type": "blackhole", "dst": "10.244.1.0/24"},
        {"type": "throw", "dst": "192.0.2.0/24", "table": "52"},
        {"dst": "100.64.0.0/10", "dev": "tailscale0", "table": "52"},
        {"type": "broadcast", "dst": "192.0.2.255", "dev": "eth0", "table": "local"},
    ]
    links = [
        {"ifname": "eth0", "addr_info": [{"local": "192.0.2.11"}]},
        {"ifname": "flannel.1", "addr_info": [{"local": "10.244.0.0"}]},
        {"ifname": "down"},
    ]
    assert parse_routes(json.dumps(routes), json.dumps(links)) == (
        Route("192.0.2.0/24", "eth0"),
        Route("10.0.0.0/8", "eth0"),
        Route("10.244.0.7/32", "veth1"),
        Route("10.244.1.0/24", "blackhole"),
        Route("100.64.0.0/10", "tailscale0"),
        Route("10.244.0.0/32", "flannel.1"),
    )
    assert parse_routes("", "") == ()


def test_latency_percentiles_use_nearest_rank() -> None:
    assert summarize_latency([]) == SyncLatency()
    assert summarize_latency([0.002]) == SyncLatency(1, 2_000, 2_000)
    assert summarize_latency([index / 1000 for index in range(200, 0, -1)]) == SyncLatency(200, 100_000, 198_000)


def test_disk_latency_measurement_is_bounded_and_leaves_no_files(tmp_path: Path) -> None:
    latency = measure_sync_latency(tmp_path, 5.0)
    assert latency.samples == 50
    assert 0 < latency.median_us <= latency.p99_us < 5_000_000
    assert list(tmp_path.iterdir()) == []
    assert measure_sync_latency(tmp_path, 0.0) == SyncLatency()


@pytest.mark.parametrize(("total", "free", "used"), [(50, 5, 0.9), (2048, 40, 0.6), (2048, 10, 0.9), (2048, 999, 0)])
def test_large_disk_is_as_full_as_a_bounded_one(monkeypatch, total: int, free: int, used: float) -> None:
    monkeypatch.setattr(os, "statvfs", lambda _: os.statvfs_result((2**30, 2**30, total, free, free, 9, 9, 9, 0, 255)))
    assert measure_used_fraction(HostPaths(), "/") == pytest.approx(used)


def test_missing_path_uses_file_system_of_nearest_ancestor(tmp_path: Path) -> None:
    paths = HostPaths(str(tmp_path))
    assert find_existing_directory(paths, "/var/lib/etcd") == tmp_path
    (tmp_path / "var").mkdir()
    assert find_existing_directory(paths, "/var/lib/etcd") == tmp_path / "var"
    disk = measure_disk(paths, "/var/lib/etcd")
    assert disk.path == "/var/lib/etcd"
    assert 0 < disk.free_bytes <= disk.total_bytes


def test_foreign_files_and_etcd_data_are_detected(tmp_path: Path) -> None:
    root, state = tmp_path / "host", tmp_path / "state"
    for path in ("etc/kubernetes/pki/ca.crt", "etc/kubernetes/ours.yaml", "etc/cni/net.d/05-calico.conflist"):
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_text("x")
    (root / "etc/cni/net.d/.kubernetes-cni-keep").write_text("")
    paths = HostPaths(str(root))
    Ledger(state, "lab").record_file("/etc/kubernetes/ours.yaml", root / "none")
    assert list_managed_files(state) == {"/etc/kubernetes/ours.yaml"}
    assert find_foreign_files(paths, list_managed_files(state)) == (
        "/etc/cni/net.d/05-calico.conflist",
        "/etc/kubernetes/pki/ca.crt",
    )
    assert not has_etcd_data(paths)
    (root / "var/lib/etcd/data/member").mkdir(parents=True)
    assert has_etcd_data(paths)


def test_swap_and_cgroup_controllers_are_parsed() -> None:
    header = "Filename Type Size Used Priority\n"
    assert parse_swap_bytes(header) == 0
    assert parse_swap_bytes(f"{header}/dev/sda2 partition 1024 0 -2\n/swap file 1 0 -3\n") == 1025 * 1024
    cgroups = "#subsys_name\thierarchy\tnum_cgroups\tenabled\ncpu\t1\t19\t1\nmemory\t4\t3\t0\n"
    assert parse_enabled_controllers(cgroups) == ("cpu",)


@pytest.mark.root
def test_separate_image_disk_is_detected(tmp_path: Path) -> None:
    paths = HostPaths(str(tmp_path))
    (tmp_path / "var/lib/containerd").mkdir(parents=True)
    assert not has_separate_image_disk(paths, "/var/lib/docker")
    with mount_small_disk(tmp_path / "var/lib/docker", kibibytes=64):
        assert has_separate_image_disk(paths, "/var/lib/docker")
        (tmp_path / "run/docker/containerd").mkdir(parents=True)
        (tmp_path / "run/docker/containerd/containerd.pid").touch()
        assert not has_separate_image_disk(paths, "/var/lib/docker")


def test_engine_details_are_read_from_docker_info() -> None:
    info = EngineInfo("29.0", "1.52", "/var/lib/docker", "systemd", 2, True, containerd_store=True)
    default_details = build_engine_details(info, private_mounts=False)
    assert (default_details.containerd_store, default_details.userns_remap, default_details.rootless) == (
        True,
        False,
        False,
    )
    security = ("name=seccomp,profile=builtin", "name=userns", "name=rootless", "name=selinux")
    details = build_engine_details(
        EngineInfo("29.0", "1.52", "/", "systemd", 2, True, security=security), private_mounts=True
    )
    assert (details.userns_remap, details.rootless, details.private_mounts) == (True, True, True)
    assert (default_details.selinux, details.selinux) == (False, True)


@pytest.mark.parametrize(("mode", "enforcing"), [(None, False), ("0", False), ("1", True)])
def test_selinux_mode_is_read(tmp_path: Path, mode: str | None, enforcing: bool) -> None:
    if mode is not None:
        (tmp_path / "sys/fs/selinux").mkdir(parents=True)
        (tmp_path / "sys/fs/selinux/enforce").write_text(mode)
    assert is_selinux_enforcing(HostPaths(str(tmp_path))) is enforcing


@pytest.mark.parametrize(
    ("settings", "options", "is_inherited"),
    [
        ("{}", "", True),
        ('{"default-ulimits": {"nproc": {}}}', "", True),
        ('{"default-ulimits": {"nofile": {"Name": "nofile", "Soft": 1024, "Hard": 1024}}}', "", False),
        ("{}", "--default-ulimit\0nofile=1024:1024", False),
    ],
)
def test_open_files_limit_is_inherited_unless_docker_sets_it(
    tmp_path: Path, settings: str, options: str, is_inherited: bool
) -> None:
    files = {"run/docker.pid": "77", "proc/77/cmdline": f"dockerd\0{options}\0", "etc/docker/daemon.json": settings}
    for name, content in files.items():
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).write_text(content)
    limit = read_inherited_open_files(HostPaths(str(tmp_path)), tmp_path / "proc")
    assert limit == (os.sysconf("SC_OPEN_MAX") if is_inherited else 0)


@pytest.mark.parametrize(
    ("own_namespace", "mount", "private"),
    [(False, "- ext4", False), (True, "- ext4", True), (True, "shared:1 - ext4", False)],
)
def test_private_docker_mount_namespace_is_detected(
    tmp_path: Path, own_namespace: bool, mount: str, private: bool
) -> None:
    proc, root = tmp_path / "proc", tmp_path / "host"
    for pid, namespace in (("1", "mnt:[1]"), ("77", "mnt:[2]" if own_namespace else "mnt:[1]")):
        (proc / pid / "ns").mkdir(parents=True)
        (proc / pid / "ns/mnt").symlink_to(namespace)
    (proc / "77/mountinfo").write_text(f"21 1 8:1 / / rw {mount} /dev/sda rw\n")
    (root / "run").mkdir(parents=True)
    assert not has_private_mounts(HostPaths(str(root)), proc)
    (root / "run/docker.pid").write_text("77")
    assert has_private_mounts(HostPaths(str(root)), proc) == private


def test_inotify_instance_limit_is_read_if_available(tmp_path: Path) -> None:
    assert read_inotify_limit(tmp_path) == 0
    directory = tmp_path / "sys/fs/inotify"
    directory.mkdir(parents=True)
    (directory / "max_user_instances").write_text("128\n")
    assert read_inotify_limit(tmp_path) == 128
    assert read_inotify_limit(Path("/proc")) > 0


@pytest.mark.parametrize(
    ("settings", "options", "unbounded"),
    [
        (None, "", True),
        ("", "", True),
        ('{"log-opts": {"max-file": "3"}}', "", True),
        ('{"log-opts": null}', "", True),
        ("[]", "", True),
        ('{"log-opts": {"max-size": "50m"}}', "", False),
        (None, "--log-opt\0max-size=50m", False),
        (None, "--log-opt=max-size=50m", False),
        ("{}", "--config-file=/etc/other.json", False),
        ("{", "", False),
    ],
)
def test_unbounded_docker_logs_are_detected(
    settings: str | None, options: str, unbounded: bool, tmp_path: Path
) -> None:
    """Settings that cannot be read cause no warning."""
    proc, host = tmp_path / "proc", tmp_path / "host"
    for directory in (proc / "77", host / "run", host / "etc/docker"):
        directory.mkdir(parents=True)
    (host / "run/docker.pid").write_text("77")
    (proc / "77/cmdline").write_text(f"dockerd\0{options}\0")
    (host / "etc/other.json").write_text('{"log-opts": {"max-size": "1g"}}')
    if settings is not None:
        (host / "etc/docker/daemon.json").write_text(settings)
    assert has_unbounded_logs(HostPaths(str(host)), proc) is unbounded
