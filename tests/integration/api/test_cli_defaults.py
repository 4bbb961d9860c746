"""Commands without a spec or a cluster name, in a script and on a terminal, against a controller with fake agents."""

from __future__ import annotations

import io
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest
import yaml

from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import SPEC, CliResult, Run
from fairlead_wire.errors import Refused

pytestmark = pytest.mark.usefixtures("cluster")


@pytest.fixture(autouse=True)
def _empty_input(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO())


@pytest.fixture
def terminal(fairlead: Run, monkeypatch: pytest.MonkeyPatch) -> Run:
    """Runs the CLI with all three streams on a terminal. The first argument is the user's input."""

    def run(typed: str, *arguments: str) -> CliResult:
        with monkeypatch.context() as patch:
            patch.setattr("sys.stdin", io.StringIO(typed))
            patch.setenv("NO_COLOR", "1")
            for stream in (sys.stdin, sys.stdout, sys.stderr):
                patch.setattr(stream, "isatty", lambda: True)
            return fairlead(*arguments)

    return run


def test_first_guesses_work(fairlead: Run, spec: Path) -> None:
    for command in ("plan", "apply", "apply cluster.yaml", "health", "cluster status", "cluster certs ls"):
        assert fairlead(*command.split()).code == 0, command
    assert "addons:" in fairlead("cluster", "validate", "--effective").out
    assert fairlead("rollout", "pause").code == 0
    spec.unlink()
    fairlead("plan").expect_error("cluster show --spec")
    spec.write_text(fairlead("cluster", "show", "--spec").out)
    assert fairlead("cluster", "validate").code == 0


def test_only_cluster_is_deleted_only_after_its_name_is_typed(fairlead: Run, terminal: Run) -> None:
    for typed, arguments in (("y\n", ()), ("lab\n", ("",)), ("", ("--yes", "lab")), ("", ("-y",))):
        assert terminal(typed, "cluster", "delete", *arguments).code == 1
    assert fairlead("cluster", "ls", "-o", "name").out == "lab\n"
    assert terminal("lab\n", "cluster", "delete").code == 0
    assert fairlead("cluster", "ls", "-o", "name").out == ""


def test_rollout_prompts_with_the_only_cluster(fairlead: Run, terminal: Run, spec: Path) -> None:
    spec.write_text(f"{SPEC}  workers: {{}}\n")
    assert fairlead("apply").code == fairlead("rollout", "pause").code == 0
    for command in ("rollout resume", "rollout cancel"):
        declined = terminal("n\n", *command.split())
        assert (declined.code, "cluster lab?" in declined.err) == (1, True), declined
    assert yaml.safe_load(fairlead("cluster", "show", "-o", "yaml").out)["paused"]
    assert terminal("y\n", "rollout", "resume", "--cluster", "").code == 1
    assert terminal("y\n", "rollout", "resume").code == 0
    declined = terminal("n\n", "rollout", "undo")
    assert (declined.code, "cluster lab to revision 1?" in declined.err) == (1, True), declined
    assert terminal("y\n", "rollout", "undo").code == 0


def test_empty_name_selects_no_cluster_to_update(fairlead: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("fairlead_cli.commands.update._find_cluster", Mock(side_effect=Refused("Selected.")))
    fairlead("update", "-y").expect_error("Selected.")
    for arguments in (("",), ("--cluster", "")):
        assert "is empty" in fairlead("update", *arguments, "-y").err


def test_one_of_several_clusters_is_never_selected(
    beside: ThreadedServer, fairlead: Run, terminal: Run, spec: Path
) -> None:
    beside.agent("prod-1")
    spec.write_text(SPEC.replace("lab", "prod"))
    assert fairlead("apply").code == 0
    for command in ("cluster delete", "rollout undo", "snapshot create"):
        terminal("lab\n", *command.split()).expect_error("lab", "prod", "--cluster")


def test_bare_kubeconfig_offers_revocable_access(
    fairlead: Run, terminal: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "kubeconfig"
    monkeypatch.setenv("KUBECONFIG", str(path))

    async def keep_routes(*_: object) -> bool:
        return True

    monkeypatch.setattr("fairlead_cli.commands.access.kubeconfig.route_kubeconfig", keep_routes)
    for typed in ("n\n", ""):
        declined = terminal(typed, "kubeconfig")
        assert (declined.code, "client-key-data" in declined.out, path.exists()) == (1, False, False)
    for result in (
        fairlead("kubeconfig"),
        terminal("", "kubeconfig", "--out", "-"),
        terminal("\n", "kubeconfig", "--group", "deployers"),
    ):
        assert ([list(user["user"]) for user in yaml.safe_load(result.out)["users"]], path.exists()) == (
            [["exec"]],
            False,
        )
    assert "client-key-data" in terminal("", "kubeconfig", "--static").out
    assert terminal("\n", "kubeconfig").code == 0
    assert [list(user["user"]) for user in yaml.safe_load(path.read_text())["users"]] == [["exec"]]
