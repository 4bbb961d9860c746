"""The workstation and invited users reach a controller whose own address is in a private network."""

import io
import json
from dataclasses import replace
from unittest.mock import Mock

import pytest

from fairlead.api.v1 import fleet_pb2
from fairlead_cli.install.access import FleetAccess, Route
from fairlead_cli.local_state import contexts
from fairlead_testing.install_servers import build_server
from fairlead_wire.util.hosts import split_address

pytestmark = pytest.mark.slow
PRIVATE = "127.0.1.1"


def test_tunnel_is_used_only_while_no_other_route_works(beside, monkeypatch):
    beside.add_proxied_context("test")
    tunnel = contexts.find("test").endpoint
    port = split_address(beside.server.fleet_endpoint)[1]
    monkeypatch.setattr(FleetAccess, "tunnel_ports", (split_address(tunnel)[1], 0))
    request = fleet_pb2.GetFleetRequest()
    fleet = FleetAccess("", context=contexts.find("test")).call(lambda client: client.fleet.GetFleet, request).fleet

    def connect(ssh_name):
        server = build_server(host=Mock(target="web-1", find_public_name=lambda: ssh_name), ports=port)
        access = FleetAccess("")
        access.connect(server, f"{fleet.id} {fleet.generation}{fleet.lineage} {PRIVATE}:{port}")
        assert contexts.find("test").endpoint == tunnel  # nothing changes before the prompt
        return access.find_route(server), contexts.find(access.save_context()).endpoint

    assert connect("127.0.2.1") == (Route.TUNNEL, tunnel)
    assert connect("localhost") == (Route.PUBLIC, f"localhost:{port}")
    assert contexts.names() == ("test",)


def test_invited_user_gets_the_route_of_the_inviter(beside, fairlead, monkeypatch):
    def move_to_private_network(stored):
        fleet = stored.fleets.get()
        endpoints = {
            key: f"{PRIVATE}:{split_address(getattr(fleet, key))[1]}"
            for key in ("fleet_endpoint", "enrolment_endpoint")
        }
        stored.fleets.put(replace(fleet, **endpoints))

    beside.store(move_to_private_network)
    monkeypatch.setattr("fairlead_cli.commands.access.outside_address._LOOPBACK_HOSTS", ())
    invitation = json.loads(fairlead("user", "invite", "ben", "--role", "admin", "-o", "json").out)["invitation"]
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(invitation.encode())))
    assert fairlead("login", "--name", "ben").code == 0
    assert contexts.find("ben").endpoint == contexts.find("test").endpoint
