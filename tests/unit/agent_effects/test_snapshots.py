"""etcd snapshots on a node are verified, complete, rotated, and accessible only by name."""

from __future__ import annotations

import asyncio
import errno
import hashlib
import json
from pathlib import Path
from unittest.mock import AsyncMock, Mock, patch

import pytest

from fairlead.agent.v1 import applications_pb2, session_pb2, snapshots_pb2
from fairlead_agent.components.etcd_snapshots import SNAPSHOT_DIRECTORY, EtcdSnapshots
from fairlead_agent.effects import HostFailure
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.machine.view import PersistentState
from fairlead_agent.runtime.port import ContainerStatus
from fairlead_agent.session import application_commands
from fairlead_agent.session.commands import CommandHandlers, ControllerCommand
from fairlead_agent.session.relay_targets import AllowedTargets
from fairlead_controller.plan import paths, ports
from fairlead_controller.plan.desired import certificates
from fairlead_testing.agent.fake_runtime import FakeRuntime
from fairlead_testing.agent.tasks import build_assignment, build_service
from fairlead_wire.protocol.assignment import FileSpec
from fairlead_wire.security.channels import MAX_MESSAGE_BYTES

ETCD_LABELS = {"fairlead.component": "etcd", "fairlead.cluster": "lab"}
STATUS = {"hash": 596151635, "revision": 508, "totalKey": 278, "totalSize": 598016, "version": "3.7.0"}


class FakeEtcdTools:
    """Fakes of etcdctl, which writes the snapshot file, and etcdutl, which verifies it."""

    def __init__(self, root: Path) -> None:
        self.root, self.content = root, b"snapshot"
        self.save_code, self.status_text = 0, f'{{"level":"info"}}\n{json.dumps(STATUS)}\n'
        self.calls: list[tuple[str, ...]] = []

    def __call__(self, component: str, argv: tuple[str, ...]) -> tuple[int, str]:
        assert component == "etcd"
        self.calls.append(argv)
        if "save" in argv:
            Path(f"{self.root}{argv[-1]}").write_bytes(self.content)
            return self.save_code, "" if self.save_code == 0 else "{}\nError: context deadline exceeded\n"
        return (0, self.status_text) if self.status_text else (1, "Error: expected sha256 [1], got [2]\n")


class Node:
    def __init__(self, root: Path) -> None:
        (root / "var/lib/etcd").mkdir(parents=True)
        self.now, self.directory = 1000.0, Path(f"{root}{SNAPSHOT_DIRECTORY}")
        self.runtime, self.tools = FakeRuntime(), FakeEtcdTools(root)
        self.runtime.inside = self.tools
        self.runtime.add("fairlead-etcd", ETCD_LABELS)
        self.snapshots = EtcdSnapshots(self.runtime, HostPaths(str(root)), self.tick_clock)

    def tick_clock(self) -> float:
        self.now += 1
        return self.now

    def list_files(self) -> set[str]:
        return {path.name for path in self.directory.iterdir()} if self.directory.exists() else set()


@pytest.fixture
def node(tmp_path: Path) -> Node:
    return Node(tmp_path)


async def test_snapshot_records_its_metadata(node: Node) -> None:
    snapshot = await node.snapshots.create("lab-20260724-101500", 10)
    assert (snapshot.hash, snapshot.revision, snapshot.keys, snapshot.etcd_version) == (596151635, 508, 278, "3.7.0")
    assert (snapshot.sha256, snapshot.size_bytes) == (hashlib.sha256(b"snapshot").hexdigest(), 8)
    assert await node.snapshots.list_all() == (snapshot,)
    assert node.list_files() == {"lab-20260724-101500.db", "lab-20260724-101500.json"}
    assert node.directory.stat().st_mode & 0o777 == 0o700


async def test_etcd_tools_are_called_with_planned_certificates(node: Node) -> None:
    await node.snapshots.create("lab-20260724-101500", 10)
    save, status = node.tools.calls
    assert save[:5] == (
        "/usr/local/bin/etcdctl",
        f"--endpoints={ports.format_url(ports.LOCALHOST, ports.ETCD_CLIENT)}",
        f"--cacert={paths.ETCD_CA}",
        f"--cert={certificates.ETCD_HEALTHCHECK_CLIENT}",
        f"--key={paths.get_key_path(certificates.ETCD_HEALTHCHECK_CLIENT)}",
    )
    assert status[0] == "/usr/local/bin/etcdutl"
    assert save[-1] == status[3]
    assert save[-1].startswith(paths.ETCD_SNAPSHOTS)


async def test_rotation_keeps_newest_and_other_clusters_snapshots(node: Node) -> None:
    await node.snapshots.create("old-20250101-000000", 10)
    for second in range(4):
        await node.snapshots.create(f"lab-20260724-10150{second}", 2)
    names = [snapshot.name for snapshot in await node.snapshots.list_all()]
    assert names == ["lab-20260724-101503", "lab-20260724-101502", "old-20250101-000000"]
    assert len(node.list_files()) == 6


async def test_failed_or_unverifiable_snapshot_is_discarded(node: Node) -> None:
    node.tools.save_code = 1
    with pytest.raises(HostFailure, match="context deadline exceeded"):
        await node.snapshots.create("lab-20260724-101500", 10)
    node.tools.save_code, node.tools.status_text = 0, ""
    with pytest.raises(HostFailure, match="expected sha256"):
        await node.snapshots.create("lab-20260724-101500", 10)
    assert node.list_files() == set()


async def test_unverified_file_is_not_listed(node: Node) -> None:
    snapshot = await node.snapshots.create("lab-20260724-101500", 10)
    (node.directory / "lab-20260724-101501.db").write_bytes(b"half")
    (node.directory / "lab-20260724-101502.json").write_text("{}")
    assert await node.snapshots.list_all() == (snapshot,)


async def test_full_disk_in_last_step_leaves_no_files(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail_with_full_disk(path: Path, content: bytes) -> None:
        raise OSError(errno.ENOSPC, "No space left on device", str(path))

    with monkeypatch.context() as patch:
        patch.setattr("fairlead_agent.components.etcd_snapshots.write_private", fail_with_full_disk)
        with pytest.raises(HostFailure, match=r"No space left.*free space"):
            await node.snapshots.create("lab-20260724-101500", 10)
    assert node.list_files() == set()


async def test_leftover_of_kill_in_last_step_is_cleaned_by_next_snapshot(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail_rename(path: Path, target: Path) -> Path:
        raise OSError(errno.EIO, "killed", str(target))

    with monkeypatch.context() as patch:
        patch.setattr(Path, "rename", fail_rename)
        with pytest.raises(HostFailure, match="killed"):
            await node.snapshots.create("lab-20260724-101500", 10)
    assert node.list_files() == {"lab-20260724-101500.json"}
    assert await node.snapshots.list_all() == ()
    await node.snapshots.create("lab-20260724-101501", 10)
    assert node.list_files() == {"lab-20260724-101501.db", "lab-20260724-101501.json"}


async def test_future_dated_snapshots_do_not_evict_new_one(node: Node) -> None:
    for second in range(3):
        await node.snapshots.create(f"lab-20270101-00000{second}", 3)
    node.now -= 86_400.0
    await node.snapshots.create("lab-20260724-101500", 3)
    names = [snapshot.name for snapshot in await node.snapshots.list_all()]
    assert names == ["lab-20270101-000002", "lab-20270101-000001", "lab-20260724-101500"]


@pytest.mark.parametrize("name", ["", "lab", "../data", "lab-20260724-101500/../x", "lab-20260724-101500.db", "-x"])
async def test_path_as_snapshot_name_is_rejected(node: Node, name: str) -> None:
    with pytest.raises(HostFailure, match="snapshot name"):
        await node.snapshots.create(name, 10)
    with pytest.raises(HostFailure, match="not found"):
        await AllowedTargets(snapshots=node.snapshots).connect(f"snapshot/{name}")
    assert node.tools.calls == []


async def test_a_relay_carries_the_whole_file(node: Node) -> None:
    node.tools.content = bytes(range(256)) * 40_000
    await node.snapshots.create("lab-20260724-101500", 10)
    reader, writer = await AllowedTargets(snapshots=node.snapshots).connect("snapshot/lab-20260724-101500")
    async with asyncio.timeout(20):
        assert await reader.read() == node.tools.content
    writer.close()
    await writer.wait_closed()


async def test_snapshot_fails_without_running_etcd(node: Node) -> None:
    node.runtime.get_container("fairlead-etcd").status = ContainerStatus.EXITED
    with pytest.raises(HostFailure, match="no etcd member"):
        await node.snapshots.create("lab-20260724-101500", 10)


async def test_snapshot_instructions_return_result_or_error(node: Node) -> None:
    handlers, state = CommandHandlers(snapshots=node.snapshots), PersistentState()

    async def execute(**kind: object) -> session_pb2.InstructionResult:
        instruction = session_pb2.Instruction(id="1", **kind)  # type: ignore[arg-type]
        return await handlers.execute(ControllerCommand(instruction, state))

    request = snapshots_pb2.CreateSnapshot(name="lab-20260724-101500", keep=3)
    assert (await execute(create_snapshot=request)).snapshots.snapshots[0].revision == 508
    assert len((await execute(list_snapshots=snapshots_pb2.ListSnapshots())).snapshots.snapshots) == 1
    refused = await execute(create_snapshot=snapshots_pb2.CreateSnapshot(name="/etc/passwd"))
    assert refused.id == "1"
    assert "snapshot name '/etc/passwd'" in refused.error
    assert "controller's version" in (await execute()).error


async def test_show_assignment_returns_full_assignment() -> None:
    assignment = build_assignment(
        build_service("etcd"), FileSpec.from_content("/etc/kubernetes/a", "secret", secret=True), revision=6
    )
    instruction = session_pb2.Instruction(id="1", show_assignment=session_pb2.ShowAssignment())
    result = await CommandHandlers().execute(ControllerCommand(instruction, PersistentState(assignment=assignment)))
    returned = result.assignment
    assert (returned.results_in, returned.cluster, returned.tasks[0].component) == (6, "lab", "etcd")
    assert returned.files[0].content == b"secret"


async def test_existing_snapshot_is_not_overwritten(node: Node) -> None:
    first = await node.snapshots.create("lab-20260724-101500", 10)
    node.tools.content = b"newer"
    assert await node.snapshots.create(first.name, 10) == first
    (node.directory / f"{first.name}.json").unlink()
    with pytest.raises(HostFailure, match="already exists"):
        await node.snapshots.create(first.name, 10)
    assert (node.directory / f"{first.name}.db").read_bytes() == b"snapshot"


async def test_controller_can_keep_all_snapshots_and_delete_them_by_name(node: Node) -> None:
    handlers, first, second = CommandHandlers(snapshots=node.snapshots), "lab-20260724-101500", "lab-20260724-101501"
    delete = session_pb2.Instruction(delete_snapshot=snapshots_pb2.DeleteSnapshot(name=second))
    create_first, create_second = (
        session_pb2.Instruction(create_snapshot=snapshots_pb2.CreateSnapshot(name=name, keep_all=True))
        for name in (first, second)
    )
    for instruction in (delete, create_first, create_second, delete, delete):
        assert (await handlers.execute(ControllerCommand(instruction, PersistentState()))).error == ""
    assert node.list_files() == {f"{first}.db", f"{first}.json"}
    with pytest.raises(HostFailure, match="snapshot name"):
        await node.snapshots.delete("../data")


async def test_the_text_of_an_unexpected_error_is_only_logged(caplog) -> None:
    instruction = session_pb2.Instruction(id="1", volume={})
    handlers = CommandHandlers(volumes=Mock(execute=Mock(side_effect=KeyError("hunter2"))))
    result = await handlers.execute(ControllerCommand(instruction, PersistentState()))
    assert ("KeyError" in result.error, "hunter2" in result.error, "hunter2" in caplog.text) == (True, False, True)


async def test_a_result_that_would_close_the_session_is_replaced_by_an_error() -> None:
    report = applications_pb2.ApplicationReport(similar_names=["x" * MAX_MESSAGE_BYTES])
    instruction = session_pb2.Instruction(id="1", summarize_applications={})
    with patch.object(application_commands, "build_report", AsyncMock(return_value=report)):
        result = await CommandHandlers(apiserver=Mock()).execute(ControllerCommand(instruction, PersistentState()))
    assert (result.id, bool(result.error), result.ByteSize() < 1000) == ("1", True, True)
