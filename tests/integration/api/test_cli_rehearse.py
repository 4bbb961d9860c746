"""`fairlead rehearse`, with a fake agent."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from fairlead_testing.controller.api_server import ThreadedServer, open_user_channel, run_responsive_agent
from fairlead_testing.controller.cli_runner import Run
from fairlead_testing.controller.cluster_client import CHANGED_SPEC, SPEC, AdminClient
from fairlead_testing.controller.fleet_server import FleetServer
from fairlead_testing.controller.snapshot_agent import OBJECTS, SnapshotAgent, run_snapshot_agent
from fairlead_wire.protocol.verification import RehearsalProblem

OLD_SPEC = SPEC.replace("v1.37.2", "v1.36.8")


@asynccontextmanager
async def run_cluster(server: FleetServer, spec: str, is_current: bool = True) -> AsyncIterator[SnapshotAgent]:
    async with open_user_channel(server) as channel, run_responsive_agent(server, "lab-1") as agent:
        await AdminClient(channel).apply_and_wait(spec)
    async with run_snapshot_agent(agent, is_current) as snapshot_agent:
        yield snapshot_agent


@pytest.fixture
def command(tmp_path: Path) -> tuple[str, ...]:
    (tmp_path / "cluster.yaml").write_text(CHANGED_SPEC)
    return "rehearse", "-f", str(tmp_path / "cluster.yaml")


def test_upgrade_is_rehearsed_without_a_change(fairlead: Run, beside: ThreadedServer, command: tuple[str, ...]) -> None:
    agent = beside.do(beside.keep(run_cluster(beside.server, OLD_SPEC)))
    before = beside.store(lambda repositories: repositories.clusters.get("lab"))

    passed = fairlead(*command)
    agent.problems = (RehearsalProblem("kube-apiserver", "bad flag", emulated_version="1.36"),)
    failed = fairlead(*command, "-o", "json")

    assert (passed.code, f"{OBJECTS} objects" in passed.out) == (0, True)
    document = json.loads(failed.out)
    assert (failed.code, document["passed"], document["problems"][0]["message"]) == (1, False, "bad flag")
    [name] = agent.names
    assert [(request.name, request.emulated_version) for request in agent.rehearsals] == [(name, "1.36")] * 2
    assert agent.rehearsals[0].tasks[1].image.endswith("v1.37.2")
    assert beside.store(lambda repositories: repositories.clusters.get("lab")) == before


@pytest.mark.slow
def test_flag_change_uses_the_chosen_snapshot(fairlead: Run, beside: ThreadedServer, command: tuple[str, ...]) -> None:
    agent = beside.do(beside.keep(run_cluster(beside.server, SPEC)))
    for _ in range(2):
        assert fairlead("snapshot", "create", "lab").code == 0
    newest, oldest = agent.names
    agent.problems = (RehearsalProblem("kube-scheduler", "bad flag"),)

    results = [fairlead(*command), fairlead(*command, "--snapshot", oldest)]

    assert [(result.code, "bad flag" in result.out) for result in results] == [(1, True)] * 2
    assert [(request.name, request.emulated_version) for request in agent.rehearsals] == [(newest, ""), (oldest, "")]
    fairlead(*command, "--snapshot", "shop-20260101-000000").expect_error("fairlead snapshot ls lab")
    fairlead(*command, "--snapshot", "lab-20260101-000000").expect_error("not found")
    agent.missing_images = ("etcd", "kube-scheduler")
    fairlead(*command).expect_error("etcd:", "kube-scheduler:", "fairlead bundle import")


@pytest.mark.slow
def test_new_cluster_and_old_agent_are_refused(fairlead: Run, beside: ThreadedServer, command: tuple[str, ...]) -> None:
    fairlead(*command).expect_error("fairlead plan")
    agent = beside.do(beside.keep(run_cluster(beside.server, SPEC, is_current=False)))

    fairlead(*command).expect_error("too old")

    assert agent.names == []
