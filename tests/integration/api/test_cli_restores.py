"""`fairlead backup snapshot restore`, `confirm` and `undo`, and `fairlead cluster recover`, with fake agents."""

from __future__ import annotations

import hashlib
import io
import json
from pathlib import Path
from typing import Any, NoReturn
from unittest.mock import AsyncMock

import pytest

from fairlead_cli.framework import operation as flow
from fairlead_controller.api.actions import accept_changes
from fairlead_controller.api.actions.node_backup import NOT_BACKED_UP
from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import Run
from fairlead_testing.controller.restore_agent import SNAPSHOT, RestorableCluster, run_restorable_cluster
from fairlead_wire.protocol.actions import ActionKind
from fairlead_wire.protocol.task import TaskState
from fairlead_wire.protocol.verification import ObjectGroup, SnapshotComparison

RESTORE = ("snapshot", "restore", SNAPSHOT)


@pytest.fixture
def lab(beside: ThreadedServer) -> RestorableCluster:
    return beside.do(beside.keep(run_restorable_cluster(beside.server)))


def list_operation_kinds(beside: ThreadedServer) -> list[str]:
    return [operation.kind.value for operation in beside.store(lambda repositories: repositories.operations.all("lab"))]


def test_dry_run_and_wrong_name_change_nothing(lab: RestorableCluster, fairlead: Run, beside: ThreadedServer) -> None:
    pods = ObjectGroup("pods", 12, tuple(f"shop/web-{number}" for number in range(10)))
    lab.agents["lab-1"].comparison = SnapshotComparison(is_complete=True, deleted=(pods,))
    result = fairlead(*RESTORE, "--dry-run")
    terms = ("2 h ago", "5,000 objects", "pods (12): shop/web-0", "7 more", "point of no return", "volumes")
    assert (result.code, [term for term in terms if term not in result.out]) == (0, [])
    document = json.loads(fairlead(*RESTORE, "--dry-run", "-o", "json").out)
    assert (document["preview"]["members"], document["operation"]) == (["lab-1"], None)
    fairlead(*RESTORE, "--yes", "shop").expect_error("--yes lab")
    assert list_operation_kinds(beside) == ["apply"]


def test_restore_undo_and_confirm(lab: RestorableCluster, fairlead: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO("lab\n"))
    result = fairlead(*RESTORE)
    terms = ("Start etcd", "fairlead backup snapshot confirm lab", "fairlead backup snapshot undo lab")
    assert (result.code, [term for term in terms if term not in result.out]) == (0, [])
    assert lab.agents["lab-1"].comparison_count == 1
    lab.server.ahead += 2  # Snapshot names have a resolution of one second.
    operation = json.loads(fairlead("snapshot", "undo", "lab", "--yes", "lab", "-o", "json").out)["operation"]
    assert (operation["kind"], operation["state"]) == ("restore", "succeeded")
    assert fairlead("snapshot", "confirm", "lab").code == 0
    assert fairlead("snapshot", "undo", "lab", "--yes", "lab").code == 1


def test_an_interrupted_restore_can_be_followed_and_aborted(
    lab: RestorableCluster, fairlead: Run, beside: ThreadedServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt(*_: Any) -> NoReturn:
        raise KeyboardInterrupt

    lab.set_action_state(ActionKind.STAGE_ETCD_DATA, TaskState.STARTING)
    with monkeypatch.context() as patch:
        patch.setattr(flow, "follow_operation", interrupt)
        result = fairlead(*RESTORE, "--yes", "lab")
    assert result.code == 130
    assert all(
        f"`fairlead {command}`" in result.err for command in ("rollout status lab --wait", "backup snapshot undo lab")
    )
    assert fairlead(*RESTORE, "--no-wait").code == 0
    assert list_operation_kinds(beside) == ["restore", "apply"]
    result = fairlead("snapshot", "undo", "lab", "--yes", "lab")
    assert (result.code, "Aborted" in result.out) == (0, True)


@pytest.mark.usefixtures("lab")
def test_a_file_is_imported_and_restored(fairlead: Run, tmp_path: Path) -> None:
    file, content = tmp_path / "lab.db", bytes(4096)
    arguments = ("snapshot", "restore", "--from-file", str(file), "--cluster", "lab", "--yes", "lab")
    file.write_bytes(content)
    assert fairlead(*arguments).code == 1
    file.write_bytes(content + hashlib.sha256(content).digest())
    result = fairlead(*arguments)
    assert (result.code, "Restored cluster lab" in result.out) == (0, True)


def test_a_failed_restore_reports_the_cause(lab: RestorableCluster, fairlead: Run) -> None:
    lab.set_action_state(ActionKind.STAGE_ETCD_DATA, TaskState.FAILED)
    fairlead(*RESTORE, "--yes", "lab").expect_error("No space left on device")


@pytest.mark.parametrize(
    ("arguments", "term"),
    [
        ((), "--from-file"),
        ((SNAPSHOT, "--from-file", "lab.db"), "--from-file"),
        (("--from-file", "lab.db"), "--cluster"),
    ],
)
def test_restore_requires_one_source(fairlead: Run, arguments: tuple[str, ...], term: str) -> None:
    fairlead("snapshot", "restore", *arguments).expect_error(term)


def test_recover_names_the_lost_nodes(fairlead: Run, beside: ThreadedServer) -> None:
    lab = beside.do(beside.keep(run_restorable_cluster(beside.server, 3)))
    beside.do(lab.lose_quorum())
    result = fairlead("cluster", "recover", "lab", "--yes", "lab")
    terms = ("Recovered cluster lab", "lab-2, lab-3", "fairlead node forget", "fairlead backup snapshot confirm lab")
    assert (result.code, [term for term in terms if term not in result.out]) == (0, [])


@pytest.mark.usefixtures("lab")
def test_restore_accepts_the_name_from_json_output(fairlead: Run) -> None:
    assert fairlead("snapshot", "restore", f"snapshots/{SNAPSHOT}", "--dry-run").code == 0


def test_restore_and_undo_warn_if_a_revocation_has_no_backup(
    lab: RestorableCluster, fairlead: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(accept_changes, "revoke_former_members", lambda *_: ("former-member",))
    monkeypatch.setattr(accept_changes, "wait_for_node_backup", AsyncMock(return_value=[NOT_BACKED_UP]))
    restored = fairlead(*RESTORE, "--yes", "lab")
    lab.server.ahead += 2  # Snapshot names have a resolution of one second.
    undone = fairlead("snapshot", "undo", "lab", "--yes", "lab")
    assert [(result.code, result.err.count(NOT_BACKED_UP)) for result in (restored, undone)] == [(0, 1), (0, 1)]
