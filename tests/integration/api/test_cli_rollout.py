"""The `fairlead rollout` commands for a cluster, prompts before irreversible steps, and suggested commands."""

from __future__ import annotations

import io
import json
import re
import shlex
import sys
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from fairlead_controller.model.security.keys import KeyName
from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import SPEC, CliResult, Run
from fairlead_testing.controller.restore_agent import SNAPSHOT, RestorableCluster, build_spec, run_restorable_cluster
from fairlead_testing.controller.rotating_fleet import RotatingFleet
from fairlead_wire.protocol.actions import ActionKind
from fairlead_wire.protocol.task import TaskState

pytestmark = pytest.mark.slow

APPLY, RESTORE = ("apply", "-f", "cluster.yaml"), ("snapshot", "restore", SNAPSHOT, "--yes", "lab")
ROTATE = ("certs", "rotate", "lab", "--ca", "etcd", "--yes", "lab", "--pause-before-drop")
VERBOSE = '  components: {kube-scheduler: {args: {v: "4"}}}\n'
CLAIM = """\
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, namespace: shop, annotations: {fairlead.dev/prune: "true"}}
"""


@pytest.fixture(autouse=True)
def _empty_input(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO())


@pytest.fixture
def terminal(fairlead: Run, monkeypatch: pytest.MonkeyPatch) -> Run:
    """Runs the CLI on a terminal. The first argument is the user's input."""

    def run(typed: str, *arguments: str) -> CliResult:
        with monkeypatch.context() as patch:
            patch.setattr("sys.stdin", io.StringIO(typed))
            patch.setenv("NO_COLOR", "1")
            for stream in (sys.stdin, sys.stderr):
                patch.setattr(stream, "isatty", lambda: True)
            return fairlead(*arguments)

    return run


@pytest.fixture
def lab(beside: ThreadedServer) -> RestorableCluster:
    return beside.do(beside.keep(run_restorable_cluster(beside.server)))


@pytest.fixture
def rotation(beside: ThreadedServer, fairlead: Run, spec: Path) -> RotatingFleet:
    """A cluster whose rotation of the etcd CA awaits approval."""
    fleet = RotatingFleet(beside)
    fleet.add("lab-1")
    assert (fairlead(*APPLY).code, fairlead(*ROTATE).code) == (0, 0)
    return fleet


def has_old_ca(fleet: RotatingFleet) -> bool:
    return fleet.read_rings()[KeyName.ETCD].previous is not None


def read_status(fairlead: Run) -> Any:
    return json.loads(fairlead("rollout", "status", "lab", "-o", "json").out)["operation"]


@pytest.mark.parametrize(
    ("removed", "subject", "consent"),
    [
        ("workers: {}", "web-1", "typed"),
        ("workers: {}", "web-1", "script"),
        ("manifests: [claim.yaml]", "shop/data", "flag"),
    ],
)
def test_apply_prompts_on_a_terminal_before_a_loss(
    beside: ThreadedServer, fairlead: Run, terminal: Run, spec: Path, removed: str, subject: str, consent: str
) -> None:
    for name in ("lab-1", "web-1"):
        RotatingFleet(beside).add(name)
    (spec.parent / "claim.yaml").write_text(CLAIM)
    spec.write_text(f"{SPEC}  {removed}\n")
    assert terminal("", *APPLY).code == 0
    spec.write_text(SPEC)
    declined = terminal("n\n", *APPLY, "--no-wait")
    declined.expect_error("not confirmed")
    assert (subject in declined.err, read_status(fairlead)["revision"]) == (True, 1)
    if consent == "script":
        result = fairlead(*APPLY)
    else:
        result = terminal("y\n", *APPLY) if consent == "typed" else terminal("", *APPLY, "--yes")
    assert (result.code, read_status(fairlead)["revision"]) == (0, 2), result


def test_resume_prompts_on_a_terminal_before_it_drops_a_ca(rotation: RotatingFleet, terminal: Run) -> None:
    terminal("n\n", "rollout", "resume", "lab").expect_error("not confirmed")
    assert has_old_ca(rotation)
    assert (terminal("y\n", "rollout", "resume", "lab").code, has_old_ca(rotation)) == (0, False)


@pytest.mark.parametrize("flags", [(), ("--yes",), ("--dry-run",)])
def test_resume_approves_nothing_in_a_script(rotation: RotatingFleet, fairlead: Run, flags: tuple[str, ...]) -> None:
    fairlead("rollout", "resume", "lab", *flags).expect_error("rollout confirm lab")
    assert has_old_ca(rotation)


def test_dry_run_reports_an_approval_and_keeps_the_ca(rotation: RotatingFleet, fairlead: Run) -> None:
    for verb, approves in (("confirm", True), ("resume --no-approve", False)):
        result = fairlead("rollout", *verb.split(), "lab", "--yes", "--dry-run", "-o", "json")
        assert json.loads(result.out)["approves"] == approves
    assert (read_status(fairlead)["rolling"]["awaits_approval"], has_old_ca(rotation)) == (True, True)
    assert json.loads(fairlead("cluster", "delete", "lab", "-y", "-o", "json").out)["operation"]["state"] == "succeeded"


@pytest.mark.usefixtures("lab")
def test_dry_run_keeps_a_snapshot(fairlead: Run) -> None:
    assert fairlead("snapshot", "rm", SNAPSHOT, "--yes", "--dry-run").code == 0
    assert SNAPSHOT in fairlead("snapshot", "ls").out


def test_only_an_approval_drops_the_ca(rotation: RotatingFleet, fairlead: Run, terminal: Run, spec: Path) -> None:
    restarts = rotation.count_replacements("lab-1").get("kube-scheduler", 0)
    spec.write_text(SPEC + VERBOSE)
    assert (fairlead(*APPLY).code, rotation.count_replacements("lab-1").get("kube-scheduler")) == (0, restarts + 1)
    verbs = ("pause", "pause", "resume --no-approve", "pause")
    assert [fairlead("rollout", *verb.split(), "lab").code for verb in verbs] == [0] * 4
    assert terminal("", "rollout", "resume", "lab").code == 0
    assert "rollout confirm lab" in fairlead("rollout", "status", "lab", "--wait").out
    fairlead("rollout", "cancel", "lab").expect_error("rollout undo lab")
    fairlead("rollout", "confirm", "lab").expect_error("--yes")
    assert has_old_ca(rotation)
    assert (fairlead("rollout", "confirm", "lab", "--yes").code, has_old_ca(rotation)) == (0, False)
    assert read_status(fairlead)["state"] == "succeeded"
    fairlead("rollout", "confirm", "lab", "--yes").expect_error("rollout status lab")


def test_apply_that_a_pause_holds_back_does_not_end_at_the_approval(
    rotation: RotatingFleet, fairlead: Run, spec: Path
) -> None:
    spec.write_text(SPEC + VERBOSE)
    assert (fairlead("rollout", "pause", "lab").code, fairlead(*APPLY, "--no-wait").code) == (0, 0)
    assert read_status(fairlead)["rolling"]["has_pending_changes"]
    assert (fairlead("rollout", "resume", "lab", "--no-approve").code, has_old_ca(rotation)) == (0, True)
    assert "--v=4" in rotation.agents["lab-1"].assigned.find_task("kube-scheduler").args


@pytest.mark.usefixtures("lab")
@pytest.mark.parametrize("group", ["snapshot", "rollout"])
def test_confirmation_of_a_restore_prompts_on_a_terminal(fairlead: Run, terminal: Run, group: str) -> None:
    assert fairlead(*RESTORE).code == 0
    terminal("n\n", group, "confirm", "lab").expect_error("not confirmed")
    assert read_status(fairlead)["restore"]["awaits_confirmation"]
    assert terminal("y\n", group, "confirm", "lab").code == 0
    assert fairlead("snapshot", "undo", "lab", "--dry-run").code == 1


def test_undo_after_a_restore_requires_a_choice(lab: RestorableCluster, fairlead: Run, spec: Path) -> None:
    spec.write_text(build_spec(1) + VERBOSE)
    assert (fairlead(*APPLY).code, fairlead(*RESTORE).code) == (0, 0)
    fairlead("rollout", "undo", "lab", "--yes").expect_error("--restore", "--to N")
    fairlead("rollout", "cancel", "lab").expect_error("rollout undo lab --restore")
    assert fairlead("rollout", "undo", "lab", "--to", "1", "--dry-run").code == 0
    previous_state = read_status(fairlead)["restore"]["undo_snapshot"]
    lab.server.ahead += 2  # Snapshot names have a resolution of one second.
    assert fairlead("rollout", "undo", "lab", "--restore", "--yes").code == 0
    assert read_status(fairlead)["restore"]["snapshot"] == previous_state


def test_running_restore_can_only_be_canceled(lab: RestorableCluster, fairlead: Run) -> None:
    lab.set_action_state(ActionKind.STAGE_ETCD_DATA, TaskState.STARTING)
    assert (fairlead(*RESTORE, "--no-wait").code, read_status(fairlead)["state"]) == (0, "running")
    codes = [fairlead("rollout", verb, "lab").code for verb in ("pause", "resume", "confirm", "undo", "cancel")]
    assert codes == [1, 1, 1, 1, 0]
    assert (read_status(fairlead)["state"], fairlead("rollout", "status", "lab", "--wait").code) == ("failed", 1)


@pytest.mark.usefixtures("lab")
def test_restore_during_a_rotation_is_confirmed_without_approving_the_rotation(
    fairlead: Run, beside: ThreadedServer
) -> None:
    assert (fairlead(*ROTATE).code, fairlead(*RESTORE).code) == (0, 0)
    assert fairlead("rollout", "confirm", "lab", "--restore", "--dry-run").code == 0
    status = fairlead("rollout", "status").out
    states = re.findall(r"^  (\w+) ", status, re.MULTILINE)
    assert ("stopped" in states, "running" in states) == (True, False), status
    assert set(re.findall("`fairlead rollout (.+?)`", status)) == {
        "confirm lab --restore",
        "undo lab --restore",
        "status lab",
    }
    fairlead("rollout", "status", "--wait").expect_error("rollout confirm lab --restore")
    assert fairlead("rollout", "confirm", "lab", "--restore").code == 0
    assert "`fairlead rollout undo lab`" in fairlead("rollout", "status").out
    assert fairlead("rollout", "undo", "lab", "--dry-run").code == 0
    assert (fairlead("rollout", "resume", "lab").code, has_old_ca(RotatingFleet(beside))) == (0, True)


@pytest.mark.parametrize("verb", ["status", "pause", "resume", "confirm", "cancel", "undo"])
def test_each_command_requires_one_existing_target(fairlead: Run, verb: str) -> None:
    no_target = [] if verb in ("status", "pause") else [()]  # these two default to the only cluster
    for targets in (*no_target, ("lab", "--agents"), ("--agents", "--fleet-ca")):
        result = fairlead("rollout", verb, *targets)
        assert (result.code != 0, "--fleet-ca" in result.err) == (True, True), result
    fairlead("rollout", verb, "typo").expect_error("typo")


def test_suggested_retry_keeps_the_flags(
    beside: ThreadedServer, fairlead: Run, spec: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    beside.agent("lab-1")
    spec.rename("my cluster.yaml")
    command = shlex.split("--context test apply -f 'my cluster.yaml' --skip-check memory --skip-check processors --yes")
    monkeypatch.setattr("fairlead_cli.framework.operation.follow_operation", Mock(side_effect=KeyboardInterrupt))
    result = fairlead(*command)
    assert (result.code, shlex.split(re.findall("`fairlead (.+?)`", result.err)[-1])) == (130, command)


def test_apply_prompts_on_a_terminal_before_a_minor_upgrade(
    beside: ThreadedServer, fairlead: Run, terminal: Run, spec: Path
) -> None:
    RotatingFleet(beside).add("lab-1")
    spec.write_text(SPEC.replace("v1.37.2", "v1.36.8"))
    assert fairlead(*APPLY).code == 0
    spec.write_text(SPEC)
    declined = terminal("n\n", *APPLY, "--no-wait")
    declined.expect_error("not confirmed")
    assert ("v1.37.2" in declined.err, read_status(fairlead)["revision"]) == (True, 1)
