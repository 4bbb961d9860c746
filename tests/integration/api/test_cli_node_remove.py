"""`fairlead node cordon`, `uncordon`, `drain` and `remove`, run from the command line."""

from __future__ import annotations

import re
from io import StringIO
from pathlib import Path

import pytest

from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import Run
from fairlead_testing.controller.fake_agent import FakeAgent
from fairlead_wire.protocol.draining import PodLeft

PDB_MESSAGE = "the disruption budget db needs 1 healthy pods and has 1 currently"


@pytest.fixture
def agents(beside: ThreadedServer, fairlead: Run, spec: Path) -> dict[str, FakeAgent]:
    """The agents of cluster lab: the control plane node lab-1 and the worker web-1."""
    by_name = {name: beside.agent(name, wanted_cluster="lab") for name in ("lab-1", "web-1")}
    spec.write_text(f"{spec.read_text()}  workers: {{match: {{}}}}\n")
    assert fairlead("apply", "-f", str(spec)).code == 0
    return by_name


def test_node_is_cordoned_and_uncordoned(fairlead: Run, agents: dict[str, FakeAgent]) -> None:
    cordoned = fairlead("node", "cordon", "web-1", "lab-1")
    assert re.findall(r"Cordoned node ([\w-]+)", cordoned.out) == ["web-1", "lab-1"]
    assert agents["lab-1"].cordoned == {"web-1", "lab-1"}
    assert "web-1" in fairlead("node", "uncordon", "web-1").out
    assert agents["lab-1"].cordoned == {"lab-1"}
    fairlead("node", "cordon", "web-9").expect_error("'web-9' not found")


def test_drain_names_lost_and_blocking_pods(fairlead: Run, agents: dict[str, FakeAgent]) -> None:
    agents["lab-1"].pods["web-1"] = [
        PodLeft("shop/a", unmanaged=True, has_empty_dir=True),
        PodLeft("shop/db-0", PDB_MESSAGE),
    ]
    result = fairlead("node", "drain", "web-1", "--deadline", "1s")
    result.expect_error("web-1", "1 s", "shop/db-0", PDB_MESSAGE)
    assert re.fullmatch(
        rf"web-1: 2 pods.*\n  .*shop/a.*unmanaged.*\n  .*shop/a.*emptyDir.*\n  .*shop/db-0.*{PDB_MESSAGE}\n", result.out
    )
    agents["lab-1"].pods.clear()
    result = fairlead("node", "drain", "web-1")
    assert result.out.startswith("==> Drained node web-1")
    assert (
        "`fairlead --context test node uncordon web-1`" in result.out or "`fairlead node uncordon web-1`" in result.out
    )


@pytest.mark.usefixtures("agents")
def test_remove_prints_consequences_and_cleanup_steps(fairlead: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", StringIO("web\n"))
    result = fairlead("node", "remove", "web-1")
    assert (result.code, result.out.strip()) == (1, "")
    assert re.match(r".*web-1:\n  - .*drained", result.err)
    result.expect_error("'web'", "`--yes web-1`")
    result = fairlead("node", "remove", "web-1", "--yes", "web-1")
    assert result.code == 0, result
    assert "==> Removed node web-1" in result.out
    assert "fairlead fleet uninstall" in result.out
    assert "lab-1" not in result.out, "other nodes are not shown"
    assert "web-1" not in fairlead("node", "ls").out


@pytest.mark.usefixtures("agents")
def test_removing_the_only_control_plane_is_refused_before_the_prompt(fairlead: Run) -> None:
    result = fairlead("node", "rm", "lab-1")
    assert (result.code, result.out) == (1, "")
    assert result.err.startswith("Error: "), "neither consequences nor a prompt come first"
    result.expect_error("control plane", "`fairlead node replace lab-1 --with NODE`")
