"""A pool's long-lived join token, and the nodes that an autoscaler deletes."""

import json
from dataclasses import replace
from pathlib import Path

import grpc
import pytest

from fairlead.api.v1 import fleet_pb2
from fairlead_cli.install.access import FleetAccess
from fairlead_cli.local_state import contexts
from fairlead_controller.api.actions import autoscaled_nodes, node_impact
from fairlead_controller.api.actions.autoscaled_nodes import AutoscaledNodes
from fairlead_controller.model.labels import AUTOSCALED_LABEL
from fairlead_controller.model.node import Claim, NodeRole
from fairlead_controller.plan.placement.vanished_nodes import GRACE_SECONDS
from fairlead_controller.process.backup_restore import RestoreResult, mark_restored
from fairlead_testing.controller.fake_agent import enroll
from fairlead_wire.errors import Unreachable
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.security.identity import generate_key

pytestmark = pytest.mark.slow
POOL = "  pools: {batch: {match: {kind: batch}}}\n"
CREATE = ("token", "create", "--cluster", "lab", "--pool", "batch", "-o", "json")
PINNED = {
    "required": {"nodeSelectorTerms": [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["a"]}]}]}
}
VOLUME = {"metadata": {"name": "data"}, "spec": {"local": {"path": "/data"}, "nodeAffinity": PINNED}}


@pytest.fixture
def join(beside, fairlead, cluster, spec):
    """A function that enrolls a server with a token for two nodes. The server then vanishes."""
    node = beside.store(lambda stored: stored.nodes.get_by_name("lab-1"))
    facts = replace(node.facts, capabilities=(Capability.NODE_POOLS,))
    beside.store(lambda stored: stored.nodes.put(replace(node, facts=facts)))
    spec.write_text(spec.read_text() + POOL)
    assert fairlead("apply", "-f", str(spec)).code == 0
    token = json.loads(fairlead(*CREATE, "--count", "2", "--ttl", "365d").out)["token"]

    def enroll_server(name):
        server = replace(facts, hostname=name, machine_id=name, address=f"192.0.2.{ord(name)}", addresses=())
        beside.do(enroll(beside.server.enrollment_endpoint, token, server, generate_key()))

    return enroll_server


def list_nodes(beside):
    return {node.name: dict(node.labels) for node in beside.store(lambda stored: stored.nodes.all())}


def test_count_limits_only_the_current_nodes(beside, fairlead, join):
    join("a")
    join("b")
    assert list_nodes(beside)["a"] == {"kind": "batch", AUTOSCALED_LABEL: "batch"}
    for name in ("a", "c"):
        with pytest.raises(grpc.RpcError) as refusal:
            join(name)
        assert refusal.value.code() is grpc.StatusCode.UNAVAILABLE  # The agent retries.

    beside.server.ahead = 20 * 86_400
    assert fairlead("node", "forget", "a", "--yes").code == 0
    join("c")
    [token] = json.loads(fairlead("token", "ls", "-o", "json").out)
    assert (token["pool"], token["joined"]) == ("batch", 2)


def test_vanished_nodes_leave_room_up_to_twice_the_limit(beside, join):
    for names in ("ab", "cd"):
        for name in names:
            join(name)
        with pytest.raises(grpc.RpcError):
            join("e")
        beside.server.ahead += GRACE_SECONDS + 60
    with pytest.raises(grpc.RpcError):
        join("e")


def test_restore_and_status_name_the_token_to_replace(beside, fairlead, join):
    def list_warnings():
        concerns = call_fleet(lambda client: client.fleet.ListConcerns, fleet_pb2.ListConcernsRequest()).concerns
        return [concern for concern in concerns if token.id in str(concern)]

    call_fleet = FleetAccess("", context=contexts.find()).call
    [token] = beside.store(lambda stored: stored.tokens.all())
    now = beside.server.clock.now()
    fleet, revoked = beside.store(lambda stored: mark_restored(stored, Path("backup.db"), None, now))
    output = " ".join(RestoreResult(fleet, None, revoked, True).describe_revoked_tokens())
    assert "--cluster lab --pool batch" in output
    assert "--count 2 --ttl 365d" in output
    assert list_warnings()

    assert fairlead(*CREATE, "--ttl", "365d").code == 0
    beside.server.ahead = 60
    assert not list_warnings()


@pytest.mark.parametrize("options", [("--ttl", "731d"), ("--approve",), ("--pool", "other")])
def test_invalid_token_is_not_created(beside, fairlead, join, options):
    assert fairlead(*CREATE, *options).code == 1
    assert len(beside.store(lambda stored: stored.tokens.all())) == 1


def build_node(ready):
    conditions = [{"type": "Ready", "status": ready}]
    return {"metadata": {"name": "a", "labels": {}}, "spec": {}, "status": {"conditions": conditions}}


@pytest.mark.parametrize(
    ("seconds", "objects", "is_kept"),
    [
        (GRACE_SECONDS + 60, {"nodes": [build_node("Unknown")]}, False),
        (GRACE_SECONDS + 60, {}, False),
        (GRACE_SECONDS - 60, {}, True),
        (GRACE_SECONDS + 60, {"nodes": [build_node("True")]}, True),
        (GRACE_SECONDS + 60, {"nodes": [build_node("Unknown")], "persistentvolumes": [VOLUME]}, True),
        (GRACE_SECONDS + 60, {"persistentvolumes": [VOLUME]}, True),
        (GRACE_SECONDS + 60, None, True),
    ],
    ids=["vanished", "no Node", "too early", "kubelet runs", "volume", "volume without a Node", "API is down"],
)
def test_vanished_node_is_forgotten_only_if_nothing_is_lost(
    beside, fairlead, join, monkeypatch, seconds, objects, is_kept
):
    async def list_objects(deps, cluster, resource, *arguments, **options):
        if objects is None:
            raise Unreachable("No API server responds.")
        return objects.get(resource, [])

    worker = AutoscaledNodes(beside.server.deps)
    join("a")
    for module in (autoscaled_nodes, node_impact):
        monkeypatch.setattr(module, "list_objects", list_objects)
    node = beside.store(lambda stored: stored.nodes.get_by_name("a"))
    beside.store(
        lambda stored: stored.claims.get(node.id) or stored.claims.add(Claim(node.id, "lab", NodeRole.WORKER, 1))
    )
    beside.server.ahead = seconds
    beside.do(worker.run_round())
    assert ("a" in list_nodes(beside)) == is_kept
