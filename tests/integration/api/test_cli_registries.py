"""`fairlead images registry` against a real controller: mirrors and credentials for external registries."""

from __future__ import annotations

import io
import json
import sys
import time
from pathlib import Path

import pytest

from fairlead_controller.model.registry import UpstreamRegistry
from fairlead_testing.certificates import FleetCa
from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import Run

SECRET = "hunter2-of-the-test"  # must not appear in any output


def get_stored_registry(beside: ThreadedServer, host: str) -> UpstreamRegistry | None:
    return beside.store(lambda repositories: repositories.registries.get(host))


@pytest.fixture
def secret(tmp_path: Path) -> str:
    path = tmp_path / "secret"
    path.write_text(f"{SECRET}\n", encoding="utf-8")
    return str(path)


def test_registry_settings_are_stored_without_exposing_the_password(
    beside: ThreadedServer, fairlead: Run, secret: str
) -> None:
    options = ("--mirror", "mirror.example.com/k8s", "--mirror", "localhost", "--username", "robot")
    result = fairlead("registry", "set", "registry.k8s.io", *options, "--password-file", secret)
    assert result.code == 0, result.err
    stored = get_stored_registry(beside, "registry.k8s.io")
    assert stored is not None
    assert (stored.mirrors, stored.username, stored.password) == (
        ("mirror.example.com/k8s", "localhost"),
        "robot",
        SECRET,
    )
    listed, as_json = fairlead("registry", "ls").out, fairlead("registry", "ls", "-o", "json").out
    assert "registry.k8s.io  mirror.example.com/k8s, localhost  robot" in listed
    [registry] = json.loads(as_json)
    assert (registry["name"], registry["has_password"]) == ("registries/registry.k8s.io", True)
    events = fairlead("events", "-o", "json").out
    [event] = json.loads(events)
    assert (event["kind"], "registry.k8s.io" in event["message"]) == ("registry-set", True)
    for output in (result.out, result.err, listed, as_json, events):
        assert SECRET not in output
    assert SECRET not in repr(stored)


def test_password_is_kept_while_the_username_is_unchanged(
    beside: ThreadedServer, fairlead: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(SECRET.encode())))
    assert fairlead("registry", "set", "r.example.com", "-u", "robot", "--password-file", "-").code == 0
    assert fairlead("registry", "set", "r.example.com", "-u", "robot", "--mirror", "m.example.com").code == 0
    stored = get_stored_registry(beside, "r.example.com")
    assert stored is not None
    assert (stored.password, stored.mirrors) == (SECRET, ("m.example.com",))
    fairlead("registry", "set", "r.example.com", "-u", "another").expect_error("\n  password: ", "another")
    assert get_stored_registry(beside, "r.example.com") == stored
    assert fairlead("registry", "set", "r.example.com").code == 0
    assert (last := get_stored_registry(beside, "r.example.com")) is not None
    assert (last.username, last.password) == ("", "")


def test_pods_get_credentials_only_with_the_pods_option(beside: ThreadedServer, fairlead: Run, secret: str) -> None:
    login = ("registry", "set", "r.example.com", "-u", "robot", "--password-file", secret)
    for flags, pods in (((), False), (("--pods",), True), ((), False)):
        result = fairlead(*login, *flags)
        assert ("pods" in result.out) == pods
        [registry] = json.loads(fairlead("registry", "ls", "-o", "json").out)
        assert registry["pods"] == pods


def test_registry_set_warns_of_each_setting_that_it_removes(fairlead: Run, secret: str) -> None:
    command = ("registry", "set", "r.example.com")
    options = ("-u", "robot", "--password-file", secret, "--pods", "--mirror", "m.example.com")
    assert "every cluster" in fairlead(*command, *options).err
    assert fairlead(*command, *options).err == ""
    removed = fairlead(*command).err
    assert all(term in removed for term in ("m.example.com", "robot", "--pods"))


def test_registry_rm_deletes_the_settings(beside: ThreadedServer, fairlead: Run) -> None:
    assert fairlead("registry", "set", "r.example.com:5000", "--mirror", "m.example.com").code == 0
    assert fairlead("registry", "rm", "r.example.com:5000").code == 0
    assert get_stored_registry(beside, "r.example.com:5000") is None
    assert "`fairlead images registry set --help`" in fairlead("registry", "ls").out
    fairlead("registry", "rm", "r.example.com:5000").expect_error("not found", "fairlead images registry ls")


@pytest.mark.parametrize(
    ("words", "term"),
    [
        (("https://r.example.com",), "registries/NAME"),
        (("nginx",), "name: 'nginx'"),
        (("r.example.com", "--mirror", "https://m.example.com"), "without https://"),
        (("r.example.com", "--mirror", "r.example.com"), "its own mirror"),
        (("r.example.com", "--mirror", "m.example.com/Upper"), "mirrors: 'm.example.com/Upper'"),
        (("r.example.com", "--username", "robot"), "\n  password: "),
        (("r.example.com", "--mirror", "m.example.com", "--pods"), "\n  pods: "),
        (("r.example.com", "--password-file", "{secret}"), "\n  username: "),
        (("r.example.com", "-u", "robot", "--password-file", "/nowhere/secret"), "/nowhere/secret not found"),
        (("r.example.com", "-u", "robot", "--password-file", "{empty}"), "is empty"),
    ],
)
def test_invalid_registry_arguments_change_nothing(
    beside: ThreadedServer, fairlead: Run, secret: str, tmp_path: Path, words: tuple[str, ...], term: str
) -> None:
    (tmp_path / "empty").write_text("\n", encoding="utf-8")
    result = fairlead("registry", "set", *(word.format(secret=secret, empty=tmp_path / "empty") for word in words))
    result.expect_error(term, "→ ")
    assert not beside.store(lambda repositories: repositories.registries.all())
    assert SECRET not in result.err


def test_ca_and_other_settings_do_not_overwrite_each_other(
    beside: ThreadedServer, fairlead: Run, secret: str, tmp_path: Path
) -> None:
    pem, file = FleetCa(time.time()).record.certificate.decode(), tmp_path / "ca.crt"
    file.write_text(pem, encoding="utf-16", newline="\r\n")
    login = ("registry", "set", "r.example.com", "-u", "robot", "--password-file", secret, "--pods")
    for command in (login, ("registry", "set", "r.example.com", "--ca-file", str(file)), login):
        result = fairlead(*command)
        assert result.code == 0, result.err
        stored = get_stored_registry(beside, "r.example.com")
        assert stored is not None
        assert (stored.password, stored.pods) == (SECRET, True)
    assert stored.ca_bundle == pem
    [registry] = json.loads(fairlead("registry", "ls", "-o", "json").out)
    [certificate] = registry["ca_certificates"]
    assert certificate["subject"] in result.out
    assert certificate["expire_time"][:10] in result.out
    removed = json.loads(fairlead("registry", "set", "r.example.com", "--remove-ca", "-o", "json").out)
    assert (removed["ca_certificates"], removed["username"]) == ([], "robot")


@pytest.mark.parametrize(
    ("words", "term"),
    [
        (("r.example.com", "--ca-file", "{0}/key"), "private key"),
        (("r.example.com", "--ca-file", "{0}/expired"), "expired on"),
        (("r.example.com", "--ca-file", "{0}/missing"), "not found"),
        (("r.example.com", "--ca-file", "{0}"), "directory"),
        (("r.example.com", "--ca-file", "{0}/ca", "--remove-ca"), "either"),
        (("docker.io", "--ca-file", "{0}/ca"), "Docker Hub"),
    ],
)
def test_unusable_ca_changes_nothing(
    beside: ThreadedServer, fairlead: Run, tmp_path: Path, words: tuple[str, ...], term: str
) -> None:
    ca = FleetCa(time.time())
    for name, content in (
        ("ca", ca.record.certificate),
        ("key", ca.node("n").key),
        ("expired", FleetCa(4e8).record.certificate),
    ):
        (tmp_path / name).write_bytes(content)
    fairlead("registry", "set", *(word.format(tmp_path) for word in words)).expect_error(term, "→ ")
    assert not beside.store(lambda repositories: repositories.registries.all())
