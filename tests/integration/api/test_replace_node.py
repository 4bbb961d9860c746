"""Replacing a node through the API: the preview and the refusals. The simulation tests run the replacement itself."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from typing import Any

import grpc
import pytest

from fairlead.api.v1 import nodes_pb2
from fairlead_controller.api.actions import join_checks
from fairlead_controller.api.views.fleet_status import FleetStatusCollector
from fairlead_controller.model.node import NodeRole
from fairlead_testing.controller.api_server import open_user_channel, run_api_server, run_responsive_agent, wait_on_feed
from fairlead_testing.controller.cluster_client import SPEC, AdminClient
from fairlead_testing.controller.fleet_server import FleetServer
from fairlead_wire.errors import FairleadError
from fairlead_wire.protocol.grpc_status import from_rpc_error
from fairlead_wire.protocol.inspection import Inspection, Packet, Stopped


async def expect_error(call: Any) -> FairleadError:
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await call
    return from_rpc_error(caught.value)


async def test_replacement_is_previewed_and_validated_before_any_change() -> None:
    async with run_api_server() as server, open_user_channel(server) as channel:
        anna = AdminClient(channel)

        async def preview_replacement(name: str, successor: str = "") -> nodes_pb2.ReplaceNodeResponse:
            request = nodes_pb2.ReplaceNodeRequest(name=f"nodes/{name}", successor=successor, validate_only=True)
            return await anna.nodes.ReplaceNode(request)  # type: ignore[no-any-return]

        async with run_responsive_agent(server, "lab-1", wanted_cluster="lab"), run_responsive_agent(server, "free-1"):
            await anna.apply_and_wait(SPEC)
            preview = await preview_replacement("lab-1")
            assert preview.successor == "nodes/free-1"
            assert re.match(r"free-1 .*lab-1 .*control.plane .*cluster lab", preview.consequences[0])
            assert not preview.HasField("operation")
            assert (await expect_error(preview_replacement("free-1"))).reason == "NODE_FREE"
            assert (await expect_error(preview_replacement("lab-1", "nodes/nobody"))).reason == "NODES_LACKING"
            assert (await expect_error(preview_replacement("lab-1", "nodes/lab-1"))).reason == "NODES_LACKING"
            await anna.apply_and_wait(f"{SPEC}  controlPlane: {{nodes: [lab-1]}}\n")
            assert (await preview_replacement("lab-1")).successor == "nodes/free-1"
        assert server.events("replacement-accepted") == []


@pytest.mark.parametrize(
    ("blocking", "source", "port"), [("lab-1", "lab-2", 2380), ("lab-2", "lab-1", 2380), ("lab-2", "lab-3", 6443)]
)
async def test_promotion_reports_a_firewall_that_blocks_the_new_role(blocking: str, source: str, port: int) -> None:
    async with run_api_server() as server, open_user_channel(server) as channel, AsyncExitStack() as stack:
        anna = AdminClient(channel)
        agents = {
            name: await stack.enter_async_context(run_responsive_agent(server, name, wanted_cluster="lab"))
            for name in ("lab-1", "lab-2", "lab-3")
        }
        spec = f"{SPEC}  workers: {{match: {{}}}}\n"
        await anna.apply_and_wait(spec)
        blocked = Stopped(Packet(agents[source].facts.address, "tcp", port), "ufw", "INPUT")
        agents[blocking].inspection = Inspection(agents[blocking].facts, stopped=(blocked,))
        await anna.apply_and_wait(f"{spec}  components: {{kube-scheduler: {{args: {{v: '2'}}}}}}\n")

        for selection in ("{count: 3}", "{nodes: [lab-2]}"):
            error = await expect_error(anna.apply_and_wait(f"{spec}  controlPlane: {selection}\n"))
            assert (error.reason, [problem.where for problem in error.problems]) == ("CHECKS_FAILED", [blocking])

        request = nodes_pb2.ReplaceNodeRequest(name="nodes/lab-1", successor="nodes/lab-2", validate_only=True)
        warnings = (await anna.nodes.ReplaceNode(request)).impact.warnings
        assert [blocking in warning for warning in warnings if "ufw prepend allow" in warning] == [True]


@asynccontextmanager
async def run_cluster_with_blocking_worker(match: str) -> AsyncIterator[tuple[FleetServer, AdminClient, Any]]:
    """Yield a cluster whose control plane node lab-3 has failed, and whose worker lab-4 blocks etcd's peer port."""
    async with run_api_server() as server, open_user_channel(server) as channel, AsyncExitStack() as stack:
        anna = AdminClient(channel)
        start_agent = partial(run_responsive_agent, server, wanted_cluster="lab")
        core = (("tier", "core"),)
        first = await stack.enter_async_context(start_agent("lab-1", labels=core))
        await stack.enter_async_context(start_agent("lab-2", labels=core))
        worker = await stack.enter_async_context(start_agent("lab-4"))
        async with start_agent("lab-3", labels=core):
            await anna.apply_and_wait(f"{SPEC}  workers: {{}}\n  controlPlane: {{count: 3, match: {match}}}\n")
        server.dispatch.sessions.forget("id-lab-3")
        server.ahead += 61
        blocked = Stopped(Packet(first.facts.address, "tcp", 2380), "ufw", "INPUT")
        worker.inspection = Inspection(worker.facts, stopped=(blocked,))
        yield server, anna, worker


def has_no_worker(server: FleetServer) -> bool:
    claims = server.store.now(lambda repositories: repositories.claims.all())
    return all(claim.role is NodeRole.CONTROL_PLANE for claim in claims)


@pytest.fixture
def _recheck_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(join_checks, "RECHECK_SECONDS", 0.0)
    monkeypatch.setattr(join_checks, "CONFIRM_SECONDS", 0.0)


@pytest.mark.usefixtures("_recheck_at_once")
async def test_label_that_promotes_a_worker_checks_its_firewall() -> None:
    async with run_cluster_with_blocking_worker("{tier: core}") as (server, anna, _):
        checker = join_checks.JoinChecker(server.deps)
        await checker.run_round()
        await anna.nodes.ForgetNode(nodes_pb2.ForgetNodeRequest(name="nodes/lab-3"))
        request = nodes_pb2.LabelNodeRequest(name="nodes/lab-4", labels={"tier": "core"}, validate_only=True)
        request.pin = (await anna.nodes.LabelNode(request)).pin
        request.validate_only = False
        error = await expect_error(anna.nodes.LabelNode(request))
        assert (error.reason, [problem.where for problem in error.problems]) == ("CHECKS_FAILED", ["lab-4"])

        request.skip_checks.append("firewall")
        await anna.nodes.LabelNode(request)
        await wait_on_feed(server.feed, "events", partial(has_no_worker, server))
        await checker.run_round()
        await checker.run_round()
        assert server.events("checks-failed") == []


@pytest.mark.usefixtures("_recheck_at_once")
async def test_status_reports_the_firewall_of_an_automatically_promoted_worker() -> None:
    async with run_cluster_with_blocking_worker("{}") as (server, anna, worker):
        checker = join_checks.JoinChecker(server.deps)

        async def list_warned_nodes() -> list[str]:
            await checker.run_round()
            await checker.run_round()
            concerns = (await FleetStatusCollector(server.deps).collect()).concerns
            return [node for item in concerns if item.subject == "preflight" for node in item.nodes]

        assert await list_warned_nodes() == []
        await anna.nodes.ForgetNode(nodes_pb2.ForgetNodeRequest(name="nodes/lab-3"))
        await wait_on_feed(server.feed, "events", partial(has_no_worker, server))
        assert await list_warned_nodes() == ["lab-4"]
        worker.inspection = Inspection(worker.facts, gaps=("firewall rules: timed out",))
        assert await list_warned_nodes() == ["lab-4"]
        worker.inspection = Inspection(worker.facts, ip_forward=False, gaps=("DNS: timed out",))  # both are unrelated
        assert await list_warned_nodes() == []


async def test_preview_of_a_replacement_responds_in_time_if_a_node_hangs() -> None:
    async with run_cluster_with_blocking_worker("{}") as (_, anna, worker):
        worker.deaf = True
        request = nodes_pb2.ReplaceNodeRequest(name="nodes/lab-3", successor="nodes/lab-4", validate_only=True)
        warnings = (await anna.nodes.ReplaceNode(request, timeout=5)).impact.warnings
        assert ["ufw" in warning for warning in warnings if "firewall" in warning] == [False]
