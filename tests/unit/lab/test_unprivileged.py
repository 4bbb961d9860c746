"""The lab works for a member of the `docker` group, and explains what other users and systems are missing."""

from __future__ import annotations

import os
import platform
import tarfile
from ipaddress import IPv4Address
from pathlib import Path

import pytest

from fairlead_cli.bringup.processes import StepError
from fairlead_cli.lab import bringup, kubectl, messages, servers
from fairlead_cli.lab.host import engine, machine
from fairlead_cli.lab.images.image_source import ImageSource
from fairlead_cli.lab.names import Lab
from fairlead_cli.main import main


@pytest.fixture(autouse=True)
def _unprivileged(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setattr(machine, "is_root", lambda: False)


def test_user_without_capabilities_can_use_an_engine_that_has_them() -> None:
    status = "CapEff:\t0000000000000000\nCapBnd:\t000001ffffffffff\n"
    assert machine.has_capability(status, machine.CAP_SYS_RESOURCE)


def test_user_outside_the_docker_group_is_advised_to_join_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("DOCKER_HOST", raising=False)
    monkeypatch.setattr(engine, "get_version", lambda: None)
    monkeypatch.setattr(engine, "SOCKET_PATH", tmp_path)
    monkeypatch.setattr(os, "access", lambda path, mode: False)
    with pytest.raises(StepError, match="usermod -aG docker"):
        engine.ensure_engine()


def test_no_temporary_server_is_created_to_unpack_images() -> None:
    assert bringup.check_unpacked_images(Lab(), ImageSource(), ()) == bringup.NOT_SHARED


def test_kubectl_is_installed_for_the_user_if_the_installation_is_read_only(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path / "empty"))
    monkeypatch.setattr("fairlead_cli.bringup.kubectl.LOCAL_KUBECTL", tmp_path / "not-writable" / "kubectl")
    (tmp_path / "built").write_text("kubectl")
    kubectl.ensure_kubectl(Lab(), lambda name, report: tmp_path / "built", print)
    assert kubectl.require_kubectl(Lab()).is_relative_to(tmp_path / "state")
    assert "state/fairlead/bin/kubectl get nodes" in "".join(messages.format_usable_notice(Lab()))


def test_server_files_belong_to_root_and_change_no_directory() -> None:
    with tarfile.open(servers.write_server_files(Lab(), "lab-1", IPv4Address("172.30.0.2"))) as tar:
        assert {(member.isfile(), member.uid, member.gid) for member in tar} == {(True, 0, 0)}
        assert tar.getmember("etc/docker/daemon.json").mode == 0o644


@pytest.mark.parametrize(("count", "notes"), [(3, 0), (10, 1)])
def test_low_inotify_limit_is_reported_for_a_large_lab(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, count: int, notes: int
) -> None:
    (tmp_path / "limit").write_text("128\n")
    monkeypatch.setattr(machine, "INOTIFY_LIMIT_FILE", tmp_path / "limit")
    assert sum("inotify" in line for line in messages.format_host_warnings(Lab("lab", count))) == notes


@pytest.mark.parametrize("verb", ["up", "down", "status", "walk"])
@pytest.mark.parametrize(("system", "name"), [("Darwin", "macOS"), ("Windows", "Windows")])
def test_other_systems_are_refused_first(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    verb: str,
    system: str,
    name: str,
) -> None:
    monkeypatch.setattr(platform, "system", lambda: system)
    assert main(["lab", verb, "--name", "other-system"]) == 1
    assert f"requires Linux, and this machine runs {name}" in capsys.readouterr().err
    assert not (tmp_path / "state").exists()
