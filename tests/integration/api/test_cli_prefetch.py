"""Missing images in the output of `fairlead plan`, and `fairlead images prefetch`."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest

from fairlead.api.v1 import images_pb2_grpc
from fairlead_cli.main import main
from fairlead_cli.render.prefetch import PrefetchLineDisplay, PrefetchUpdate
from fairlead_controller.api.actions import missing_images, preflight
from fairlead_controller.model.preflight import Finding, Severity
from fairlead_controller.plan.validation.preflight.images import BUNDLE
from fairlead_testing.controller.api_server import ThreadedServer, run_responsive_agent, run_threaded_server
from fairlead_testing.controller.cli_runner import Run
from fairlead_testing.controller.fake_agent import FakeAgent
from fairlead_testing.controller.fleet_server import FleetServer
from fairlead_testing.images.fake_fleet_images import FakeFleetImages, build_fleet_image, get_build_reference

KUBELET_TAG, PROXY_TAG = "docker.io/fairlead/kubelet:v1.37.2", "registry.k8s.io/kube-proxy:v1.37.2"
KUBELET, PROXY = map(get_build_reference, (KUBELET_TAG, PROXY_TAG))
MIB = 2**20
HEADING = "Images to pull:"


@pytest.fixture
def beside(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ThreadedServer]:
    """A controller with fake images that the test adds."""
    monkeypatch.setenv("FAIRLEAD_CONFIG", str(tmp_path / "config"))
    monkeypatch.delenv("FAIRLEAD_CONTEXT", raising=False)
    with run_threaded_server(tmp_path / "config", lambda: FleetServer(fake_images=FakeFleetImages())) as controller:
        yield controller


@pytest.fixture
def agent(beside: ThreadedServer, spec: Path) -> FakeAgent:
    """The agent of lab-1, which has no images yet. The fleet's registry has two."""

    async def add_fleet_images() -> None:
        images = beside.server.fake_images
        assert images is not None
        images.open("192.0.2.1:7072")
        images.add_images(
            build_fleet_image(KUBELET_TAG, base=100 * MIB, kubelet=50 * MIB),
            build_fleet_image(PROXY_TAG, base=100 * MIB, proxy=20 * MIB),
        )

    beside.do(add_fleet_images())
    return beside.do(beside.keep(run_responsive_agent(beside.server, "lab-1", images=set())))


def test_plan_lists_images_to_fetch(agent: FakeAgent, fairlead: Run) -> None:
    planned = fairlead("plan", "-f", "cluster.yaml")
    assert planned.code == 2
    lines = planned.out[planned.out.index(HEADING) :].splitlines()
    assert lines[0] == HEADING
    assert lines[1].startswith("  lab-1  ")
    assert "170 MiB" in lines[1]
    assert "size unknown" in lines[1]
    assert "fairlead/cri-dockerd:0.4.0-2" in lines[2]
    assert "fairlead/kubelet" not in lines[2]
    assert "`fairlead images bundle import FILE`" in lines[3]
    assert "`fairlead images prefetch -f cluster.yaml`" in lines[4]
    assert lines[8].startswith("  fairlead apply -f cluster.yaml --pin ")


def test_plan_leaves_the_remedy_to_the_bundle_check(
    agent: FakeAgent, fairlead: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    finding = Finding(BUNDLE, Severity.ERROR, "", "An image is missing.", "Build it.")
    monkeypatch.setattr(preflight, "check_added_images", AsyncMock(return_value=[finding]))
    output = fairlead("plan", "-f", "cluster.yaml").out
    terms = (HEADING, "Build it.", "bundle import", "images prefetch")
    assert [term in output for term in terms] == [True, True, False, False]


def test_json_plan_lists_every_missing_image(agent: FakeAgent, fairlead: Run) -> None:
    plan = json.loads(fairlead("plan", "-f", "cluster.yaml", "-o", "json").out)
    assert plan["pin"].startswith("0-")
    by_reference = {image["reference"]: image for image in plan["missing_images"]["images"]}
    kubelet = by_reference[KUBELET]
    assert (kubelet["node"], kubelet["in_fleet"]) == ("lab-1", True)
    assert by_reference["registry.k8s.io/pause:3.10.2"]["size_bytes"] == 0
    assert plan["missing_images"]["unreachable_nodes"] == []


def test_plan_omits_images_if_none_is_missing(beside: ThreadedServer, fairlead: Run, spec: Path) -> None:
    beside.agent("lab-1")
    assert HEADING not in fairlead("plan", "-f", "cluster.yaml").out


def test_plan_names_a_node_that_cannot_be_queried_for_images(
    agent: FakeAgent, fairlead: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(missing_images, "FIND_TIMEOUT_SECONDS", 0.2)
    monkeypatch.setattr("fairlead_controller.api.actions.preflight.INSPECT_TIMEOUT_SECONDS", 0.2)
    agent.deaf = True
    planned = fairlead("plan", "-f", "cluster.yaml")
    assert planned.code == 1  # The node's preflight checks fail too.
    assert f"{HEADING}\n  lab-1  unreachable\n\n" in planned.out


def test_plan_works_with_a_controller_without_image_service(
    monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> None:
    monkeypatch.setattr(images_pb2_grpc, "add_ImageServiceServicer_to_server", lambda service, server: None)
    request.getfixturevalue("agent")
    fairlead: Run = request.getfixturevalue("fairlead")
    planned = fairlead("plan", "-f", "cluster.yaml")
    assert planned.code == 2
    assert "pull" not in planned.out, planned.out
    assert json.loads(fairlead("plan", "-f", "cluster.yaml", "-o", "json").out)["missing_images"] is None


def test_prefetch_fetches_all_images_and_prints_progress(agent: FakeAgent, fairlead: Run) -> None:
    result = fairlead("images", "prefetch", "-f", "cluster.yaml")
    assert (result.code, result.err) == (0, "")
    assert agent.images == set(agent.fetched)
    total, lines = len(agent.fetched), result.out.splitlines()
    index = agent.fetched.index(KUBELET)
    assert f"lab-1  {index}/{total}  pulling {KUBELET} (150 MiB)" in lines
    assert f"lab-1  {index + 1}/{total}  pulled {KUBELET}" in lines
    assert re.match(rf"==> .* {total} images \(170 MiB\) .* 1 node ", lines[-1])
    assert HEADING not in fairlead("plan", "-f", "cluster.yaml").out
    again = fairlead("images", "prefetch", "-f", "cluster.yaml")
    assert (again.code, "already have" in again.out) == (0, True)


def test_prefetch_reports_failed_image_and_fetches_the_rest(agent: FakeAgent, fairlead: Run) -> None:
    agent.unfetchable = {PROXY: "The disk is full."}
    result = fairlead("images", "prefetch", "-f", "cluster.yaml")
    assert result.code == 1
    assert f"lab-1  failed: {PROXY}" in result.out.splitlines()
    failure, next_step = result.err.splitlines()
    assert failure == f"lab-1: {PROXY}: The disk is full."
    assert "`fairlead images prefetch -f cluster.yaml`" in next_step
    assert agent.images == set(agent.fetched) - {PROXY}


def test_prefetch_prints_image_states_as_json(agent: FakeAgent, fairlead: Run) -> None:
    agent.unfetchable = {PROXY: "No."}
    result = fairlead("images", "prefetch", "-f", "cluster.yaml", "-o", "json")
    by_reference = {entry["reference"]: entry for entry in json.loads(result.out)}
    assert result.code == 1
    assert set(by_reference) == set(agent.fetched)
    assert by_reference[PROXY] == {
        "node": "lab-1",
        "reference": PROXY,
        "size_bytes": by_reference[PROXY]["size_bytes"],
        "in_fleet": True,
        "platform": "linux/amd64",
        "state": "failed",
        "message": "No.",
    }
    assert {entry["state"] for name, entry in by_reference.items() if name != PROXY} == {"done"}


def test_interrupted_prefetch_explains_how_to_resume(
    beside: ThreadedServer, agent: FakeAgent, fairlead: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    def raise_interrupt(*arguments: Any) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr("fairlead_cli.render.prefetch.PrefetchLineDisplay.show", raise_interrupt)
    result = fairlead("images", "prefetch", "-f", "cluster.yaml")
    assert result.code == 130
    assert result.err.startswith("\nInterrupted")
    assert "`fairlead images prefetch -f cluster.yaml`" in result.err


def test_prefetch_reports_lost_controller_and_can_be_resumed(
    beside: ThreadedServer, agent: FakeAgent, fairlead: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    proxy, show = beside.add_proxied_context("cut"), PrefetchLineDisplay.show

    def show_and_disconnect(display: PrefetchLineDisplay, update: PrefetchUpdate) -> None:
        show(display, update)
        if update.image.reference == KUBELET:
            beside.do(proxy.cut())

    monkeypatch.setattr(PrefetchLineDisplay, "show", show_and_disconnect)
    result = fairlead("--context", "cut", "images", "prefetch", "-f", "cluster.yaml")
    assert (result.code, "Traceback" in result.err) == (1, False)
    assert result.err.startswith("Error: ")
    assert "Cannot connect" in result.err
    assert fairlead("images", "prefetch", "-f", "cluster.yaml").code == 0
    assert "already have" in fairlead("images", "prefetch", "-f", "cluster.yaml").out


def test_prefetch_reports_missing_or_invalid_spec(fairlead: Run, tmp_path: Path) -> None:
    fairlead("images", "prefetch", "-f", str(tmp_path / "none.yaml")).expect_error("none.yaml not found")
    (tmp_path / "bad.yaml").write_text("kind: Nothing\n")
    bad = fairlead("images", "prefetch", "-f", str(tmp_path / "bad.yaml"))
    assert (bad.code, "bad.yaml" in bad.err, bad.out) == (1, True, "")


def test_help_has_examples(capsys: pytest.CaptureFixture[str]) -> None:
    with suppress(SystemExit):
        main(("images", "prefetch", "--help"))
    out = capsys.readouterr().out
    assert "Examples:\n    fairlead images prefetch && fairlead apply\n" in out
