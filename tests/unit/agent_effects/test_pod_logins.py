"""The kubelet's registry credentials file is written when needed and restored otherwise."""

from __future__ import annotations

import json
import stat
from base64 import b64encode
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from fairlead_agent.host.facts import FactsReader
from fairlead_agent.host.linux_host import LinuxHost
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.images.pod_logins import KUBELET_CONFIG_FILE, ROOT_CONFIG_FILE, PodLoginReconciler
from fairlead_agent.runtime.port import Login

ROBOT, NEW_LOGIN = Login("robot", "se:cret"), Login("robot", "newer")
EXISTING_CONFIG = json.dumps({"auths": {"own.example.com": {"auth": "b3du"}, "r.example.com": {"auth": "b2xk"}}})


@dataclass
class Server:
    """A server whose disk is in `directory`. `desired` and `has_kubelet` are the inputs of its agent."""

    directory: Path
    desired: Mapping[str, Login] | None = None
    has_kubelet: bool = True

    def create_reconciler(self) -> PodLoginReconciler:
        paths = HostPaths(str(self.directory / "root"))
        host = LinuxHost(
            facts=FactsReader(controller="192.0.2.1", agent_version="0.1.0", address="", paths=paths),
            guard=lambda path: "",
            paths=paths,
            state=self.directory / "state",
        )
        return PodLoginReconciler(host, lambda: self.desired, lambda: self.has_kubelet)

    def get_path(self, name: str = KUBELET_CONFIG_FILE) -> Path:
        return self.directory / "root" / name.lstrip("/")

    def read_auths(self) -> Any:
        """Return the credentials in the file that the kubelet reads."""
        return json.loads(self.get_path().read_text())["auths"]


@pytest.fixture
def server(tmp_path: Path) -> Server:
    server = Server(tmp_path)
    for name in (KUBELET_CONFIG_FILE, ROOT_CONFIG_FILE):
        server.get_path(name).parent.mkdir(parents=True)
    return server


def build_auth_entry(login: Login) -> dict[str, str]:
    return {"auth": b64encode(f"{login.username}:{login.password}".encode()).decode()}


async def test_credentials_file_follows_desired_logins(server: Server) -> None:
    reconciler = server.create_reconciler()
    server.desired = {"r.example.com": ROBOT, "docker.io": ROBOT}
    await reconciler.reconcile()
    assert server.read_auths() == {
        "r.example.com": build_auth_entry(ROBOT),
        "https://index.docker.io/v1/": build_auth_entry(ROBOT),
    }
    assert stat.S_IMODE(server.get_path().stat().st_mode) == 0o600
    server.desired = {"r.example.com": NEW_LOGIN}
    await reconciler.reconcile()
    assert server.read_auths() == {"r.example.com": build_auth_entry(NEW_LOGIN)}
    server.desired = {}
    await reconciler.reconcile()
    assert not server.get_path().exists()


@pytest.mark.parametrize("name", [KUBELET_CONFIG_FILE, ROOT_CONFIG_FILE])
async def test_existing_credentials_are_merged_and_later_restored(server: Server, name: str) -> None:
    server.get_path(name).write_text(EXISTING_CONFIG)
    server.desired = {"r.example.com": ROBOT}
    for reconciler in (server.create_reconciler(), server.create_reconciler()):
        await reconciler.reconcile()
        assert server.read_auths() == {"own.example.com": {"auth": "b3du"}, "r.example.com": build_auth_entry(ROBOT)}
    server.desired = {}
    await reconciler.reconcile()
    assert server.get_path(name).read_text() == EXISTING_CONFIG
    assert server.get_path().exists() == (name == KUBELET_CONFIG_FILE)


async def test_credentials_are_kept_when_agent_starts_without_controller(server: Server) -> None:
    server.desired = {"r.example.com": ROBOT}
    await server.create_reconciler().reconcile()
    server.desired = None
    await server.create_reconciler().reconcile()
    assert server.read_auths() == {"r.example.com": build_auth_entry(ROBOT)}


async def test_credentials_are_removed_from_node_without_kubelet(server: Server) -> None:
    server.desired, reconciler = {"r.example.com": ROBOT}, server.create_reconciler()
    await reconciler.reconcile()
    server.has_kubelet = False
    await reconciler.reconcile()
    assert not server.get_path().exists()


async def test_deleted_credentials_file_is_recreated(server: Server) -> None:
    server.desired, reconciler = {"r.example.com": ROBOT}, server.create_reconciler()
    await reconciler.reconcile()
    server.get_path().unlink()
    await reconciler.reconcile()
    assert server.read_auths() == {"r.example.com": build_auth_entry(ROBOT)}


@pytest.mark.parametrize("broken", ["", "{", "[]", '{"auths": 1}', '{"auths": null}'])
async def test_malformed_existing_file_does_not_block_credentials(server: Server, broken: str) -> None:
    server.get_path().write_text(broken)
    server.desired = {"r.example.com": ROBOT}
    await server.create_reconciler().reconcile()
    assert server.read_auths() == {"r.example.com": build_auth_entry(ROBOT)}
