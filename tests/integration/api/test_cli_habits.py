"""The options that all commands share, and the hint about free nodes, against a controller with fake agents."""

from __future__ import annotations

import io
import json
import re
import shlex
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import SPEC, Run
from fairlead_wire.protocol.facts import Capability

APPLY = ("apply", "-f", "cluster.yaml")


@pytest.fixture(autouse=True)
def _empty_input(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO())


def read_json(fairlead: Run, command: str) -> Any:
    result = fairlead(*command.split(), "-o", "json")
    assert result.code == 0, result
    return json.loads(result.out)


@pytest.mark.usefixtures("cluster")
def test_only_valid_consent_deletes_a_cluster(fairlead: Run) -> None:
    for arguments in ("--yes lab", "-y", "lab --yes ''", "lab --yes prod -y", "'' -y"):
        assert fairlead("cluster", "delete", *shlex.split(arguments)).code == 1
    assert read_json(fairlead, "cluster show")["state"] == "ready"
    assert (
        "`fairlead cluster delete lab -y`" in fairlead("cluster", "delete", "--cluster=lab", "--yes", "--no-wait").out
    )


@pytest.mark.slow
@pytest.mark.usefixtures("cluster")
def test_dry_runs_change_nothing(beside: ThreadedServer, fairlead: Run, spec: Path) -> None:
    beside.agent("web-1")
    read_json(fairlead, "user invite ben")
    read_json(fairlead, "registry set docker.io --mirror mirror.example.com")
    read_json(fairlead, "rollout pause lab")
    spec.write_text(f"{SPEC}  workers: {{}}\n")

    def read_state() -> object:
        cluster = read_json(fairlead, "cluster show")
        names = [fairlead(noun, "ls", "-o", "name").out for noun in ("node", "registry", "context")]
        users = [user["state"] for user in read_json(fairlead, "user ls")]
        return names, users, cluster["revision"], cluster["paused"], cluster["state"]

    before = read_state()
    for command in (
        "apply -f cluster.yaml",
        "cluster delete lab --destroy-data",
        "node remove web-1",
        "rollout resume lab",
        "user revoke ben",
        "registry rm docker.io",
        "context rm test",
    ):
        assert read_json(fairlead, f"{command} --yes --dry-run")
    for command in ("cluster delete", "user revoke", "registry rm", "context rm", "snapshot rm", "images rm"):
        fairlead(*command.split(), "typo", "--dry-run").expect_error("typo")
    fairlead(*APPLY, "--dry-run", "--pin", "1-0").expect_error("--pin")
    assert read_state() == before


@pytest.mark.slow
def test_only_cluster_is_the_default(beside: ThreadedServer, fairlead: Run, spec: Path) -> None:
    fairlead("kubeconfig").expect_error("apply")
    beside.agent("lab-1")
    assert read_json(fairlead, "apply -f cluster.yaml")["operation"]["state"] == "succeeded"
    for command in ("kubeconfig", "certs ls", "rollout history", "rollout status", "why --cluster lab", "events lab"):
        assert read_json(fairlead, command)
    assert (fairlead("kubeconfig", "").code, fairlead("rollout", "pause", "").code) == (1, 1)
    beside.agent("prod-1")
    spec.write_text(SPEC.replace("lab", "prod"))
    assert fairlead(*APPLY).code == 0
    fairlead("kubeconfig").expect_error("lab", "prod", "--cluster")
    assert [node["name"] for node in read_json(fairlead, "status prod")["nodes"]] == ["nodes/prod-1"]
    assert fairlead("node", "ls", "lab", "-o", "name").out == "lab-1\n"


def test_results_are_json(fairlead: Run, tmp_path: Path) -> None:
    token = read_json(fairlead, "token create")["id"]
    for command in (f"token revoke {token}", "fleet confirm", "files", f"support --out {tmp_path}", "context rm test"):
        assert read_json(fairlead, command)


@pytest.mark.parametrize("ttl", ["90", "36h", "366d"])
def test_session_lifetime_is_never_rounded(fairlead: Run, ttl: str) -> None:
    fairlead("metrics", "token", "--ttl", ttl).expect_error("--ttl")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("workers", "reserved"), [("workers: {match: {}}", ""), ("", "lab"), ("workers: {match: {disk: ssd}}", "lab")]
)
def test_advice_adds_the_free_nodes(
    beside: ThreadedServer, fairlead: Run, spec: Path, workers: str, reserved: str
) -> None:
    for name, wanted in (("lab-1", reserved), ("web-1", reserved), ("web-2", "prod")):
        beside.agent(name, wanted_cluster=wanted)
    node = next(node for node in beside.store(lambda store: store.nodes.all()) if node.name == "lab-1")
    upgraded = replace(node, facts=replace(node.facts, capabilities=(Capability.NODE_POOLS,)))
    beside.store(lambda repositories: repositories.nodes.put(upgraded))
    spec.write_text(f"{SPEC}  {workers}\n")
    for command in (("plan", "-f", "cluster.yaml"), (*APPLY, "--no-wait"), APPLY):
        names, _, advice = fairlead(*command).err.partition("Free nodes")[2].partition("→")
        assert re.findall(r"\w+-\d", names) == ["web-1"], command
    for step in re.findall("`(.+?)`", advice):
        if step.startswith("fairlead "):
            assert fairlead(*step.replace("NODE", "web-1").split()[1:], "-y").code == 0
        else:
            spec.write_text(f"{spec.read_text()}  {step}\n")
    result = fairlead(*APPLY)
    assert (result.code, "Free nodes" in result.err) == (0, False), result
    assert read_json(fairlead, "cluster show")["nodes"] == ["lab-1", "web-1"]
