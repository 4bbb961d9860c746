"""`fairlead cluster rehearse`, and the images that it and `plan` take from a bundle, with a fake agent."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from fairlead_cli.commands.rehearse import UPGRADE_CHECKS
from fairlead_cli.install import added_images
from fairlead_cli.local_state import contexts
from fairlead_cli.local_state.image_origin import ImageOrigin, store_image_origin
from fairlead_controller.plan.validation.upgrade.names import SKIPPABLE_CHECKS
from fairlead_testing.controller.api_server import ThreadedServer, open_user_channel, run_responsive_agent
from fairlead_testing.controller.cli_runner import Run
from fairlead_testing.controller.cluster_client import CHANGED_SPEC, SPEC, AdminClient
from fairlead_testing.controller.fleet_server import FleetServer
from fairlead_testing.controller.snapshot_agent import OBJECTS, SnapshotAgent, run_snapshot_agent
from fairlead_testing.images.bundle_site import write_release_bundle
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
    fairlead(*command, "--snapshot", "shop-20260101-000000").expect_error("fairlead backup snapshot ls lab")
    fairlead(*command, "--snapshot", "lab-20260101-000000").expect_error("not found")
    agent.missing_images = ("etcd", "kube-scheduler")
    fairlead(*command).expect_error("etcd:", "kube-scheduler:", "fairlead images bundle import")


def test_no_skippable_upgrade_check_blocks_the_image_step() -> None:
    assert UPGRADE_CHECKS == SKIPPABLE_CHECKS


def use_bundle(beside: ThreadedServer, path: Path, release: str) -> None:
    async def enable_registry() -> None:
        beside.server.images.set_registry_endpoint("192.0.2.10:7072")

    beside.do(enable_registry())
    store_image_origin(contexts.find("test"), ImageOrigin(bundle=str(write_release_bundle(path, release))))


@pytest.mark.slow
def test_missing_images_are_obtained_once(
    fairlead: Run, beside: ThreadedServer, command: tuple[str, ...], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    agent = beside.do(beside.keep(run_cluster(beside.server, OLD_SPEC)))
    use_bundle(beside, tmp_path / "bundle.tar", "v1.37.2")
    run_order = added_images.run_order

    def import_images(*arguments) -> None:
        run_order(*arguments)
        agent.missing_images = ()

    monkeypatch.setattr(added_images, "run_order", import_images)
    agent.missing_images = ("kube-apiserver",)
    result = fairlead(*command, "-o", "json")

    assert result.code == 0, result.err
    assert json.loads(result.out)["passed"]
    assert "kube-apiserver:v1.37.2" in fairlead("images", "ls", "-o", "json").out
    agent.missing_images = ("kube-apiserver",)
    fairlead(*command).expect_error("kube-apiserver:")


@pytest.mark.slow
@pytest.mark.parametrize(("release", "code"), [("v1.37.9", 0), ("v1.37.2", 1)])
def test_a_plan_promises_only_the_images_in_the_bundle(
    fairlead: Run, beside: ThreadedServer, tmp_path: Path, release: str, code: int
) -> None:
    beside.do(beside.keep(run_cluster(beside.server, SPEC)))
    use_bundle(beside, tmp_path / "bundle.tar", release)
    (tmp_path / "cluster.yaml").write_text(SPEC.replace("v1.37.2", "v1.37.9"))

    result = fairlead("apply", "-f", str(tmp_path / "cluster.yaml"), "--dry-run", "-o", "json")

    checks = {item["check"] for item in json.loads(result.out)["findings"]}
    assert (result.code, "bundle" in checks) == (code, bool(code))


@pytest.mark.slow
def test_new_cluster_and_old_agent_are_refused(fairlead: Run, beside: ThreadedServer, command: tuple[str, ...]) -> None:
    fairlead(*command).expect_error("fairlead plan")
    agent = beside.do(beside.keep(run_cluster(beside.server, SPEC, is_current=False)))

    fairlead(*command).expect_error("too old")

    assert agent.names == []
