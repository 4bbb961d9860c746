"""The steps of `lab up`, and their progress output."""

from __future__ import annotations

from io import StringIO
from pathlib import Path

import pytest
from rich.console import Console

from fairlead_cli.bringup.progress import StepLineDisplay, StepTableDisplay, build_summary_table, create_display
from fairlead_cli.bringup.steps import SetupStep, StepOutcome
from fairlead_cli.bringup.wait import wait_until
from fairlead_cli.images.progress import BuildProgress
from fairlead_cli.lab import bringup, cluster
from fairlead_cli.lab.bringup import build_steps
from fairlead_cli.lab.images.image_source import format_build_progress
from fairlead_cli.lab.names import Lab


def make_step(title: str = "Server lab-1") -> SetupStep:
    return SetupStep(title, title, lambda: None, lambda say: "")


def make_console(terminal: bool = False) -> tuple[Console, StringIO]:
    out = StringIO()
    return Console(file=out, force_terminal=terminal, width=100), out


@pytest.mark.parametrize("servers", [1, 3])
def test_step_dependencies_have_no_deadlock(servers: int) -> None:
    finished: set[str] = set()
    waiting = build_steps(Lab("lab", servers))
    assert len({step.name for step in waiting}) == len(waiting)
    while waiting:
        ready = [step for step in waiting if finished.issuperset(step.after)]
        assert ready, f"deadlock: {[step.name for step in waiting]}"
        finished |= {step.name for step in ready}
        waiting = [step for step in waiting if step not in ready]


def test_the_cluster_comes_after_every_agent_and_all_images() -> None:
    [cluster] = [step for step in build_steps(Lab("lab", 3)) if step.name == "cluster"]
    assert {f"{kind} lab-{number}" for kind in ("agent", "images") for number in (1, 2, 3)} <= set(cluster.after)


def test_server_waits_only_for_unpacked_images_and_the_egress_guard() -> None:
    [server] = [step for step in build_steps(Lab("lab", 3)) if step.name == "server lab-2"]
    assert server.after == ("unpacked", "guard")


def test_plain_lines_are_printed_without_terminal() -> None:
    console, out = make_console()
    with create_display(console, [make_step()]) as display:
        display.on_start(make_step())
        display.on_status(make_step(), "starting [its] Docker Engine")
        display.on_success(StepOutcome(make_step(), "Docker 26.1.5", 2.34, skipped=False))
        display.on_success(StepOutcome(make_step("Network"), "172.30.0.0/24", 0.04, skipped=True))
        display.on_failure(make_step("Registry"))
    assert out.getvalue().splitlines() == [
        "  … Server lab-1: starting [its] Docker Engine",
        "  ✓ Server lab-1: Docker 26.1.5 (2.3 s)",
        "  = Network: 172.30.0.0/24 (0.0 s)",
        "  ✗ Registry",
    ]


def test_one_periodic_line_covers_busy_and_silent_steps() -> None:
    console, out = make_console()
    display = StepLineDisplay(console, interval=0.01)
    display.on_start(make_step("Silent"))
    for package in range(20):
        display.on_status(make_step(), f"package {package}")
    with display:
        wait_until(lambda: "Silent" in out.getvalue(), description="a line is printed", timeout=60, advice=str)
    assert set(out.getvalue().splitlines()) == {
        "  … Server lab-1: package 0",
        "  … Silent: running | Server lab-1: package 19",
    }


def test_terminal_display_shows_all_steps_with_status() -> None:
    console, out = make_console(terminal=True)
    steps = [make_step("Network"), make_step("Server lab-1"), make_step("Cluster")]
    display = StepTableDisplay(console, steps, clock=lambda: 0.0)
    display.on_start(steps[0])
    display.on_success(StepOutcome(steps[0], "172.30.0.0/24", 0.1, skipped=False))
    display.on_start(steps[1])
    display.on_status(steps[1], "starting its Docker Engine")
    console.print(display._build_table())
    for text in ("✓", "Network", "172.30.0.0/24", "starting its Docker Engine", "Cluster"):
        assert text in out.getvalue()


def test_summary_lists_every_step_and_total_time() -> None:
    console, out = make_console()
    outcomes = [
        StepOutcome(make_step("Network"), "172.30.0.0/24", 0.04, skipped=True),
        StepOutcome(make_step(), "Docker 26.1.5", 2.34, skipped=False),
    ]
    console.print(build_summary_table(outcomes, 2.4))
    assert [line.split()[-1] for line in out.getvalue().splitlines()] == ["result", "(unchanged)", "26.1.5", "2.4"]


def test_build_progress_shows_percentage_and_time() -> None:
    progress = BuildProgress("kubernetes (Go)", "compiling", done=120, total=480, seconds=61.2)
    assert format_build_progress(progress) == "kubernetes (Go): compiling 25% (61 s)"
    assert format_build_progress(BuildProgress("nginx", "pulling", seconds=3)) == "nginx: pulling (3 s)"


def test_the_controller_waits_for_the_image_that_has_its_registry() -> None:
    after = {step.name: step.after for step in build_steps(Lab("lab", 1))}
    assert "registry program" in after["controller"]
    assert "lab images" in after["registry program"]


def test_repaired_cluster_repeats_pod_check(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setattr(cluster, "ensure_cluster", lambda lab, say: "1 of 1 nodes Ready")
    lab = Lab("lab", 1)
    lab.directory.mkdir(parents=True)
    lab.first_pod_marker.touch()
    assert bringup.check_first_pod(lab)
    bringup.create_cluster(lab, lambda text: None)
    assert bringup.check_first_pod(lab) is None
