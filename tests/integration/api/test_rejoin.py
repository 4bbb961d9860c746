"""A rejoin token gives an existing node a new certificate, and works only once and only on that node's server."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from fairlead.api.v1 import fleet_ca_pb2, fleet_ca_pb2_grpc
from fairlead_agent.identity.enroll import Enroller
from fairlead_agent.identity.store import IdentityStore
from fairlead_testing.controller.api_server import add_ready_node, open_user_channel, run_api_server
from fairlead_wire.errors import Refused
from fairlead_wire.protocol.agent_files import Identity
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.util.atomic_files import write_private


async def _enroll(endpoint: str, state: Path, token: str, facts: Facts) -> Identity | None:
    async def read_facts() -> Facts:
        return facts

    store = IdentityStore(state)
    write_private(store.token_path, token.encode())
    return await Enroller(endpoint, store, read_facts, lambda: 0.0).try_enroll()


async def test_rejoin_token_works_once_and_only_for_its_server(tmp_path: Path) -> None:
    async with run_api_server() as server, open_user_channel(server) as channel:
        node, _ = add_ready_node(server, "web-1", labels=(("disk", "ssd"),))
        stub: Any = fleet_ca_pb2_grpc.FleetCaServiceStub(channel)
        token = (await stub.CreateRejoinToken(fleet_ca_pb2.CreateRejoinTokenRequest(node="nodes/web-1"))).secret
        endpoint = server.enrollment_endpoint
        for field in ("hostname", "machine_id"):
            with pytest.raises(Refused, match="another hostname or machine ID"):
                await _enroll(endpoint, tmp_path / field, token, replace(node.facts, **{field: "other"}))

        identity = await _enroll(endpoint, tmp_path / "first", token, node.facts)

        assert identity is not None
        (stored,) = server.store.now(lambda repositories: repositories.nodes.all())
        assert (identity.node_id, stored.id, stored.labels) == (node.id, node.id, node.labels)
        with pytest.raises(Refused, match="used up"):
            await _enroll(endpoint, tmp_path / "second", token, node.facts)
