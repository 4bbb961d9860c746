"""Failover between controller addresses, and moves to new ones, with the complete controller, agents and the CLI.

The controller listens on 127.0.0.1. Gateways on other loopback addresses stand in for a leader and its standbys.
"""

from __future__ import annotations

import asyncio
import io
import json
import re
import socket
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, aclosing
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest

from fairlead.client import contexts
from fairlead.client.clients import AsyncClient, Client
from fairlead.client.failures import NoController, SlowController
from fairlead_agent.identity.store import IdentityStore
from fairlead_agent.session import failover
from fairlead_testing.agent.connected_agent import ConnectedAgent
from fairlead_testing.agent.fake_runtime import FakeRuntime
from fairlead_testing.controller.cluster_client import SUCCEEDED, build_source
from fairlead_testing.controller.gateway import Gateway
from fairlead_testing.controller.restartable_controller import (
    CAPABILITIES,
    RestartableController,
    run_restartable_controller,
    wait_until,
)
from fairlead_testing.images.registry_binary import extract_registry_binary, open_tls_context, send_https_request
from fairlead_testing.ports import reserve_port
from fairlead_wire.errors import Denied

pytestmark = pytest.mark.slow
FAULTS = ("close", "freeze", "drop_packets")
SMALL_HOST_CHECKS = ("memory", "processors")
NO_TIMEOUT_SECONDS = 8.0
"""Shorter than every connection timeout, so a failover within this time has not waited for one."""


@dataclass
class Fleet:
    """A controller with the agent web-1, and three gateways that are closed at first."""

    controller: RestartableController
    a: Gateway
    b: Gateway
    c: Gateway

    @property
    def agent(self) -> ConnectedAgent:
        return self.controller.agents["web-1"]

    def get_address(self, gateway: Gateway) -> str:
        return gateway.format_address(self.controller.config.fleet_port)

    def get_enrollment_address(self, gateway: Gateway) -> str:
        return gateway.format_address(self.controller.config.enroll_port)

    def connect_directly(self) -> AsyncClient:
        """Return a client that does not depend on the gateways or change the context file."""
        address = f"127.0.0.1:{self.controller.config.fleet_port}"
        return AsyncClient(replace(self.controller.load_context(), endpoint=address, endpoints=(), file=""))

    async def move(self, *gateways: Gateway) -> Any:
        return await self.controller.read_json("fleet", "set-endpoints", *(gateway.host for gateway in gateways))

    async def read_status(self) -> Any:
        async with self.connect_directly() as client:
            return (await client.endpoints.get_endpoints()).status

    async def wait_for_agent(self, address: str, name: str = "web-1") -> None:
        async def is_connected() -> bool:
            nodes = (await self.read_status()).nodes
            return any((node.node, node.connected_address) == (f"nodes/{name}", address) for node in nodes)

        await wait_until(is_connected)

    async def settle_at(self, first: Gateway, *others: Gateway) -> None:
        """Complete a move of the agent and the context, with only the first gateway serving."""
        await first.serve()
        await self.move(first, *others)
        await wait_until(lambda: self.controller.count_events("endpoints-adopted"))
        await self.controller.read_json("fleet", "show")


@pytest.fixture
async def fleet(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Fleet]:
    monkeypatch.setenv("FAIRLEAD_CONFIG", str(tmp_path))
    async with AsyncExitStack() as stack:
        controller = await stack.enter_async_context(run_restartable_controller(tmp_path))
        routes = {port: port for port in (controller.config.enroll_port, controller.config.fleet_port)}
        gateways = [await stack.enter_async_context(Gateway(f"127.0.0.{n}", dict(routes))) for n in (2, 3, 4)]
        await controller.add_agent("web-1")
        yield Fleet(controller, *gateways)


async def test_move_to_an_address_that_is_not_serving_yet(fleet: Fleet) -> None:
    controller, new = fleet.controller, fleet.get_address(fleet.a)
    old = controller.load_context().endpoint
    preview = await controller.read_json("fleet", "set-endpoints", fleet.a.host, "--dry-run")
    assert (preview["changed"], preview["nodes"][0]["state"]) == (True, "pending")
    assert [item.address for item in (await fleet.read_status()).endpoints] == [old]

    result = await fleet.move(fleet.a)

    assert [(item["address"], item["source"]) for item in result["endpoints"]] == [(new, "configured"), (old, "former")]
    assert [(node["state"], node["connected_address"]) for node in result["nodes"]] == [("stored", old)]
    assert not (await fleet.move(fleet.a))["changed"]
    assert await controller.count_events("endpoints-changed") == 1
    assert "SetEndpoints" in (await controller.cli("audit", "ls")).out
    await fleet.agent.stop()
    await controller.restart()
    fleet.agent.start()
    await fleet.wait_for_agent(old)
    assert controller.load_identity("web-1").fleet_endpoint == controller.load_context().endpoint == old

    await fleet.a.serve()

    await wait_until(lambda: controller.count_events("endpoints-adopted"))
    await fleet.wait_for_agent(new)
    # Older agents and clients read only these two keys.
    assert controller.load_identity("web-1").fleet_endpoint == new
    assert (controller.load_context().endpoint, controller.load_context().endpoints) == (new, (new,))
    assert json.loads((fleet.agent.state / "identity.json").read_text()).keys() == {
        *("format", "node_id", "fleet_id", "fleet_endpoint", "authority", "chain", "key")
    }


async def test_old_argument_does_not_undo_a_move_but_a_changed_argument_wins(fleet: Fleet) -> None:
    await fleet.settle_at(fleet.a)
    await fleet.agent.stop()
    fleet.agent.start()
    await wait_until(lambda: _has_connected(fleet, times=3))
    await fleet.wait_for_agent(fleet.get_address(fleet.a))

    await fleet.agent.stop()
    await fleet.b.serve()
    fleet.agent.endpoint = fleet.get_enrollment_address(fleet.b)
    fleet.agent.start()
    await fleet.wait_for_agent(fleet.get_address(fleet.b))

    await fleet.c.serve()
    await fleet.move(fleet.c)
    await fleet.wait_for_agent(fleet.get_address(fleet.c))


async def _has_connected(fleet: Fleet, times: int) -> bool:
    async with fleet.connect_directly() as client:
        events = (await client.events.list_events(page_size=1000)).events
    return sum(event.kind == "node-connected" for event in events) >= times


async def test_address_that_accepts_tls_but_no_session_strands_no_node(fleet: Fleet) -> None:
    config, old = fleet.controller.config, fleet.controller.load_context().endpoint
    fleet.a.routes[config.fleet_port] = config.enroll_port  # a misconfigured load balancer
    await fleet.a.serve()
    async with fleet.connect_directly() as client:
        await client.endpoints.set_endpoints(addresses=[fleet.a.host])
    await wait_until(lambda: _has_connected(fleet, times=2))
    await fleet.wait_for_agent(old)


@pytest.mark.parametrize("fault", FAULTS)
async def test_new_connections_pass_a_failed_first_address(
    fleet: Fleet, fault: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    controller = fleet.controller
    await fleet.settle_at(fleet.a, fleet.b, fleet.c)
    async with controller.connect() as client:
        token = await client.tokens.create_token()
        invitation = (await client.people.invite_person(name="people/ben", role="viewer")).invitation
    await fleet.agent.stop()
    await getattr(fleet.a, fault)()
    await fleet.c.serve()

    async with asyncio.timeout(NO_TIMEOUT_SECONDS):
        fleet.agent.start()
        await fleet.wait_for_agent(fleet.get_address(fleet.c))
    async with asyncio.timeout(NO_TIMEOUT_SECONDS):
        assert (await controller.read_json("fleet", "show"))["nodes"] == 1
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(invitation.encode())))
    async with asyncio.timeout(NO_TIMEOUT_SECONDS):
        assert (await controller.cli("login", "--name", "ben")).code == 0
        assert (await controller.read_json("fleet", "show", user="ben"))["nodes"] == 1
    arguments = re.findall(r"--controller (\S+)", token.command)
    assert arguments[-1] == fleet.get_enrollment_address(fleet.a)
    agent = ConnectedAgent(",".join(reversed(arguments)), controller.directory / "web-2", FakeRuntime(()))
    agent.host.host_facts = replace(agent.host.host_facts, hostname="web-2", machine_id="two")
    agent.write_token(token.secret)
    controller.agents["web-2"] = agent
    async with asyncio.timeout(NO_TIMEOUT_SECONDS):
        agent.start()
        await fleet.wait_for_agent(fleet.get_address(fleet.c), "web-2")


async def test_expired_agent_certificate_is_renewed_at_another_address(fleet: Fleet) -> None:
    await fleet.settle_at(fleet.a, fleet.b)
    await fleet.agent.stop()
    await fleet.a.freeze()
    await fleet.b.serve()
    before = fleet.controller.load_identity("web-1")
    fleet.agent.ahead = before.validity[1] - time.time() + 1
    fleet.agent.start()
    await wait_until(lambda: fleet.controller.load_identity("web-1").chain != before.chain)


@pytest.mark.parametrize("fault", ["close", "freeze"])
async def test_open_session_watch_and_client_follow_a_failover(fleet: Fleet, fault: str) -> None:
    await fleet.settle_at(fleet.a, fleet.b)
    async with (
        fleet.controller.connect() as client,
        fleet.connect_directly() as direct,
        aclosing(client.events.watch_events(after_id=-1)) as events,
    ):
        seen = [(await anext(events)).event]
        await getattr(fleet.a, fault)()
        await direct.tokens.create_token()
        await fleet.b.serve()

        async with asyncio.timeout(15 if fault == "close" else 45):
            async with asyncio.timeout(NO_TIMEOUT_SECONDS):
                assert (await client.fleet.get_fleet()).fleet.nodes == 1
            await fleet.wait_for_agent(fleet.get_address(fleet.b))
            expected = [event.id for event in (await direct.events.list_events(page_size=1000)).events]
            while seen[-1].id < max(expected):
                seen.append((await anext(events)).event)
    assert [event.id for event in seen] == sorted(expected)


class _EveryImage(set[str]):
    def __contains__(self, reference: object) -> bool:
        return True


async def test_move_and_failover_restart_no_component(fleet: Fleet) -> None:
    controller, agent = fleet.controller, fleet.agent
    agent.runtime.images = _EveryImage()
    async with controller.connect() as client:
        await client.clusters.apply_cluster(source=build_source(), skip_checks=SMALL_HOST_CHECKS)

    async def is_rolled_out() -> bool:
        async with fleet.connect_directly() as client:
            return [item.state for item in await client.operations.all_operations(cluster="clusters/lab")] == [
                SUCCEEDED
            ]

    await wait_until(is_rolled_out)
    assignment, calls = agent.loop.get_persistent_state().assignment, len(agent.runtime.calls)
    assert "kube-apiserver" in {task.component for task in assignment.tasks}

    await fleet.settle_at(fleet.a, fleet.b)
    await fleet.a.close()
    controller.config = replace(controller.config, advertise_address=fleet.b.host)
    await controller.restart()
    await fleet.b.serve()
    await fleet.wait_for_agent(fleet.get_address(fleet.b))

    async with controller.connect() as client:
        plan = await client.clusters.plan_cluster(source=build_source(), skip_checks=SMALL_HOST_CHECKS)
    assert not plan.moves
    assert agent.loop.get_persistent_state().assignment == assignment
    assert not [call for call in agent.runtime.calls[calls:] if call.startswith(("create", "start", "stop", "remove"))]


async def test_client_with_one_address_waits_for_a_load_balancer_without_a_backend(fleet: Fleet) -> None:
    port = fleet.controller.config.fleet_port
    fleet.a.routes[port] = reserve_port()
    await fleet.a.serve()
    context = replace(fleet.controller.load_context(), endpoint=fleet.get_address(fleet.a))
    async with AsyncClient(context, timeout=0.5) as client:
        with pytest.raises(NoController) as caught:
            await client.fleet.get_fleet()
        assert caught.value.was_dropped
        assert "invitation" not in caught.value.next_step
        asyncio.get_running_loop().call_later(0.2, fleet.a.routes.__setitem__, port, port)
        await client.within(30).tokens.create_token()


async def test_unsafe_call_is_not_repeated_after_it_may_have_arrived(fleet: Fleet) -> None:
    await fleet.settle_at(fleet.a, fleet.b)
    async with fleet.controller.connect() as client:
        before = await fleet.controller.count_events("token-created")
        await fleet.a.freeze()
        await fleet.b.serve()
        with pytest.raises(SlowController):
            await client.within(4).tokens.create_token()
        assert await fleet.controller.count_events("token-created") == before
        await client.tokens.create_token()
        await fleet.b.close()
        await fleet.a.serve()
        await client.fleet.get_fleet()
        assert await fleet.controller.count_events("token-created") == before + 1


async def test_synchronous_client_with_a_read_only_context_fails_over(fleet: Fleet) -> None:
    path = fleet.controller.get_context_path()
    path.chmod(0o400)
    content = path.read_bytes()
    await fleet.a.serve()
    client = Client(replace(contexts.load(path), endpoint=fleet.get_address(fleet.a)))
    try:
        await asyncio.to_thread(client.endpoints.set_endpoints, addresses=[fleet.a.host, fleet.b.host])
        await fleet.a.close()
        await fleet.b.serve()
        assert (await asyncio.to_thread(client.fleet.get_fleet)).fleet.nodes == 1
    finally:
        await asyncio.to_thread(client.close)
    assert path.read_bytes() == content


async def test_client_that_only_watches_learns_the_addresses(fleet: Fleet) -> None:
    async with fleet.connect_directly() as client:
        await client.endpoints.set_endpoints(addresses=["127.0.0.1", fleet.b.host])
    async with fleet.controller.connect() as client, aclosing(client.fleet.watch_fleet()) as watch:
        await anext(watch)
        await wait_until(lambda: fleet.get_address(fleet.b) in fleet.controller.load_context().endpoints)


async def test_error_names_every_address_if_none_responds(fleet: Fleet) -> None:
    await fleet.settle_at(fleet.a, fleet.b)
    await fleet.a.close()
    with pytest.raises(NoController) as caught:
        async with fleet.controller.connect() as client:
            await client.tokens.create_token()
    assert not caught.value.sent
    assert all(fleet.get_address(gateway) in caught.value.message for gateway in (fleet.a, fleet.b))


async def test_offline_and_old_nodes_are_listed_with_a_next_step(fleet: Fleet) -> None:
    controller = fleet.controller
    await (await controller.add_agent("offline")).stop()
    await (await controller.add_agent("old", capabilities=())).stop()
    await controller.restart()
    await fleet.wait_for_agent(controller.load_context().endpoint)

    result = await controller.cli("fleet", "set-endpoints", fleet.a.host, "-o", "json")

    nodes = json.loads(result.out)["nodes"]
    assert (result.code, [node["state"] for node in nodes]) == (2, ["offline", "agent_too_old", "stored"])
    assert all(node["next_step"] for node in nodes)
    controller.agents["offline"].start()
    await wait_until(lambda: fleet.a.host in (controller.directory / "offline/endpoints.json").read_text())
    assert "old" in (await controller.cli("fleet", "endpoints")).out


async def test_full_disk_is_not_reported_as_stored(fleet: Fleet, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(failover, "SAVE_RETRY_SECONDS", 0.05)
    path = IdentityStore(fleet.agent.state).endpoints_path
    path.unlink()
    path.mkdir()  # makes the write fail
    await fleet.a.serve()
    async with fleet.connect_directly() as client:
        await client.endpoints.set_endpoints(addresses=[fleet.a.host])
    await fleet.wait_for_agent(fleet.get_address(fleet.a))
    assert (await fleet.controller.read_json("fleet", "endpoints"))["nodes"][0]["state"] == "pending"
    path.rmdir()
    await wait_until(lambda: fleet.controller.count_events("endpoints-adopted"))


async def test_load_balancer_ports_do_not_change_the_listen_ports(fleet: Fleet) -> None:
    controller, enroll_port, fleet_port = fleet.controller, reserve_port(), reserve_port()
    original = controller.config
    fleet.a.routes = {enroll_port: original.enroll_port, fleet_port: original.fleet_port}
    await fleet.a.serve()
    address = fleet.a.format_address(fleet_port)
    await controller.read_json("fleet", "set-endpoints", address, "--enrol-port", str(enroll_port))
    controller.config = replace(original, enroll_port=0, fleet_port=0)
    await controller.restart()
    controller.config = original
    await fleet.wait_for_agent(address)


async def test_advertised_address_is_learned_by_agents_and_contexts(fleet: Fleet) -> None:
    controller, advertised = fleet.controller, fleet.get_address(fleet.b)
    controller.config = replace(controller.config, advertise_address=fleet.b.host)
    await controller.restart()
    await wait_until(lambda: advertised in IdentityStore(fleet.agent.state).endpoints_path.read_text())
    assert (await controller.read_json("fleet", "show"))["endpoints"][1:] == [advertised]
    await controller.add_user("ops", "viewer")
    assert controller.load_context().endpoints[1:] == controller.load_context("ops").endpoints[1:] == (advertised,)


async def test_invalid_addresses_and_other_roles_change_nothing(fleet: Fleet) -> None:
    controller = fleet.controller
    for address in ("a b", "https://127.0.0.2", "127.0.0.2:0", "0.0.0.0", fleet.get_enrollment_address(fleet.a)):
        (await controller.cli("fleet", "set-endpoints", fleet.b.host, address)).expect_error("Nothing was changed")
    await controller.add_user("ops", "operator")
    async with controller.connect("ops") as client:
        with pytest.raises(Denied):
            await client.endpoints.set_endpoints(addresses=[fleet.a.host])
    assert await controller.count_events("endpoints-changed") == 0
    assert "endpoints" not in json.loads(controller.get_context_path().read_text())


async def test_agent_with_one_dns_name_fails_over_between_its_ip_addresses(fleet: Fleet) -> None:
    config, port = fleet.controller.config, reserve_port()
    try:
        socket.create_server(("::1", port), family=socket.AF_INET6).close()
    except OSError:
        pytest.skip("localhost has no second IP address")
    await fleet.agent.stop()
    store = IdentityStore(fleet.agent.state)
    async with Gateway("::1", {port: config.fleet_port}) as first, Gateway("127.0.0.1", dict(first.routes)) as second:
        async with fleet.connect_directly() as client:
            await client.endpoints.set_endpoints(addresses=[f"localhost:{port}"])
        store.endpoints_path.unlink()
        store.save(replace(fleet.controller.load_identity("web-1"), fleet_endpoint=f"localhost:{port}"))
        fleet.agent.endpoint = f"localhost:{config.enroll_port}"
        await first.freeze()
        await second.serve()
        async with asyncio.timeout(NO_TIMEOUT_SECONDS):
            fleet.agent.start()
            await wait_until(lambda: _has_connected(fleet, times=2))
        await second.close()
        await first.serve()
        await wait_until(lambda: _has_connected(fleet, times=3))


@pytest.mark.engine  # the registry program comes from its image
async def test_registry_is_trusted_at_the_new_address(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FAIRLEAD_CONFIG", str(tmp_path))
    async with run_restartable_controller(tmp_path, await asyncio.to_thread(extract_registry_binary)) as controller:
        agent, config = await controller.add_agent("web-1", CAPABILITIES), controller.config
        ports = (config.enroll_port, config.fleet_port, config.registry_port)
        async with Gateway("127.0.0.2", {port: port for port in ports}) as gateway:
            await gateway.serve()
            await controller.read_json("fleet", "set-endpoints", gateway.host)
            registry = gateway.format_address(config.registry_port)
            await wait_until(lambda: f"/etc/docker/certs.d/{registry}/ca.crt" in agent.host.files)
            with open_tls_context(tmp_path / "tls", controller.load_identity("web-1").credentials) as context:
                assert (await asyncio.to_thread(send_https_request, registry, context, "GET", "/v2/"))[0] == 200
