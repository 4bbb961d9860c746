"""etcd snapshots through the API and the CLI, with a fake agent that stores them like the real agent."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from fairlead import Client, read_import_requests
from fairlead_controller.backups.importing import MAX_SNAPSHOT_BYTES
from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import Run
from fairlead_testing.controller.fleet_server import FleetServer
from fairlead_testing.controller.snapshot_agent import (
    CONTENT,
    OBJECTS,
    SnapshotAgent,
    build_snapshot_file,
    run_snapshot_agent,
)
from fairlead_testing.controller.snapshot_storage import MemorySnapshotStorages
from fairlead_wire.errors import Invalid, Refused
from fairlead_wire.reasons import Reason


@pytest.fixture
def keeper(beside: ThreadedServer, fairlead: Run, spec: Path) -> SnapshotAgent:
    """The agent of the control plane node of cluster lab."""
    agent = beside.agent("lab-1")
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    return beside.do(beside._stack.enter_async_context(run_snapshot_agent(agent, is_current=True)))


@pytest.fixture
def storages(beside: ThreadedServer) -> MemorySnapshotStorages:
    return beside.server.storages


def create_copied_snapshot(fairlead: Run, beside: ThreadedServer) -> str:
    """Create a snapshot of cluster lab, wait for its copies, and return its name."""
    name = json.loads(fairlead("snapshot", "create", "lab", "-o", "json").out)["name"]
    beside.do(beside.server.backups.wait_until_idle("lab", 15))
    return name.removeprefix("snapshots/")


def list_snapshots(fairlead: Run) -> list[dict]:
    return json.loads(fairlead("snapshot", "ls", "lab", "-o", "json").out)["snapshots"]


def test_a_snapshot_is_made_listed_and_exported(
    keeper: SnapshotAgent, fairlead: Run, tmp_path: Path, beside: ThreadedServer
) -> None:
    result = fairlead("snapshot", "create", "lab")
    name = keeper.snapshots[0].name
    assert result.code == 0
    assert all(term in result.out for term in ("lab-1", f"/var/lib/etcd/snapshots/{name}.db", "508"))
    assert f"fairlead backup snapshot export {name} --out FILE" in result.out
    beside.do(beside.server.backups.wait_until_idle("lab", 15))
    row = fairlead("snapshot", "ls", "lab").out.splitlines()[1].split()
    assert (row[:2], row[5:8]) == ([name, "lab-1"], ["manual", "node,controller", "never"])
    out = tmp_path / "lab.db"
    exported = fairlead("snapshot", "export", name, "--out", str(out))
    assert (exported.code, "plain text" in exported.err) == (0, True)
    assert out.read_bytes() == CONTENT
    assert out.stat().st_mode & 0o777 == 0o600
    assert keeper.targets == [f"snapshot/{name}"]
    events = beside.do(_get_principals_by_event_kind(beside.server))
    assert {"snapshot-created": "anna", "snapshot-exported": "anna"}.items() <= events.items()


async def _get_principals_by_event_kind(server: FleetServer) -> dict[str, str]:
    return {event.kind: event.principal for event in server.events()}


def test_create_with_out_writes_a_copy_too(keeper: SnapshotAgent, fairlead: Run, tmp_path: Path) -> None:
    assert fairlead("snapshot", "create", "lab", "--out", str(tmp_path / "lab.db")).code == 0
    assert (tmp_path / "lab.db").read_bytes() == CONTENT
    again = fairlead("snapshot", "create", "lab", "--out", str(tmp_path / "lab.db"))
    assert (again.code, "already exists" in again.err, len(keeper.snapshots)) == (1, True, 1)
    nowhere = fairlead("snapshot", "create", "lab", "--out", str(tmp_path / "none" / "lab.db"))
    assert (nowhere.code, "none is not a directory" in nowhere.err, len(keeper.snapshots)) == (1, True, 1)


def test_export_with_a_wrong_digest_is_discarded(keeper: SnapshotAgent, fairlead: Run, tmp_path: Path) -> None:
    keeper.content = CONTENT[:-1]
    fairlead("snapshot", "create", "lab")
    (tmp_path / "out").mkdir()
    result = fairlead("snapshot", "export", keeper.snapshots[0].name, "--out", str(tmp_path / "out" / "lab.db"))
    result.expect_error("SHA-256", keeper.snapshots[0].sha256)
    assert list((tmp_path / "out").iterdir()) == []


@pytest.mark.usefixtures("keeper")
@pytest.mark.parametrize("name", ["lab-20200101-000000", "lab", "..", "lab-20200101-000000.db"])
def test_exporting_an_unknown_snapshot_fails(fairlead: Run, tmp_path: Path, name: str) -> None:
    fairlead("snapshot", "export", name, "--out", str(tmp_path / "x")).expect_error(f"{name!r} not found")
    assert not (tmp_path / "x").exists()


def test_agent_snapshot_error_is_reported(keeper: SnapshotAgent, fairlead: Run) -> None:
    keeper.error = "Etcd does not run on this node."
    result = fairlead("snapshot", "create", "lab")
    assert (result.code, "Etcd does not run on this node." in result.err) == (1, True)
    listed = fairlead("snapshot", "ls", "lab")
    assert (listed.code, "lab-1" in listed.err) == (0, True)


@pytest.mark.usefixtures("beside")
@pytest.mark.parametrize("verb", ["create", "ls"])
def test_snapshot_commands_fail_for_an_unknown_cluster(fairlead: Run, verb: str) -> None:
    fairlead("snapshot", verb, "none").expect_error("'none' not found", "`fairlead cluster ls`")


def test_snapshots_of_the_same_second_have_different_names(
    keeper: SnapshotAgent, fairlead: Run, beside: ThreadedServer
) -> None:
    assert len({create_copied_snapshot(fairlead, beside) for _ in range(3)}) == len(list_snapshots(fairlead)) == 3


@pytest.mark.usefixtures("keeper")
def test_create_warns_about_a_failing_storage(fairlead: Run, beside: ThreadedServer, storages) -> None:
    storages.with_s3, storages.s3.error = True, Refused("Cannot connect to S3.", reason=Reason.STORAGE_FAILED)
    create_copied_snapshot(fairlead, beside)
    result = fairlead("snapshot", "create", "lab")
    assert (result.code, "Cannot connect to S3." in result.err) == (0, True)


def test_snapshots_of_earlier_releases_are_listed(keeper: SnapshotAgent, fairlead: Run) -> None:
    keeper.add_snapshot("lab-20200101-000000")
    keeper.add_snapshot("shop-20200101-000000")
    assert [(item["name"], item["kind"]) for item in list_snapshots(fairlead)] == [
        ("snapshots/lab-20200101-000000", "manual")
    ]


def test_verify_reports_the_result_in_its_exit_code(keeper: SnapshotAgent, fairlead: Run, beside) -> None:
    name = create_copied_snapshot(fairlead, beside)
    assert fairlead("snapshot", "verify", name).code == 0
    assert list_snapshots(fairlead)[0]["verification"]["objects"] == OBJECTS
    keeper.failure = "The API server cannot decode a Deployment."
    result = fairlead("snapshot", "verify", name, "-o", "json")
    assert (result.code, json.loads(result.out)["verification"]["failure"]) == (1, keeper.failure)
    assert "failed" in fairlead("snapshot", "ls", "lab", "-o", "wide").out


def test_verify_repairs_damaged_copies_from_an_intact_one(keeper: SnapshotAgent, fairlead: Run, beside, storages):
    storages.with_s3 = True
    name = create_copied_snapshot(fairlead, beside)
    storages.controller.damage(name)
    keeper.content = b"x" + CONTENT[1:]
    result = fairlead("snapshot", "verify", name)
    assert (result.code, result.err.count("Warning:")) == (0, 2)
    assert (storages.controller.contents[name], keeper.names) == (CONTENT, [])


def test_snapshot_without_an_intact_copy_fails_and_is_kept(keeper: SnapshotAgent, fairlead: Run, beside, storages):
    name = create_copied_snapshot(fairlead, beside)
    storages.controller.damage(name)
    keeper.content = CONTENT[:1000]
    fairlead("snapshot", "verify", name).expect_error(name)
    [snapshot] = list_snapshots(fairlead)
    assert (len(snapshot["copies"]), bool(snapshot["verification"]["failure"])) == (2, True)


def test_rm_deletes_all_copies_after_confirmation(keeper: SnapshotAgent, fairlead: Run, beside, storages) -> None:
    name = create_copied_snapshot(fairlead, beside)
    fairlead("snapshot", "rm", name, "--yes", "lab").expect_error(f"--yes {name}")
    assert fairlead("snapshot", "rm", name, "--yes", name).code == 0
    assert (list_snapshots(fairlead), keeper.names, storages.controller.contents) == ([], [], {})
    fairlead("snapshot", "rm", name, "--yes", name).expect_error("not found")


@pytest.mark.usefixtures("keeper")
def test_importing_a_file_twice_stores_one_snapshot(fairlead: Run, storages) -> None:
    Path("lab.db").write_bytes(content := build_snapshot_file(b"database" * 70_000))
    first = json.loads(fairlead("snapshot", "import", "lab.db", "--cluster", "lab", "-o", "json").out)
    with Client() as client:
        [second] = client.snapshots.import_snapshot(read_import_requests("lab", "lab.db"))
    assert (first["kind"], second.snapshot.name) == ("imported", first["name"])
    assert list(storages.controller.contents.values()) == [content]


def test_import_repairs_a_snapshot_with_the_same_content(keeper: SnapshotAgent, fairlead: Run, beside, storages):
    name = create_copied_snapshot(fairlead, beside)
    assert fairlead("snapshot", "export", name, "--out", "lab.db").code == 0
    storages.controller.damage(name)
    assert name in fairlead("snapshot", "import", "lab.db", "--cluster", "lab").out
    assert storages.controller.contents == {name: CONTENT}


@pytest.mark.usefixtures("keeper")
def test_bad_imports_store_nothing(fairlead: Run, storages) -> None:
    path = Path("lab.db")
    with Client() as client:

        def get_reason(requests) -> str:
            with pytest.raises(Invalid) as caught:
                list(client.snapshots.import_snapshot(requests))
            return caught.value.reason

        for content in (b"", CONTENT[:-1], CONTENT[:-32], b"x" + CONTENT[1:]):
            path.write_bytes(content)
            assert get_reason(read_import_requests("lab", path)) == Reason.SNAPSHOT_DAMAGED
        path.write_bytes(CONTENT)
        header, *chunks = read_import_requests("lab", path)
        assert get_reason([header, *chunks[:-1]]) == get_reason([header, *chunks, *chunks]) == Reason.SNAPSHOT_DAMAGED
        header.size_bytes = MAX_SNAPSHOT_BYTES + 1
        assert get_reason([header]) == "INVALID"
    fairlead("snapshot", "import", "none.db", "--cluster", "lab").expect_error("none.db")
    fairlead("snapshot", "import", "zones", "--cluster", "lab").expect_error("zones")
    fairlead("snapshot", "import", "lab.db", "--cluster", "none").expect_error("'none' not found")
    assert (list_snapshots(fairlead), storages.controller.contents) == ([], {})


def test_plan_shows_a_changed_schedule(beside: ThreadedServer, fairlead: Run, spec: Path) -> None:
    beside.agent("lab-1")
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    spec.write_text(f"{spec.read_text()}  backups: {{interval: 1h}}\n")
    result = fairlead("plan", "-f", "cluster.yaml")
    assert (result.code, "every 1h" in result.out, "--pin" in result.out) == (2, True, True)
    assert "every 1h" in fairlead("apply", "-f", "cluster.yaml").err
    assert fairlead("plan", "-f", "cluster.yaml").code == 0
