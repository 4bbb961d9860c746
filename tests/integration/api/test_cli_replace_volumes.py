"""`fairlead node replace` moves local volumes, unless the user wants them to stay."""

import dataclasses
import io
import json
from unittest.mock import Mock

import pytest

from fairlead.api.v1 import fleet_pb2, nodes_pb2
from fairlead_cli.commands.node import handover, replace, volume_moves
from fairlead_cli.kubeconfigs.kubeconfig_file import build_kubeconfig, dump_kubeconfig
from fairlead_controller.model.node_impact import NodeImpact, StrandedVolume
from fairlead_testing.controller.restore_agent import build_spec
from fairlead_testing.controller.volume_world import DATA, World, resolve
from fairlead_wire.errors import Refused, Unreachable
from fairlead_wire.reasons import Reason

REPLACE = ("node", "replace", "lab-2", "--with", "lab-4", "--no-wait")


@pytest.fixture
def world(beside, monkeypatch, tmp_path):
    world = World(beside, monkeypatch, tmp_path, f"{build_spec(3)}  workers: {{match: {{}}}}\n")
    world.volumes = [DATA]
    beside.do(world.lab.connect("lab-4"))
    world.impact = NodeImpact("lab-2", (StrandedVolume(DATA.name, DATA.claim, DATA.path, "Bound"),))
    monkeypatch.setattr(
        "fairlead_controller.api.services.nodes.inspect_departure", lambda *_, **__: resolve(world.impact)
    )
    return world


def is_leaving(fairlead):
    return json.loads(fairlead("node", "show", "lab-2", "-o", "json").out).get("leaving", False)


@pytest.mark.parametrize(("flags", "targets"), [((), ["lab-4"]), (("--no-move-volumes",), [])])
def test_a_script_moves_the_volumes_by_default(world, fairlead, flags, targets):
    result = fairlead(*REPLACE, "-y", *flags)
    assert (result.code, [item.node for item in world.list_operations()]) == (0, targets), result
    assert is_leaving(fairlead)


def test_one_prompt_covers_the_move(world, fairlead, monkeypatch):
    assert DATA.path in fairlead(*REPLACE, "--dry-run", "--no-move-volumes").out
    preview = fairlead(*REPLACE, "--dry-run")
    assert (DATA.claim in preview.out, DATA.path in preview.out, world.list_operations()) == (True, False, []), preview
    monkeypatch.setattr("sys.stdin", io.StringIO("lab-2\n"))

    result = fairlead(*REPLACE)

    assert (result.code, [item.node for item in world.list_operations()]) == (0, ["lab-4"]), result
    assert is_leaving(fairlead)


def test_an_impossible_move_keeps_the_node(world, fairlead, monkeypatch):
    monkeypatch.setattr(volume_moves, "send_request", Mock(side_effect=Refused("not in cluster")))
    fairlead(*REPLACE, "-y").expect_error("not in cluster", "--no-move-volumes")
    assert not is_leaving(fairlead)


def test_a_successor_outside_the_cluster_keeps_the_node_and_its_volumes(world, fairlead, monkeypatch):
    refusal = Refused("not in cluster", "Run `volume restore --missing`.", reason=Reason.NODE_NOT_FOUND)
    monkeypatch.setattr(volume_moves, "send_request", Mock(side_effect=refusal))
    result = fairlead(*REPLACE, "-y")
    assert ("volume move" in result.err, "--missing" in result.err, is_leaving(fairlead)) == (True, False, False)


def test_a_skipped_handover_is_reported(world, fairlead):
    result = fairlead(*REPLACE, "--handover", "-y")
    assert (result.code, "does not run on lab-2" in result.err, "PostgreSQL" in result.err) == (0, True, False), result


@pytest.mark.parametrize(
    ("fields", "state", "cause"),
    [
        ({}, "REACHABLE", "does not run on"),
        ({"fleet_endpoint": "192.0.2.1:7071"}, "UNREACHABLE", "does not run on"),
        ({}, "UNREACHABLE", "agent"),
        ({"controller_version": "0.5.0"}, "REACHABLE", "0.5.0"),
        ({"high_availability": {"database": "DATABASE_KIND_POSTGRESQL"}}, "REACHABLE", "PostgreSQL"),
    ],
)
def test_the_cause_of_a_skipped_handover_is_named(fields, state, cause):
    fleet = fleet_pb2.Fleet(**{"controller_version": "0.6.0", "fleet_endpoint": "192.0.2.2:7071", **fields})
    node = nodes_pb2.Node(name="nodes/lab-2", address="192.0.2.2", state=f"NODE_STATE_{state}")
    text = handover.describe_skip_cause(fleet, node)
    assert [item for item in ("does not run on", "agent", "0.5.0", "PostgreSQL") if item in text] == [cause]


def test_outdated_agents_block_a_handover(world, beside, fairlead, monkeypatch):
    def downgrade(stored):
        [node] = (node for node in stored.nodes.all() if node.name == "lab-3")
        stored.nodes.put(dataclasses.replace(node, facts=dataclasses.replace(node.facts, capabilities=())))

    beside.store(downgrade)
    monkeypatch.setattr(
        "fairlead_controller.api.actions.replace_node.find_controller_successor", lambda *_: resolve("lab-1")
    )
    monkeypatch.setattr(handover, "open_servers", Mock(side_effect=AssertionError))
    result = fairlead(*REPLACE, "-y")
    assert (result.code, "lab-3" in result.err, is_leaving(fairlead)) == (1, True, False), result


def test_a_failed_move_keeps_the_node(world, fairlead):
    world.errors["stage"] = Refused("The disk is full.")
    result = fairlead(*REPLACE, "-y")
    assert (result.code, len(world.list_operations()), is_leaving(fairlead)) == (1, 1, False), result


def test_a_repeated_command_waits_for_the_running_move(world, fairlead, monkeypatch):
    world.errors["stage"] = Unreachable("The node does not respond.")
    assert fairlead("volume", "move", DATA.claim, "--to", "lab-4", "-y", "--no-wait").code == 0
    follow = volume_moves.follow_operations

    def finish_move(*arguments):
        world.errors.clear()
        world.impact = NodeImpact("lab-2")
        return follow(*arguments)

    monkeypatch.setattr(volume_moves, "follow_operations", finish_move)
    result = fairlead(*REPLACE, "-y")
    assert (result.code, len(world.list_operations()), is_leaving(fairlead)) == (0, 1, True), result


@pytest.mark.parametrize("node", ["lab-2", "lab-3"])
def test_a_kubeconfig_with_the_old_node_is_named(world, fairlead, monkeypatch, tmp_path, node):
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
    config = build_kubeconfig("lab", "https://a", b"", b"", b"", {node: "https://a", "lab-1": "https://b"})
    (tmp_path / "kubeconfig").write_text(dump_kubeconfig(config))
    monkeypatch.setattr(replace, "follow_operation", lambda _, operation, __: resolve(operation))
    assert ("kubeconfig lab --merge" in fairlead(*REPLACE[:-1], "-y").out) == (node == "lab-2")


@pytest.mark.parametrize("has_left", [False, True])
def test_moves_are_confirmed_after_the_replacement(world, fairlead, monkeypatch, has_left):
    def move_and_leave(moves, move=volume_moves.VolumeMoves.move):
        move(moves)
        moves.node.cluster = ""  # as in the preview of a repeated command

    if has_left:
        monkeypatch.setattr(volume_moves.VolumeMoves, "move", move_and_leave)
    monkeypatch.setattr(replace, "follow_operation", lambda _, operation, __: resolve(operation))
    result = fairlead(*REPLACE[:-1], "-y", "-o", "json")
    assert json.loads(result.out)["successor"] == "nodes/lab-4", result
    assert [item.phase.value in ("discard", "succeeded") for item in world.list_operations()] == [True]


def test_only_the_warnings_about_moved_volumes_are_omitted():
    warnings = [f"only a can mount PersistentVolumeClaim {claims}." for claims in ("a/b", "a/b, a/c", "a/bc")]
    assert volume_moves.omit_claims(nodes_pb2.NodeImpact(warnings=warnings), {"a/b"}).warnings == warnings[1:]
