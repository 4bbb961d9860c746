"""The precedence of Docker's containers over pods, on a copy of the kernel's files."""

from functools import partial
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from fairlead_agent.host.linux_host import LinuxHost
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.host.priorities import PriorityReconciler
from fairlead_agent.runtime.container_spec import OOM_SCORE
from fairlead_agent.runtime.port import RuntimeFailure

AGENT, CONTROLLER, OTHER = "a" * 64, "c" * 64, "f" * 64
PROCESSES = {AGENT: {10: 0}, CONTROLLER: {20: 0, 21: 0, 22: 1000}, OTHER: {30: 0}}
LAYOUTS = {
    "systemd": ("system.slice/docker-{}.scope", "kubepods.slice"),
    "cgroupfs": ("docker/{}", "kubepods"),
    "cgroup-parent": ("my.slice/my-docker.slice/docker-{}.scope", "kubepods.slice"),
}


def write(path, value):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"{value}\n")


class Host:
    def __init__(self, proc, version=2, layout="systemd", pods_weight=137, docker_weight=100, cpus=2):
        container, pods = LAYOUTS[layout]
        root = proc / "1/root/sys/fs/cgroup" / ("" if version == 2 else "cpu")
        file = "cpu.weight" if version == 2 else "cpu.shares"
        self.proc = proc
        self.pods_weight = root / pods / file
        self.docker_weight = root / container.partition("/")[0] / file
        write(root / "cgroup.procs", 2)
        write(self.pods_weight, pods_weight)
        write(self.docker_weight, docker_weight)
        for container_id, scores in PROCESSES.items():
            exited = 99
            write(root / container.format(container_id) / "cgroup.procs", "\n".join(map(str, (exited, *scores))))
            for pid, score in scores.items():
                write(proc / f"{pid}/oom_score_adj", score)
        self.docker = AsyncMock(send=AsyncMock(return_value={"Id": CONTROLLER}))
        self.repair = partial(
            PriorityReconciler(self.docker, AGENT, self.open().record_setting, proc, cpus).repair, "lab"
        )

    def open(self):
        paths = HostPaths(str(self.proc / "1/root"))
        return LinuxHost(facts=Mock(), guard=lambda path: "", paths=paths, state=self.proc / "state")

    def list_protected(self):
        files = self.proc.glob("*/oom_score_adj")
        return {int(file.parent.name) for file in files if int(file.read_text()) == OOM_SCORE}


@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.parametrize("version", [1, 2])
async def test_agent_and_controller_win_against_pods(tmp_path, version, layout):
    host = Host(tmp_path, version, layout)
    await host.repair()
    assert (int(host.docker_weight.read_text()), int(host.pods_weight.read_text())) == (274, 137)
    assert host.list_protected() == {10, 20, 21}


@pytest.mark.parametrize(("pods", "before", "after"), [(63, 500, 500), (7000, 100, 10_000)])
async def test_cpu_weight_is_never_lowered_and_stays_valid(tmp_path, pods, before, after):
    host = Host(tmp_path, pods_weight=pods, docker_weight=before)
    await host.repair()
    assert int(host.docker_weight.read_text()) == after


async def test_agent_is_protected_without_a_controller_and_before_the_kubelet_has_started(tmp_path):
    host = Host(tmp_path)
    host.docker.send.side_effect = RuntimeFailure("No such container")
    host.pods_weight.unlink()
    await host.repair()
    assert (host.list_protected(), int(host.docker_weight.read_text())) == ({10}, 100)


async def test_pods_keep_most_cores_of_a_large_server(tmp_path):
    host = Host(tmp_path, pods_weight=1400, cpus=32)
    await host.repair()
    assert int(host.docker_weight.read_text()) == 200


@pytest.mark.parametrize("version", [1, 2])
async def test_original_weight_returns_when_the_node_leaves_its_cluster(tmp_path, version):
    host = Host(tmp_path, version)
    await host.repair()
    write(host.pods_weight, 300)
    await host.repair()
    await host.open().undo_ledger("lab")
    assert int(host.docker_weight.read_text()) == 100


async def test_forbidden_weight_is_logged_once_and_processes_are_still_protected(tmp_path, monkeypatch, caplog):
    host = Host(tmp_path)
    write_text = Path.write_text

    def refuse_weight(path, *args, **options):
        if path == host.docker_weight:
            raise PermissionError
        write_text(path, *args, **options)

    monkeypatch.setattr(Path, "write_text", refuse_weight)
    await host.repair()
    await host.repair()
    assert (host.list_protected(), len(caplog.records)) == ({10, 20, 21}, 1)
