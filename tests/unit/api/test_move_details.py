"""The details that `plan` shows for a move describe the difference and never include a secret."""

from __future__ import annotations

from dataclasses import replace

from fairlead_controller.api.views.move_details import describe_move
from fairlead_controller.model.cluster_spec import ClusterSpec
from fairlead_controller.model.cluster_state import Cluster, ClusterState
from fairlead_controller.model.edition import EDITION_CHANGES, LATEST_EDITION, Edition
from fairlead_controller.model.move import Move, MoveAction
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.protocol.assignment import Assignment, CertificateSpec, FileSpec, ObjectSpec
from fairlead_wire.protocol.task import Input, OnChange, TaskSpec

SPEC = ClusterSpec.model_validate(
    {"apiVersion": "fairlead/v1", "kind": "Cluster", "metadata": {"name": "lab"}, "spec": {"kubernetes": "v1.37.2"}}
)
ETCD = TaskSpec("etcd", "registry.k8s.io/etcd:3.7.3", args=("--a=1", "--b=2"))


def describe_etcd_move(
    action: MoveAction, assigned: Assignment, desired: Assignment, **fields: object
) -> tuple[str, ...]:
    state = ClusterState(Cluster("lab", 1, SPEC), fleet=None, assignments={"n1": assigned})  # type: ignore[arg-type]
    move = Move(action, "n1", "lab-1", "etcd", **fields)  # type: ignore[arg-type]
    return describe_move(move, state, {"n1": desired})


def test_a_placed_component_shows_its_image() -> None:
    assert describe_etcd_move(MoveAction.PLACE, Assignment(), Assignment(tasks=(ETCD,))) == (
        "+ image registry.k8s.io/etcd:3.7.3",
    )


def test_a_replaced_component_shows_what_changes() -> None:
    file = Input("/etc/etcd.yaml", OnChange.REPLACE, "one")
    old = replace(ETCD, inputs=(file,))
    new = replace(
        ETCD, image="registry.k8s.io/etcd:3.7.4", args=("--a=1", "--c=3"), inputs=(replace(file, digest="2"),)
    )
    assert describe_etcd_move(MoveAction.REPLACE, Assignment(tasks=(old,)), Assignment(tasks=(new,))) == (
        "~ image registry.k8s.io/etcd:3.7.3 → registry.k8s.io/etcd:3.7.4",
        "- argument --b=2",
        "+ argument --c=3",
        "~ file /etc/etcd.yaml",
    )


def test_configure_move_names_files_without_content() -> None:
    assigned = Assignment(files=(FileSpec.from_content("/etc/a", "old"),))
    desired = Assignment(
        files=(FileSpec.from_content("/etc/a", "hush", secret=True),),
        certificates=(CertificateSpec("/etc/c.crt", "etcd", "c"),),
        objects=(ObjectSpec.from_manifest("service/kube-system/kube-dns", "/api", "{}"),),
    )
    details = describe_etcd_move(MoveAction.CONFIGURE, assigned, desired)
    assert details == (
        "+ certificate /etc/c.crt",
        "+ object service/kube-system/kube-dns",
        "~ file /etc/a",
    )
    assert "hush" not in "".join(details)


def test_plan_lists_only_items_that_are_really_removed() -> None:
    assigned = Assignment(
        files=(FileSpec.from_content("/etc/kubernetes/coredns/zones/shop.internal.zone", "x"),),
        certificates=(CertificateSpec("/etc/c.crt", "etcd", "c"),),
        objects=(ObjectSpec.from_manifest("endpointslice/kube-system/kube-dns-lab-2", "/api", "{}"),),
    )
    assert describe_etcd_move(MoveAction.CONFIGURE, assigned, Assignment()) == (
        "- object endpointslice/kube-system/kube-dns-lab-2",
    )


def test_planner_details_come_first_without_duplicates() -> None:
    planner_details = ("because of a new address", "+ image registry.k8s.io/etcd:3.7.3")
    assert (
        describe_etcd_move(MoveAction.PLACE, Assignment(), Assignment(tasks=(ETCD,)), details=planner_details)
        == planner_details
    )


def test_edition_changes_are_listed_first_for_replacements_only() -> None:
    old = TaskSpec("kubelet", "fairlead/kubelet:v1.37.2", entrypoint=("kubelet",))
    assigned, desired = Assignment(tasks=(old,)), Assignment(tasks=(replace(old, entrypoint=("nsenter",)),))
    state = ClusterState(Cluster("lab", 1, SPEC), fleet=None, assignments={"n1": assigned})  # type: ignore[arg-type]
    move = Move(MoveAction.REPLACE, "n1", "lab-1", "kubelet")
    first, *rest = describe_move(move, state, {"n1": desired}, Edition.FIRST)
    assert first.startswith("resolves `subPath`")
    assert tuple(rest[-1:]) == describe_move(move, state, {"n1": desired}, LATEST_EDITION) == ("~ entrypoint",)
    assert describe_move(replace(move, action=MoveAction.REMOVE), state, {"n1": desired}, Edition.FIRST) == ()


def test_every_component_changed_by_newest_edition_is_described() -> None:
    """A component that depends on the edition needs an `EDITION_CHANGES` entry that describes the effect for users."""

    def compute_hashes(edition: Edition) -> dict[str, str]:
        world = World((build_node(),), replace(build_cluster(), edition=edition))
        world.run()
        return {task.component: task.hash for task in world.assignments["id-lab-1"].tasks}

    first, newest = compute_hashes(Edition.FIRST), compute_hashes(LATEST_EDITION)
    changed = {component for component in first if first[component] != newest[component]}
    assert changed <= {component for changes in EDITION_CHANGES.values() for component in changes}
