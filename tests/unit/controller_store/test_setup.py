"""`fairlead-controller init` and `admin-cert`, as a user calls them."""

from __future__ import annotations

import json
from importlib import metadata
from pathlib import Path

import pytest
from cryptography import x509

from fairlead_controller.app import main
from fairlead_controller.process import setup
from fairlead_controller.store.key_sources import ensure_key_file
from fairlead_controller.store.sqlite_store import SqliteStore
from fairlead_controller.wiring.config import create_system_clock
from fairlead_wire.security.identity import Principal, Role, load_key, parse_principal


def run_init(data: Path, *arguments: str) -> int:
    return main(["init", "--data", str(data), "--address", "10.0.0.1", *arguments])


def read_context(path: Path) -> dict[str, str]:
    content: dict[str, str] = json.loads(path.read_text())
    return content


def read_certificate(path: Path) -> x509.Certificate:
    return x509.load_pem_x509_certificates(read_context(path)["certificate"].encode())[0]


@pytest.fixture
def fleet(tmp_path: Path) -> Path:
    assert run_init(tmp_path / "fleet", "--context-file", str(tmp_path / "lab.json")) == 0
    return tmp_path / "fleet"


def test_init_makes_a_fleet_and_its_first_admin(fleet: Path, tmp_path: Path) -> None:
    context = read_context(tmp_path / "lab.json")
    assert (context["name"], context["endpoint"]) == ("lab", "10.0.0.1:7071")
    assert parse_principal(read_certificate(tmp_path / "lab.json")) == Principal("admin", Role.ADMIN, renewable=True)
    assert load_key(context["key"].encode()).public_key() == read_certificate(tmp_path / "lab.json").public_key()
    assert (tmp_path / "lab.json").stat().st_mode & 0o777 == 0o600


def test_init_prints_next_command(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert run_init(tmp_path, "--context-file", str(tmp_path / "c.json")) == 0
    assert f"fairlead-controller serve --data {tmp_path}" in capsys.readouterr().out


def test_init_creates_private_files(fleet: Path) -> None:
    assert fleet.stat().st_mode & 0o777 == 0o700
    assert {path.stat().st_mode & 0o777 for path in fleet.iterdir()} == {0o600}


def test_init_twice_is_refused_and_changes_nothing(
    fleet: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    before = (tmp_path / "lab.json").read_bytes()
    assert run_init(fleet, "--context-file", str(tmp_path / "lab.json")) == 1
    assert "already contains a fleet" in (stderr := capsys.readouterr().err)
    assert "admin-cert" in stderr
    assert (tmp_path / "lab.json").read_bytes() == before


async def test_an_interrupted_init_can_be_run_again(tmp_path: Path) -> None:
    key = setup.get_default_key_source(tmp_path)
    ensure_key_file(Path(key.path), create_system_clock().random_bytes)
    await SqliteStore.create(tmp_path, key).close()
    admin = setup.ContextRequest(setup.make_user_principal("admin", "admin"), tmp_path / "admin.json")
    await setup.init_fleet(tmp_path, setup.FleetEndpoints("host", 1, 2), key, admin, create_system_clock())
    assert read_context(tmp_path / "admin.json")["endpoint"] == "host:2"


@pytest.mark.parametrize(
    ("words", "says"),
    [
        (["--address", "10.0.0.1:7070"], "without a port"),
        (["--address", "a b"], "not a valid hostname"),
        (["--address", "192.0.2.300"], "not a valid hostname"),
        (["--fleet-port", "7070"], "--enroll-port and --fleet-port"),
        (["--fleet-port", "70000"], "from 1 to 65535"),
        (["--name", "a\nb"], "user name"),
        (["--key-file", "k", "--systemd-credential"], "--key-file, --passphrase-file"),
        (["--passphrase-file", "/nowhere/phrase"], "/nowhere/phrase"),
        (["--unknown"], "`fairlead-controller init --help`"),
    ],
)
def test_invalid_input_prints_error_and_creates_no_context(
    tmp_path: Path, words: list[str], says: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_init(tmp_path / "fleet", "--context-file", str(tmp_path / "c.json"), *words) == 1
    stderr = capsys.readouterr().err
    assert says in stderr
    assert "Traceback" not in stderr
    assert not (tmp_path / "c.json").exists()


def test_an_ipv6_address_gets_its_brackets(tmp_path: Path) -> None:
    assert run_init(tmp_path / "fleet", "--context-file", str(tmp_path / "c.json"), "--address", "fd00::1") == 0
    assert read_context(tmp_path / "c.json")["endpoint"] == "[fd00::1]:7071"


def test_unwritable_context_file_suggests_admin_cert(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "file").touch()
    assert run_init(tmp_path / "fleet", "--context-file", str(tmp_path / "file" / "c.json")) == 1
    assert "admin-cert" in capsys.readouterr().err
    arguments = ["admin-cert", "--data", str(tmp_path / "fleet"), "--name", "admin", "--context-file"]
    assert main([*arguments, str(tmp_path / "c.json")]) == 0


@pytest.mark.parametrize("role", ["admin", "operator", "viewer"])
def test_another_certificate_is_issued_beside_a_running_controller(fleet: Path, tmp_path: Path, role: str) -> None:
    running = SqliteStore.open_exclusive(fleet)
    arguments = ["admin-cert", "--data", str(fleet), "--name", "alice", "--role", role, "--ttl", "3d"]
    assert main([*arguments, "--context-file", str(tmp_path / "alice.json"), "--context-name", "work"]) == 0
    issued = read_certificate(tmp_path / "alice.json")
    assert parse_principal(issued) == Principal("alice", Role(role))
    assert (issued.not_valid_after_utc - issued.not_valid_before_utc).days == 3
    assert read_context(tmp_path / "alice.json")["name"] == "work"
    assert read_context(tmp_path / "alice.json")["authority"] == read_context(tmp_path / "lab.json")["authority"]
    running._close_blocking()


async def test_issuing_a_certificate_is_in_the_event_log(tmp_path: Path) -> None:
    key, user = setup.get_default_key_source(tmp_path), setup.make_user_principal("alice", "viewer")
    admin = setup.ContextRequest(setup.make_user_principal("admin", "admin"), tmp_path / "admin.json")
    await setup.init_fleet(tmp_path, setup.FleetEndpoints("host", 1, 2), key, admin, create_system_clock())
    await setup.issue_user_context(tmp_path, setup.ContextRequest(user, tmp_path / "alice.json"), create_system_clock())
    store = SqliteStore.open_exclusive(tmp_path)
    events = await store.read(lambda r: r.events.list_page())
    await store.close()
    assert [event.kind for event in events] == ["fleet-made", "certificate-issued"]
    assert "viewer role to alice" in events[-1].message


def test_admin_cert_without_fleet_suggests_init(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["admin-cert", "--data", str(tmp_path), "--name", "a", "--context-file", "/x"]) == 1
    assert "fairlead-controller init --data" in capsys.readouterr().err


def test_admin_cert_rejects_agent_role(fleet: Path, tmp_path: Path) -> None:
    arguments = ["admin-cert", "--data", str(fleet), "--name", "n1", "--role", "agent"]
    assert main([*arguments, "--context-file", str(tmp_path / "n1.json")]) == 1


def test_fleet_can_be_encrypted_with_passphrase(tmp_path: Path) -> None:
    phrase = tmp_path / "phrase"
    phrase.write_text("correct horse battery staple\n")
    phrase.chmod(0o600)
    arguments = ["--context-file", str(tmp_path / "c.json"), "--passphrase-file", str(phrase)]
    assert run_init(tmp_path / "fleet", *arguments) == 0
    assert not (tmp_path / "fleet" / "seal.key").exists()
    arguments = ["admin-cert", "--data", str(tmp_path / "fleet"), "--name", "b", "--context-file"]
    assert main([*arguments, str(tmp_path / "b.json")]) == 0
    phrase.write_text("another horse battery staple\n")
    assert main([*arguments, str(tmp_path / "b.json")]) == 1


def test_version_command_prints_version(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["version"]) == 0
    assert capsys.readouterr().out == f"fairlead-controller {metadata.version('fairlead')}\n"
