"""Node pools: validation, selection, and which changes restart a kubelet."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any

import pytest

from fairlead_controller.model.edition import Edition
from fairlead_controller.model.move import MoveAction
from fairlead_controller.model.node import NodeRole
from fairlead_controller.model.pools import POOL_LABEL, ZONE_LABEL, find_pool_name, get_max_unavailable
from fairlead_controller.plan.desired.components.kubelet import CONFIG_PATH, TAINTS_PATH
from fairlead_controller.plan.desired.objects import CONTROL_PLANE_TAINT
from fairlead_controller.plan.desired.pool_settings import merge_kubelet_options
from fairlead_controller.plan.impact.pools import list_eviction_impacts, list_pool_notes
from fairlead_controller.plan.placement.nodes import select_roles
from fairlead_controller.plan.placement.relabeling import Position, list_placement_changes
from fairlead_controller.spec.option_schemas import load_option_schemas
from fairlead_controller.spec.parse import parse_spec
from fairlead_testing.planner.world import World, build_cluster, build_fleet, build_node, build_spec
from fairlead_wire.errors import Invalid
from fairlead_wire.kubernetes.managed_keys import read_managed_keys

HEADER = "apiVersion: fairlead/v1\nkind: Cluster\nmetadata: {name: lab}\nspec:\n  kubernetes: v1.37.2\n"
TAINT = {"key": "dedicated", "value": "gpu", "effect": "NoSchedule"}
MATCH = {"match": {"gpu": "a100"}}
GPU = {**MATCH, "labels": {"team": "ml"}, "taints": [TAINT]}
NODES = (build_node(1), build_node(2, labels={"zone": "b"}), build_node(3, labels={"gpu": "a100"}))


def list_problem_locations(text: str) -> list[str]:
    with pytest.raises(Invalid) as error:
        parse_spec(HEADER + text, {}, "c.yaml", load_option_schemas)
    return [problem.where for problem in error.value.problems]


def start_world(**spec: Any) -> World:
    world = World(NODES, build_cluster(**spec))
    world.run()
    return world


def apply_and_list_restarts(world: World, **spec: Any) -> list[tuple[str, str]]:
    world.done.clear()
    world.apply(**spec)
    world.run()
    return [(move.node_id, move.component) for move in world.done if move.action is MoveAction.REPLACE]


def read_file(world: World, node: str, path: str) -> Any:
    return next(json.loads(file.content) for file in world.assignments[f"id-{node}"].files if file.path == path)


def read_patch(world: World, node: str) -> Any:
    objects = world.assignments["id-lab-1"].objects
    return next(json.loads(spec.manifest) for spec in objects if spec.name == f"patch/node/{node}")


@pytest.mark.parametrize(
    ("line", "path"),
    [
        ("labels: {a..b/c: d}", "labels.a..b/c"),
        ("labels: {team: -ml}", "labels.team"),
        ("labels: {fairlead.dev/pool: x}", "labels.fairlead.dev/pool"),
        ("labels: {kubernetes.io/hostname: x}", "labels.kubernetes.io/hostname"),
        (f"labels: {{{ZONE_LABEL}: a}}", f"labels.{ZONE_LABEL}"),
        ("taints: [{key: a, effect: Never}]", "taints.0.effect"),
        ("taints: ['a=b:NoSchedule']", "taints.0"),
        ("taints: [{key: node.kubernetes.io/unschedulable, effect: NoSchedule}]", "taints.0.key"),
        ("taints: [{key: a, effect: NoSchedule}, {key: a, value: b, effect: NoSchedule}]", "taints.1"),
        ("maxUnavailable: many", "maxUnavailable"),
        ("components: {etcd: {}}", "components.etcd"),
        ("components: {kubelet: {config: {maxPod: 30}}}", "components.kubelet.config.maxPod"),
        ("components: {kubelet: {config: {maxPods: 500}}}", "components.kubelet.config.maxPods"),
        ("components: {kubelet: {args: {node-ip: x}}}", "components.kubelet.args.node-ip"),
        ("components: {kubelet: {args: {node-labels: a=b}}}", "components.kubelet.args.node-labels"),
    ],
)
def test_invalid_pool_is_reported_at_its_line(line: str, path: str) -> None:
    text = f"  pools:\n    gpu:\n      match: {{gpu: a100}}\n      {line}\n"
    assert list_problem_locations(text) == [f"c.yaml:9 spec.pools.gpu.{path}"]


@pytest.mark.parametrize(
    ("spec", "path"),
    [
        ({"pools": {"a": {"match": {}}}}, "pools.a.match"),
        ({"pools": {"b": MATCH, "a": MATCH}}, "pools.b.match"),
        ({"pools": {"a": GPU}, "components": {"kubelet": {"args": {"config-dir": "/a"}}}}, "pools.a.taints"),
        (
            {
                "pools": {"a": {**MATCH, "components": {"kubelet": {"config": {"maxPods": 30}}}}},
                "components": {"kubelet": {"args": {"max-pods": "50"}}},
            },
            "pools.a.components.kubelet.config.maxPods",
        ),
        (
            {
                "pools": {"a": {**MATCH, "components": {"kubelet": {"config": {"maxPods": 30}}}}},
                "components": {"kubelet": {"args": {"node-labels": "a=b"}}},
            },
            "components.kubelet.args.node-labels",
        ),
    ],
)
def test_conflict_is_reported_once(spec: dict[str, Any], path: str) -> None:
    [location] = list_problem_locations("".join(f"  {key}: {json.dumps(value)}\n" for key, value in spec.items()))
    assert location.endswith(f" spec.{path}")


def test_spec_without_pools_is_stored_as_before() -> None:
    assert "pools" not in build_spec().model_dump()["spec"]


def test_most_specific_pool_is_used_and_then_the_first_name() -> None:
    pools = {"z": {"match": {"a": "1", "b": "1"}, "maxUnavailable": 3}, "y": {"match": {"a": "1"}}}
    config = build_spec(pools={**pools, "x": {"match": {"c": ""}}}, workers={"maxUnavailable": 2}).spec
    labels = ({"a": "1", "b": "1"}, {"a": "1", "c": ""}, {"a": "1"}, {})
    assert [find_pool_name(config, build_node(labels=item)) for item in labels] == ["z", "x", "y", ""]
    assert find_pool_name(config, build_node(labels={"a": "1"}), NodeRole.CONTROL_PLANE) == ""
    assert [get_max_unavailable(config, name) for name in ("z", "y", "")] == ["3", "10%", "2"]


def test_pool_selects_its_nodes_as_workers_unless_their_token_names_another_cluster() -> None:
    labels = MATCH["match"]
    nodes = (build_node(1, labels=labels, cluster=""), build_node(2), build_node(3, labels=labels, cluster="other"))
    roles = select_roles(build_cluster(pools={"gpu": GPU}), build_fleet(nodes))
    assert roles == {"id-lab-1": NodeRole.WORKER, "id-lab-2": NodeRole.CONTROL_PLANE}


def test_pool_options_are_merged_over_the_cluster_options() -> None:
    base = {"args": {"feature-gates": "A=true,B=true"}, "config": {"kubeReserved": {"cpu": "1", "memory": "1Gi"}}}
    own = {"args": {"feature-gates": "B=false"}, "config": {"kubeReserved": {"cpu": "2"}}}
    config = build_spec(components={"kubelet": base}, pools={"gpu": {**MATCH, "components": {"kubelet": own}}}).spec
    merged = merge_kubelet_options(config, "gpu")
    assert merged.args == {"feature-gates": "A=true,B=false"}
    assert merged.config == {"kubeReserved": {"cpu": "2", "memory": "1Gi"}}


def test_new_pool_restarts_only_its_own_kubelet() -> None:
    world, pool = start_world(workers={}), {**GPU, "components": {"kubelet": {"config": {"maxPods": 30}}}}
    assert apply_and_list_restarts(world, workers={}, pools={"gpu": pool}) == [("id-lab-3", "kubelet")]
    assert read_file(world, "lab-3", CONFIG_PATH)["maxPods"] == 30


def test_labels_and_taints_change_without_a_restart() -> None:
    world = start_world(workers={})
    assert apply_and_list_restarts(world, workers={}, pools={"gpu": GPU}) == []
    patch = read_patch(world, "lab-3")
    assert read_file(world, "lab-3", TAINTS_PATH)["registerWithTaints"] == patch["spec"]["taints"] == [TAINT]
    assert read_managed_keys(patch).labels == {"team", POOL_LABEL}
    assert read_managed_keys(patch).taints == {("dedicated", "NoSchedule")}
    assert apply_and_list_restarts(world, workers={}) == []
    assert "registerWithTaints" not in read_file(world, "lab-3", TAINTS_PATH)


def test_control_plane_stays_schedulable_while_all_workers_are_tainted() -> None:
    world = start_world(pools={"gpu": GPU})
    assert "registerWithTaints" not in read_file(world, "lab-1", TAINTS_PATH)
    assert apply_and_list_restarts(world, pools={"gpu": MATCH}) == []
    assert read_patch(world, "lab-1")["spec"]["taints"] == [CONTROL_PLANE_TAINT]


def test_zone_label_starts_with_the_next_apply_and_is_in_its_plan() -> None:
    old = replace(build_cluster(workers={}), edition=Edition.SCHEDULED_SNAPSHOTS)
    world = World(NODES, old)
    world.run()
    assert ZONE_LABEL not in read_patch(world, "lab-2")["metadata"]["labels"]
    assert read_file(world, "lab-1", CONFIG_PATH)["registerWithTaints"] == [CONTROL_PLANE_TAINT]
    apply_and_list_restarts(world, workers={})
    assert read_patch(world, "lab-2")["metadata"]["labels"][ZONE_LABEL] == "b"
    [note] = list_pool_notes(old, world.cluster, world.snapshot().fleet)
    assert "lab-2" in note
    assert f"{ZONE_LABEL}=b" in note


def test_plan_reports_overlapping_pools_and_evictions() -> None:
    world = World((NODES[0], build_node(2, labels={"gpu": "a100", "disk": "ssd"})), build_cluster(workers={}))
    world.run()
    evicting = {"match": {"disk": "ssd"}, "taints": [{**TAINT, "effect": "NoExecute"}]}
    inputs = world.cluster, build_cluster(2, pools={"gpu": GPU, "fast": evicting}), world.snapshot().fleet
    assert any("fast and gpu" in note and "lab-2" in note for note in list_pool_notes(*inputs))
    assert [(impact.subject, impact.outage) for impact in list_eviction_impacts(*inputs)] == [("pool/fast", True)]


def test_relabeled_node_leaves_one_cluster_and_joins_another() -> None:
    nodes = (NODES[0], build_node(2, labels={"gpu": "a100"}, cluster=""), build_node(3, cluster="other"))
    world = World(nodes, build_cluster(pools={"gpu": GPU}))
    world.run()
    other = replace(build_cluster(workers={"match": {"gpu": "none"}}), name="other")
    relabeled = replace(nodes[1], labels=(("gpu", "none"),))
    changes = list_placement_changes((other, world.cluster), world.snapshot().fleet, relabeled)
    assert [(change.cluster.name, change.node.name, change.old, change.new) for change in changes] == [
        ("lab", "lab-2", Position(NodeRole.WORKER, "gpu"), None),
        ("other", "lab-2", None, Position(NodeRole.WORKER, "")),
    ]
