"""The audit log records each user's requests, and `user audit verify` detects tampering."""

from __future__ import annotations

import hashlib
import json

import pytest

from fairlead_cli.lab import product_cli
from fairlead_controller.store.errors import StorageFault
from fairlead_controller.store.repositories.audit import SqlAudit
from fairlead_testing.docker_cli.scripted_agent import add_docker_agent
from fairlead_testing.docker_cli.scripted_responses import Executed, build_run_responses
from fairlead_testing.docker_cli.terminal import run_in_terminal
from fairlead_wire.security.identity import Role


def list_audit_lines(fairlead):
    return [json.loads(line) for line in fairlead("audit", "ls", "--all", "-o", "json").out.splitlines()]


def compute_documented_hash(line):
    hashed_fields = {key: value for key, value in line.items() if key != "hash"}
    return hashlib.sha256(json.dumps(hashed_fields, sort_keys=True, separators=(",", ":")).encode()).hexdigest()


def tamper_with_database(beside, statement):
    beside.store(lambda repositories: repositories.audit._session.connection().exec_driver_sql(statement))


@pytest.fixture
def six(fairlead):
    """The six audit log lines that creating three tokens produces."""
    for _ in range(3):
        fairlead("token", "create")
    result = fairlead("audit", "verify")
    assert (result.code, "6 entries" in result.out) == (0, True)
    return list_audit_lines(fairlead)


def test_changes_and_denials_are_audited_but_reads_are_not(beside, fairlead, cluster):
    beside.context("looker", Role.VIEWER)
    fairlead("status")
    fairlead("rollout", "pause", "none")
    fairlead("--context", "looker", "token", "create")
    entries = list_audit_lines(fairlead)
    assert [
        (entry["role"], entry["method"], entry["subject"], entry["outcome"])
        for entry in entries
        if entry["outcome"] != "asked"
    ] == [
        ("admin", "ApplyCluster", "clusters/lab", "done"),
        ("admin", "PauseRollout", "clusters/none", "CLUSTER_NOT_FOUND"),
        ("viewer", "CreateToken", "count=1", "ROLE_TOO_LOW"),
    ]
    assert {(entry["principal"], entry["address"]) for entry in entries} == {("anna", "127.0.0.1")}
    assert entries[0]["request"] == entries[1]["request"] != entries[2]["request"]
    assert [entry["hash"] for entry in entries] == [*map(compute_documented_hash, entries)]


def test_audit_log_omits_exec_command_and_environment(beside, docker):
    add_docker_agent(beside, "n1", {"ExecContainer": build_run_responses(Executed)})
    assert docker("exec", "--node", "n1", "-e", "PASSWORD=planted", "db", "login", "planted").code == 0
    entries = beside.store(lambda repositories: repositories.audit.list_page())
    assert entries[0].subject == "nodes/n1 container=db"
    assert "planted" not in repr(entries)


@pytest.mark.parametrize("number", [1, 3, 6])
@pytest.mark.parametrize(
    ("statement", "what"), [("UPDATE audit SET principal = 'ben'", "was altered"), ("DELETE FROM audit", "is missing")]
)
def test_verify_detects_altered_or_missing_line_after_later_writes(beside, fairlead, six, number, statement, what):
    tamper_with_database(beside, f"{statement} WHERE number = {number}")
    for _ in range(2):
        result = fairlead("audit", "verify")
        assert (result.code, result.out) == (1, f"Line {number} {what}.\n")
        fairlead("token", "create")


@pytest.mark.parametrize("number", [0, -7])
def test_verify_detects_line_inserted_before_the_first(beside, fairlead, six, number):
    columns = ", ".join(key for key in six[0] if key != "number")
    tamper_with_database(
        beside, f"INSERT INTO audit (number, {columns}) SELECT {number}, {columns} FROM audit WHERE number = 1"
    )
    result = fairlead("audit", "verify")
    assert (result.code, f"Line {number} was inserted" in result.out) == (1, True)


@pytest.mark.parametrize(
    "seal", ["SELECT 1", "DELETE FROM audit_end", "UPDATE audit_end SET sealed = substr(sealed, 1, 1)"]
)
def test_verify_detects_altered_line_with_recomputed_hash(beside, fairlead, six, seal):
    forged = compute_documented_hash({**six[-1], "principal": "ben"})
    tamper_with_database(beside, f"UPDATE audit SET principal = 'ben', hash = '{forged}' WHERE number = 6")
    tamper_with_database(beside, seal)
    result = fairlead("audit", "verify")
    assert (result.code, "Line 6 does not match" in result.out) == (1, True)
    fairlead("token", "create")
    result = fairlead("audit", "verify")
    assert (result.code, "lines 6 and 7" in result.out) == (1, True)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_verify_checks_exported_copy_in_common_encodings(fairlead, six, tmp_path, encoding):
    def verify(entries):
        (tmp_path / "copy").write_text("".join(f"{json.dumps(line)}\r\n" for line in entries), encoding)
        return fairlead("audit", "verify", "--file", str(tmp_path / "copy"))

    assert verify(six).code == 0
    assert "1 to 5" in verify(six[:5]).err
    assert "copy: Line 3 is missing" in verify(six[:2] + six[3:]).out
    assert "copy: Line 1 was altered" in verify([{**six[0], "role": "viewer"}, *six[1:]]).out
    verify([six[0], ["something"]]).expect_error("copy:2 ")


def test_exported_copy_reveals_a_wiped_audit_log(beside, fairlead, six, tmp_path):
    (tmp_path / "copy").write_text(fairlead("audit", "ls", "--all", "-o", "json").out)
    for table in ("audit", "audit_end"):
        tamper_with_database(beside, f"DELETE FROM {table}")
    result = fairlead("audit", "verify", "--file", str(tmp_path / "copy"))
    assert (result.code, "rolled back" in result.out) == (1, True)


def test_change_is_not_made_if_auditing_fails(fairlead, monkeypatch):
    def fail(*_):
        raise StorageFault("The disk is full.", "Free some space.")

    monkeypatch.setattr(SqlAudit, "append", fail)
    assert "The disk is full" in fairlead("token", "create").err
    assert json.loads(fairlead("token", "ls", "-o", "json").out) == []


def test_audit_follow_prints_all_lines_after_the_given_one(fairlead, six):
    with run_in_terminal(str(product_cli.find_executable("fairlead")), "audit", "follow", "--after", "5") as terminal:
        assert b"#5" not in terminal.read_until(b"#6")
        fairlead("user", "invite", "ben")
        terminal.read_until(b"InvitePerson people/ben role=viewer")
        terminal.send_keys(b"\x03")
        assert terminal.wait_for_exit()[0] == 130


def expire_lines(beside, kept_count):
    return beside.store(lambda repositories: repositories.audit.prune(4e9, kept_count))


def test_log_and_exports_verify_after_lines_have_expired(beside, fairlead, six, tmp_path):
    def verify(entries):
        (tmp_path / "copy").write_text("".join(f"{json.dumps(line)}\n" for line in entries))
        return fairlead("audit", "verify", "--file", str(tmp_path / "copy")).code

    assert verify(six[2:]) == 1
    assert [expire_lines(beside, 5), expire_lines(beside, 4)] == [1, 1]
    assert list_audit_lines(fairlead) == six[2:]
    assert [verify(six), verify(six[2:]), verify(six[3:]), verify(six[:2])] == [0, 0, 1, 1]


@pytest.mark.parametrize(
    "statement", ["DELETE FROM audit WHERE number = 3", "UPDATE audit SET time = '1999' WHERE number = 3"]
)
def test_expiry_hides_no_break(beside, fairlead, six, statement):
    expire_lines(beside, 4)
    tamper_with_database(beside, statement)
    assert expire_lines(beside, 1) == 0
    assert fairlead("audit", "verify").code == 1
