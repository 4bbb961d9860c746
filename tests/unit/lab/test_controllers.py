"""A lab with several controllers: its settings, its prerequisites, and the supervision of a controller process."""

from __future__ import annotations

import importlib.util
import signal
import sys
from collections.abc import Iterator
from ipaddress import IPv4Network
from pathlib import Path

import pytest

from fairlead_cli.bringup.processes import StepError
from fairlead_cli.bringup.wait import wait_until
from fairlead_cli.lab import bringup, network, product_cli, settings, status
from fairlead_cli.lab.controller import group, postgres
from fairlead_cli.lab.controller.failover import Failover, Fault
from fairlead_cli.lab.controller.member import Member
from fairlead_cli.lab.host import process_table
from fairlead_cli.lab.names import Lab
from fairlead_cli.lab.network import LabAddresses

LAB = Lab("spare", 1, controllers=2)
ADDRESSES = LabAddresses(IPv4Network("127.35.1.0/24"))
FAKE_CONTROLLER = f"""#!{sys.executable} -IS
import os, signal, socket, sys
signal.signal(signal.SIGUSR1, lambda *_: os._exit(75))
signal.signal(signal.SIGUSR2, lambda *_: os._exit(1))
option = lambda name: sys.argv[sys.argv.index(name) + 1]
server = socket.create_server((option("--listen"), int(option("--health-port"))))
while True:
    with server.accept()[0] as connection:
        connection.recv(4096)
        connection.sendall(b"HTTP/1.0 503 Standby\\r\\n\\r\\n")
"""


@pytest.fixture(autouse=True)
def _state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setenv("FAIRLEAD_CONFIG", str(tmp_path / "config"))
    monkeypatch.setattr(network, "require_addresses", lambda lab: ADDRESSES)


@pytest.fixture
def member(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Member]:
    """A running controller that is always a standby."""
    program = tmp_path / "controller"
    program.write_text(FAKE_CONTROLLER)
    program.chmod(0o755)
    monkeypatch.setattr(product_cli, "find_executable", lambda name: program)
    first = Member(LAB, ADDRESSES, 0)
    try:
        first.start()
        yield first
    finally:
        group.stop_controllers(LAB)


def create_fleet(controllers: int) -> None:
    lab = settings.resolve_lab(LAB.name, controllers=controllers)
    settings.save_settings(lab)
    (lab.controller_data if controllers == 1 else lab.get_controller_data(0)).mkdir()


def test_only_a_lab_with_several_controllers_starts_postgres() -> None:
    assert "postgres" not in {step.name for step in bringup.build_steps(settings.resolve_lab("lab"))}
    after = {step.name: step.after for step in bringup.build_steps(LAB)}
    assert "postgres" in after["controller"]
    assert "controller" in after["agent spare-1"]


@pytest.mark.parametrize("count", [0, 4])
def test_invalid_number_of_controllers_is_rejected(count: int) -> None:
    with pytest.raises(StepError, match="--controllers"):
        settings.resolve_lab("lab", controllers=count)


def test_number_of_controllers_is_remembered_and_can_grow() -> None:
    create_fleet(2)
    assert settings.resolve_lab(LAB.name).controllers == status.load_lab(LAB.name).controllers == 2
    assert settings.resolve_lab(LAB.name, controllers=3).controllers == 3
    assert not settings.can_defer_addons(LAB)


@pytest.mark.parametrize(("before", "after"), [(1, 2), (2, 1), (3, 2)])
def test_existing_fleet_keeps_its_database_and_controllers(before: int, after: int) -> None:
    create_fleet(before)
    with pytest.raises(StepError, match="fairlead lab down --name spare"):
        settings.resolve_lab(LAB.name, controllers=after)


def test_newest_installed_postgres_is_used(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    assert postgres.find_programs(tmp_path) is None
    for version, program in (("9.6", "initdb"), ("15", "initdb"), ("17", "initdb"), ("18", "psql")):
        (directory := tmp_path / f"usr/lib/postgresql/{version}/bin").mkdir(parents=True)
        (directory / program).touch()
    assert postgres.find_programs(tmp_path) == tmp_path / "usr/lib/postgresql/17/bin"


def test_missing_prerequisites_have_a_next_step(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(importlib.util, "find_spec", lambda name: None)
    for programs, expected in ((None, "initdb"), (tmp_path, "pip install")):
        monkeypatch.setattr(postgres, "find_programs", lambda programs=programs: programs)
        with pytest.raises(StepError) as caught:
            postgres.require_programs()
        assert expected in caught.value.next_step


@pytest.mark.parametrize(("lab", "expected"), [(Lab("spare"), "--controllers 2"), (LAB, "lab up --name spare")])
def test_failover_requires_a_leader_and_a_standby(lab: Lab, expected: str) -> None:
    with pytest.raises(StepError) as caught:
        Failover(lab, Fault.KILL)
    assert expected in caught.value.next_step


@pytest.mark.slow
def test_controller_is_restarted_only_after_exit_status_75(member: Member) -> None:
    first = member.find_pid()
    member.start()
    assert member.find_pid() == first
    member.send_signal(signal.SIGUSR1)
    wait_until(
        lambda: member.find_pid() not in (None, first) and member.is_up(), description="restart", timeout=20, advice=str
    )
    member.send_signal(signal.SIGUSR2)
    wait_until(lambda: not process_table.find_process(member.data), description="exit", timeout=20, advice=str)


@pytest.mark.slow
def test_frozen_controller_is_resumed_or_stopped(member: Member) -> None:
    pid = member.find_pid()
    member.send_signal(signal.SIGSTOP)
    member.start()
    assert (member.find_pid(), member.is_up()) == (pid, True)
    member.send_signal(signal.SIGSTOP)
    assert group.stop_controllers(LAB) == 1
    assert process_table.find_process(member.data) is None


@pytest.mark.slow
def test_standby_without_a_leader_is_unhealthy(member: Member) -> None:
    lines = status.list_controller_statuses(LAB, ADDRESSES)
    assert [(line.what, line.well) for line in lines] == [(member.name, False), ("controller-2", False)]
