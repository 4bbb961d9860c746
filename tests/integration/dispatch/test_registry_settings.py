"""A real agent installs the fleet's private CAs and proxy, and removes them when its node is removed."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from fairlead_controller.model.registry import FleetProxy, UpstreamRegistry
from fairlead_controller.store.port import Repositories
from fairlead_testing.agent.connected_agent import ConnectedAgent, run_connected_agent
from fairlead_testing.controller.fleet_server import FleetServer, run_fleet_server
from fairlead_testing.forward_proxy import ForwardProxy
from fairlead_testing.images.fake_fleet_images import FakeFleetImages
from fairlead_wire.images.proxy import DROP_IN_FILE, ENVIRONMENT_FILE, ProxySettings

REGISTRY = "192.0.2.1:7072"
PRIVATE_CA = "/etc/docker/certs.d/r.example.com/fairlead-ca.crt"
FLEET_FILES = {f"/etc/docker/certs.d/{REGISTRY}/{name}" for name in ("ca.crt", "client.cert", "client.key")}


def store_settings(repositories: Repositories) -> None:
    repositories.registries.put(UpstreamRegistry("r.example.com", ca_bundle="the CA"))
    repositories.registries.put_proxy(FleetProxy(ProxySettings("http://proxy:3128", "ann", "hunter2", (".corp",))))


async def wait_for_docker_files(agent: ConnectedAgent, expected: set[str]) -> None:
    async with asyncio.timeout(30):
        # the fake host sends no notification
        while {path for path in agent.host.files if "docker" in path} != expected:  # noqa: ASYNC110
            await asyncio.sleep(0.01)


async def test_settings_are_installed_until_the_node_is_removed(tmp_path: Path) -> None:
    images = FakeFleetImages()
    async with run_fleet_server(FleetServer(fake_images=images)) as server:
        images.open(REGISTRY)
        await server.store.write(store_settings)
        async with run_connected_agent(
            server.enrollment_endpoint, tmp_path, token=server.token(), tidy_seconds=600.0
        ) as agent:
            await wait_for_docker_files(agent, {*FLEET_FILES, PRIVATE_CA, ENVIRONMENT_FILE, DROP_IN_FILE})
            environment = agent.host.files[ENVIRONMENT_FILE].content.decode()
            assert "HTTPS_PROXY=http://ann:hunter2@proxy:3128\n" in environment
            assert "NO_PROXY=localhost,0.0.0.0/0,.svc,.cluster.local,.corp\n" in environment
            (node,) = server.store.now(lambda repositories: repositories.nodes.all())
            await server.store.write(lambda repositories: repositories.nodes.remove(node.id))
            server.dispatch.sessions.forget(node.id)
            await wait_for_docker_files(agent, set())


async def test_agent_connects_directly_despite_a_proxy_in_its_environment(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    proxy = ForwardProxy()
    url = await proxy.open()
    for name in ("grpc_proxy", "https_proxy", "http_proxy", "HTTPS_PROXY", "HTTP_PROXY"):
        monkeypatch.setenv(name, url)
    for name in ("no_grpc_proxy", "no_proxy", "NO_PROXY"):
        monkeypatch.delenv(name, raising=False)
    async with (
        run_fleet_server(FleetServer()) as server,
        run_connected_agent(server.enrollment_endpoint, tmp_path, token=server.token()),
    ):
        await server.event("node-connected")
    await proxy.close()
    assert proxy.requested_targets == []
