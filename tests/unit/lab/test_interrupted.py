"""An interrupted `lab up` resumes. Errors name the lab and never suggest a command that deletes one."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from ipaddress import IPv4Network
from pathlib import Path

import pytest

from fairlead_cli.bringup.processes import StepError
from fairlead_cli.builder.builder import BuiltImage, ImageBuilder
from fairlead_cli.images import archive
from fairlead_cli.lab import bringup, first_pod, network, product_cli, walkthrough
from fairlead_cli.lab.controller import process
from fairlead_cli.lab.images import image_source
from fairlead_cli.lab.names import Lab
from fairlead_cli.lab.network import LabAddresses
from fairlead_cli.local_state import contexts
from fairlead_wire.errors import FairleadError

LAB = Lab("spare", 1)
ADDRESSES = LabAddresses(IPv4Network("127.0.0.0/24"))


@pytest.fixture(autouse=True)
def _alone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setenv("FAIRLEAD_CONFIG", str(tmp_path / "config"))
    monkeypatch.setenv("FAIRLEAD_CACHE", str(tmp_path / "cache"))
    for method in ("build", "load", "build_binary"):
        monkeypatch.setattr(ImageBuilder, method, lambda *args: pytest.fail("unexpected image build"))


def stop_before_database() -> None:
    """Simulate a stop at the start of `init`, which leaves the encryption key but no database."""
    for path in LAB.controller_data.iterdir():
        if path.name != "seal.key":
            path.unlink()
    LAB.context.unlink()


def stop_before_context() -> None:
    """Simulate a stop after the fleet is created and before its context is saved."""
    LAB.context.unlink()


def stop_after_init() -> None:
    """Simulate a stop right after `init`."""


@pytest.fixture(scope="module")
def made(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The state and config directories that a completed `init` leaves."""
    directory = tmp_path_factory.mktemp("made")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_STATE_HOME", str(directory / "state"))
        patch.setenv("FAIRLEAD_CONFIG", str(directory / "config"))
        process.initialize_fleet(LAB, ADDRESSES)
    return directory


@pytest.mark.slow
@pytest.mark.parametrize("moment", [stop_before_database, stop_before_context, stop_after_init])
def test_interrupted_controller_init_is_completed(made: Path, tmp_path: Path, moment: Callable[[], None]) -> None:
    shutil.copytree(made, tmp_path, dirs_exist_ok=True)
    before = contexts.load(LAB.context)
    moment()
    process.initialize_fleet(LAB, ADDRESSES)
    after = contexts.load(LAB.context)
    assert (after.fleet_id == before.fleet_id) is (moment is not stop_before_database)
    assert (after.key == before.key) is (moment is stop_after_init)


@pytest.fixture
def running() -> Iterator[int]:
    """A process that looks like the lab's controller."""
    command = [sys.executable, "-c", "print(flush=True); input()", "serve", "--data", str(LAB.controller_data)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdout.readline()  # until then, its command line can be empty
        yield process.pid
        process.kill()


@pytest.mark.parametrize("noted", [None, "", "1"])
def test_controller_is_found_without_valid_pidfile(running: int, noted: str | None) -> None:
    if noted is not None:
        LAB.directory.mkdir(parents=True)
        process.get_pidfile_path(LAB).write_text(noted)
    assert process.find_pid(LAB) == running
    assert process.find_pid(Lab("other")) is None


class FakeImageSource(image_source.ImageSource):
    """An image source that reports every image as cached."""

    def __init__(self, directory: Path) -> None:
        super().__init__()
        self._archive = directory / "images.tar"
        archive.write_archive([], self._archive)

    def get(self, *names: str) -> list[BuiltImage]:
        return [
            BuiltImage(name, (f"{name}:1",), self._archive, "sha256:1", "sha256:2", "cached", 0.0) for name in names
        ]

    def build(self, names: object, report: object) -> list[BuiltImage]:
        return self.get(*map(str, names))  # type: ignore[call-overload]

    load = build

    def get_program(self, name: str, report: object) -> Path:
        return self._archive.parent / "bin" / name


@pytest.fixture
def broken(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Replace every external program with one that fails."""
    for name in ("docker", "kubectl", "fairlead", "fairlead-controller"):
        program = tmp_path / "bin" / name
        program.parent.mkdir(exist_ok=True)
        program.write_text("#!/bin/sh\necho 'Error: it is broken.' >&2\necho '  → Fix it.' >&2\nexit 1\n")
        program.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path / "bin"))
    monkeypatch.setattr("fairlead_cli.lab.host.machine.find_program", shutil.which)
    monkeypatch.setattr(product_cli, "find_executable", lambda name: tmp_path / "bin" / name)
    monkeypatch.setattr("fairlead_cli.bringup.kubectl.LOCAL_KUBECTL", tmp_path / "bin" / "kubectl")


def assert_safe_advice(error: FairleadError) -> None:
    """Assert that the error suggests only commands that name this lab and delete nothing."""
    commands = re.findall(r"fairlead lab (\w+)([^`]*)`", str(error))
    assert {verb for verb, _ in commands} <= {"up", "walk", "status"}
    assert {rest for _, rest in commands} <= {" --name spare"}
    assert " down" not in str(error)
    assert error.next_step


@pytest.mark.usefixtures("broken")
def test_every_step_failure_names_this_lab(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(first_pod, "STALL_TIMEOUT_SECONDS", 0.0)
    failed = set()
    for with_network in (False, True):
        if with_network:
            monkeypatch.setattr(network, "require_addresses", lambda lab: ADDRESSES)
        for step in bringup.build_steps(LAB, FakeImageSource(tmp_path)):
            try:
                step.action(lambda text: None)
            except FairleadError as error:
                assert_safe_advice(error)
                failed.add(step.name)
    assert failed >= {"network", "registry", "controller", "server spare-1", "agent spare-1", "cluster"}


@pytest.mark.usefixtures("broken")
def test_failed_init_reports_cause_and_next_step() -> None:
    with pytest.raises(StepError, match="failed: Error: it is broken") as caught:
        process.initialize_fleet(LAB, ADDRESSES)
    assert "`fairlead lab up --name spare`" in caught.value.next_step


@pytest.mark.usefixtures("broken")
def test_walkthrough_errors_name_this_lab() -> None:
    for failing in (lambda: walkthrough.check_responses(LAB, ""), lambda: walkthrough.Kubectl(LAB)("get", "pods")):
        with pytest.raises(StepError) as caught:
            failing()
        assert_safe_advice(caught.value)
        assert "fairlead lab walk --name spare" in caught.value.next_step
