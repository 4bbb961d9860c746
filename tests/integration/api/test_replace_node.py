"""Replacing a node through the API: the preview and the refusals. The simulation tests run the replacement itself."""

from __future__ import annotations

import re
from contextlib import AsyncExitStack
from typing import Any

import grpc
import pytest

from fairlead.api.v1 import nodes_pb2
from fairlead_testing.controller.api_server import open_user_channel, run_api_server, run_responsive_agent
from fairlead_testing.controller.cluster_client import SPEC, AdminClient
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
            assert "spec.controlPlane.nodes" in (await expect_error(preview_replacement("lab-1"))).next_step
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
