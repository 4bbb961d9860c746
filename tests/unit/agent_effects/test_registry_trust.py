"""Docker's certificates for the fleet's registries are written once, renewed, and reverted exactly."""

from __future__ import annotations

import asyncio
import stat
import time
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from cryptography import x509

from fairlead.agent.v1 import images_pb2
from fairlead_agent.effects import HostFailure
from fairlead_agent.host.facts import FactsReader
from fairlead_agent.host.linux_host import LinuxHost
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.images.registry_trust import RegistryTrust
from fairlead_agent.images.sources import ImageSources, parse_image_sources
from fairlead_agent.inspection.proxy import add_proxy_details
from fairlead_agent.runtime.port import EngineInfo
from fairlead_testing.certificates import FleetCa
from fairlead_wire.images.proxy import DROP_IN_FILE, ENVIRONMENT_FILE, ProxySettings
from fairlead_wire.protocol.agent_files import Identity
from fairlead_wire.protocol.inspection import EngineDetails
from fairlead_wire.security.identity import load_key

CONTROLLER, SEED = "192.0.2.1:7072", "seed.example:7072"


def issue_identity(ca: FleetCa) -> Identity:
    credentials = ca.node("node-1")
    pems = credentials.authority.decode(), credentials.chain.decode(), credentials.key.decode()
    return Identity("node-1", ca.fleet_id, "controller:7071", *pems)


@dataclass
class Server:
    """A server whose disk is in `directory`. Each `create_trust` call simulates a new agent on that disk."""

    directory: Path
    ca: FleetCa = field(default_factory=lambda: FleetCa(time.time()))
    identity: Identity | None = None

    def __post_init__(self) -> None:
        self.identity = issue_identity(self.ca)

    @property
    def certs_directory(self) -> Path:
        return self.directory / "root/etc/docker/certs.d"

    def create_trust(self) -> RegistryTrust:
        paths = HostPaths(str(self.directory / "root"))
        reader = FactsReader(controller="192.0.2.1", agent_version="0.1.0", address="", paths=paths)
        return RegistryTrust(
            LinuxHost(facts=reader, guard=lambda path: "", paths=paths, state=self.directory / "state"),
            lambda: self.identity,
        )

    def read_files(self) -> dict[str, bytes]:
        return {
            str(path.relative_to(self.certs_directory)): path.read_bytes()
            for path in self.certs_directory.rglob("*.*")
            if path.is_file()
        }

    def read_inodes(self) -> dict[str, int]:
        return {path.name: path.stat().st_ino for path in self.certs_directory.rglob("*") if path.is_file()}


@pytest.fixture
def server(tmp_path: Path) -> Server:
    (tmp_path / "root/etc").mkdir(parents=True)
    return Server(tmp_path)


async def test_docker_gets_fleet_ca_and_node_identity(server: Server) -> None:
    await server.create_trust().install((CONTROLLER,))
    directory = server.certs_directory / CONTROLLER
    assert {path.name: stat.S_IMODE(path.stat().st_mode) for path in directory.iterdir()} == {
        "ca.crt": 0o644,
        "client.cert": 0o644,
        "client.key": 0o600,
    }
    key = load_key((directory / "client.key").read_bytes())
    assert x509.load_pem_x509_certificate((directory / "client.cert").read_bytes()).public_key() == key.public_key()
    assert (directory / "ca.crt").read_bytes() == server.ca.record.certificate


async def test_up_to_date_files_are_not_rewritten(server: Server) -> None:
    await server.create_trust().install((CONTROLLER,))
    before = server.read_inodes()
    await server.create_trust().install((CONTROLLER,))
    assert server.read_inodes() == before


async def test_renewed_identity_and_edited_files_are_rewritten(server: Server) -> None:
    trust = server.create_trust()
    await trust.install((CONTROLLER,))
    before = server.read_inodes()
    server.identity = issue_identity(server.ca)
    await trust.install((CONTROLLER,))
    assert {name for name, inode in server.read_inodes().items() if inode != before[name]} == {
        "client.cert",
        "client.key",
    }
    assert server.read_files()[f"{CONTROLLER}/client.key"] == server.identity.key.encode()
    (server.certs_directory / CONTROLLER / "client.key").chmod(0o644)
    (server.certs_directory / CONTROLLER / "ca.crt").unlink()
    await trust.install((CONTROLLER,))
    assert stat.S_IMODE((server.certs_directory / CONTROLLER / "client.key").stat().st_mode) == 0o600
    assert f"{CONTROLLER}/ca.crt" in server.read_files()


async def test_unlisted_registry_is_removed_even_after_agent_restart(server: Server) -> None:
    await server.create_trust().install((CONTROLLER, SEED))
    await server.create_trust().install((SEED,))
    assert {path.name for path in server.certs_directory.iterdir()} == {CONTROLLER, SEED}
    await server.create_trust().remove_others((SEED,))
    assert {path.name for path in server.certs_directory.iterdir()} == {SEED}
    await server.create_trust().remove_others(())
    assert not (server.directory / "root/etc/docker").exists(), "the folders were ours too"
    assert list((server.directory / "state/ledger").iterdir()) == []


async def test_foreign_files_are_kept_or_restored(server: Server) -> None:
    foreign_files = {f"{CONTROLLER}/ca.crt": b"theirs", "other.example:5000/ca.crt": b"another's"}
    for name, content in foreign_files.items():
        (server.certs_directory / name).parent.mkdir(parents=True)
        (server.certs_directory / name).write_bytes(content)
    await server.create_trust().install((CONTROLLER,))
    assert server.read_files()[f"{CONTROLLER}/ca.crt"] == server.ca.record.certificate
    await server.create_trust().remove_others(())
    assert server.read_files() == foreign_files


async def test_unwritable_directory_or_missing_identity_fails(server: Server) -> None:
    (server.directory / "root/etc/docker").write_text("a file")
    with pytest.raises(HostFailure, match="etc/docker"):
        await server.create_trust().install((CONTROLLER,))
    server.identity = None
    with pytest.raises(HostFailure, match="not enrolled"):
        await server.create_trust().install((CONTROLLER,))


async def test_concurrent_calls_are_serialized(server: Server) -> None:
    trust = server.create_trust()
    installs = [trust.install(names) for names in ((CONTROLLER,), (SEED,), (CONTROLLER, SEED))]
    await asyncio.gather(*installs, trust.remove_others((SEED,)))
    assert {path.name for path in server.certs_directory.iterdir()} == {SEED}
    assert server.identity is not None
    assert server.read_files()[f"{SEED}/client.cert"] == server.identity.chain.encode()


def build_ca_sources(bundles: dict[str, str]) -> ImageSources:
    accesses = [images_pb2.RegistryAccess(registry=host, ca_bundle=bundle) for host, bundle in bundles.items()]
    return parse_image_sources(images_pb2.ImageSources(accesses=accesses))


async def test_private_ca_is_installed_next_to_the_users_files_and_removed_alone(server: Server) -> None:
    (server.certs_directory / "r.example.com").mkdir(parents=True)
    (server.certs_directory / "r.example.com/ca.crt").write_text("theirs")
    await server.create_trust().sync_external(build_ca_sources({"r.example.com": "old", "m:5000": "mirror"}))
    await server.create_trust().sync_external(build_ca_sources({"r.example.com": "new"}))
    await server.create_trust().remove_others(())
    assert server.read_files() == {"r.example.com/ca.crt": b"theirs", "r.example.com/fairlead-ca.crt": b"new"}
    await server.create_trust().sync_external(ImageSources())
    assert server.read_files() == {"r.example.com/ca.crt": b"theirs"}


async def test_certificates_directory_stays_until_the_last_private_ca_is_removed(server: Server) -> None:
    trust = server.create_trust()
    await trust.sync_external(build_ca_sources({"r.example.com": "ca"}))
    await trust.remove_others(())
    await trust.sync_external(ImageSources())
    await trust.remove_others(())
    assert list((server.directory / "root/etc").iterdir()) == []


def test_invalid_hosts_and_proxies_from_the_controller_are_ignored() -> None:
    assert build_ca_sources({"..": "ca", "a/b": "ca"}).ca_bundles == {}
    proxy = images_pb2.HttpProxy(url="http://proxy:3128", no_proxy=["a\nOTHER=1"])
    assert parse_image_sources(images_pb2.ImageSources(proxy=proxy)).proxy is None


async def test_every_proxy_change_is_pending_until_docker_restarts(server: Server) -> None:
    paths, proc = HostPaths(str(server.directory / "root")), server.directory / "proc"
    environment, drop_in = paths.locate(ENVIRONMENT_FILE), paths.locate(DROP_IN_FILE)
    (proc / "7").mkdir(parents=True)
    paths.locate("/run").mkdir()
    paths.locate("/run/docker.pid").write_text("7")

    def restart_docker() -> None:
        variables = environment.read_text().splitlines() if environment.exists() else []
        (proc / "7/environ").write_text("\0".join(["PATH=/bin", *variables]))

    def read_state() -> tuple[bool, bool]:
        details = add_proxy_details(EngineDetails(), EngineInfo("", "", "", "", 2, True), paths, proc)
        return details.proxy_installed, details.proxy_restart_pending

    restart_docker()
    assert read_state() == (False, False)
    for password in ("first", "second"):
        proxy = ProxySettings("http://proxy:3128", "ann", password)
        await server.create_trust().sync_external(ImageSources(proxy=proxy))
        assert read_state() == (True, True)
        assert (stat.S_IMODE(environment.stat().st_mode), password in drop_in.read_text()) == (0o600, False)
        restart_docker()
        assert read_state() == (True, False)
    await server.create_trust().sync_external(ImageSources())
    assert read_state() == (False, True)
    assert list(paths.locate("/etc").iterdir()) == []
    restart_docker()
    assert read_state() == (False, False)
