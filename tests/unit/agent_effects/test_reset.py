"""The reset of a forgotten server removes its pods, mounts and files, and deletes no data."""

from unittest.mock import AsyncMock, Mock

import pytest

from fairlead_agent import reset
from fairlead_agent.effects import HostFailure
from fairlead_agent.host.facts import FactsReader
from fairlead_agent.host.linux_host import LinuxHost
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.journal import Journal
from fairlead_agent.machine.view import PersistentState
from fairlead_agent.reset import clean_host, list_footprints
from fairlead_agent.runtime.port import ContainerStatus
from fairlead_testing.agent.fake_host import FakeHost
from fairlead_testing.agent.fake_runtime import FakeRuntime
from fairlead_wire.protocol.assignment import Assignment, FileSpec, Removal, RemovalKind
from fairlead_wire.protocol.task import Footprint, TaskSpec

POD_LABEL = "io.kubernetes.docker.type=container"


async def start_component(task):
    runtime = FakeRuntime(images=[task.image])
    await runtime.start(await runtime.create("lab", task, task.component))
    return runtime


async def test_mounted_volumes_and_data_directories_survive(other_host, tmp_path):
    top = other_host.top
    host = LinuxHost(
        facts=FactsReader(controller="", agent_version=""),
        guard=lambda path: "",
        paths=other_host.paths,
        mounts=other_host.mounts,
        state=tmp_path / "state",
    )
    await host.make_directory(f"{top}/kubelet:rshared", "lab")
    await host.write_file(FileSpec.from_content(f"{top}/kubernetes/key", "secret"), "lab")
    for directory in ("volume", "etcd", "kubelet/pod"):
        other_host.at(directory).mkdir()
        other_host.at(f"{directory}/file").touch()
    other_host.run("mount", "--bind", f"{top}/volume", f"{top}/kubelet/pod")
    footprint = Footprint((f"{top}/kubelet",), data_directories=(f"{top}/etcd",), container_labels=(POD_LABEL,))
    task = TaskSpec("kubelet", "kubelet:1", footprint=footprint)
    runtime = await start_component(task)
    runtime.add("pod", dict([POD_LABEL.split("=")]))
    pods = AsyncMock()

    for _ in range(2):
        await clean_host(Assignment(tasks=(task,)), runtime, host, pods)

    assert other_host.list_mount_points() == []
    root = other_host.at("")
    assert sorted(str(path.relative_to(root)) for path in root.rglob("*")) == [
        "etcd",
        "etcd/file",
        "volume",
        "volume/file",
    ]
    assert await runtime.remove_labelled(POD_LABEL) == 0
    assert pods.remove_pods.await_args.args[0].container_labels == (POD_LABEL,)
    assert [container.status for container in await runtime.containers()] == [ContainerStatus.EXITED]


async def test_containers_stay_until_the_reset_is_complete(tmp_path, monkeypatch):
    task = TaskSpec("etcd", "etcd:1")
    runtime = await start_component(task)
    runtime.close = Mock()
    Journal(tmp_path).save(PersistentState(Assignment(cluster="lab", revision=1, tasks=(task,))))
    firewall = AsyncMock()
    firewall.remove_tables.side_effect = [HostFailure("nft failed"), None]
    monkeypatch.setattr(reset, "DockerEngine", lambda: runtime)
    monkeypatch.setattr(reset, "DockerUserEngine", Mock())
    monkeypatch.setattr(reset, "LinuxHost", Mock(return_value=FakeHost()))
    monkeypatch.setattr(reset, "ForwardingReconciler", lambda paths: AsyncMock())
    monkeypatch.setattr(reset, "LeakGuard", lambda get_assignment: AsyncMock())
    monkeypatch.setattr(reset, "Firewall", lambda: firewall)

    with pytest.raises(HostFailure):
        await reset.reset_server(tmp_path, HostPaths(str(tmp_path)))
    assert len(await runtime.containers()) == 1
    await reset.reset_server(tmp_path, HostPaths(str(tmp_path)))
    assert await runtime.containers() == ()


async def test_lost_journal_stops_nothing():
    runtime = await start_component(TaskSpec("kubelet", "kubelet:1"))
    with pytest.raises(HostFailure):
        await clean_host(Assignment(), runtime, FakeHost(), AsyncMock())
    assert [container.status for container in await runtime.containers()] == [ContainerStatus.RUNNING]


def test_check_refuses_a_lost_journal_and_resets_nothing(tmp_path, monkeypatch):
    reset_server = AsyncMock()
    monkeypatch.setattr(reset, "reset_server", reset_server)
    monkeypatch.setattr(reset, "STATE_DIRECTORY", tmp_path)
    monkeypatch.setattr("sys.argv", ["reset.zip", "--check"])
    with pytest.raises(SystemExit, match="journal"):
        reset.run_reset()
    Journal(tmp_path).save(PersistentState(Assignment(cluster="lab", revision=1, tasks=(TaskSpec("etcd", "etcd:1"),))))
    reset.run_reset()
    reset_server.assert_not_called()


def test_pods_of_a_partly_removed_component_are_removed_first():
    flannel = Footprint(interfaces=("flannel.1",))
    kubelet = Footprint(container_labels=(POD_LABEL,))
    assignment = Assignment(
        tasks=(TaskSpec("flannel", "flannel:1", footprint=flannel),),
        removals=(Removal(RemovalKind.TASK, "kubelet", footprint=kubelet),),
    )
    assert list_footprints(assignment) == [kubelet, flannel]
