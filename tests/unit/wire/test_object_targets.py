"""The names of objects and pseudo-objects decode to their targets, and keep the encoding of the released versions."""

import pytest

from fairlead_wire.protocol.assignment import ObjectSpec, Removal, RemovalKind
from fairlead_wire.protocol.object_targets import (
    AppliedObject,
    EtcdMembership,
    HelmTarget,
    NodeDrain,
    ObjectTarget,
    PatchedObject,
    WorkloadReadiness,
)
from fairlead_wire.protocol.task import without_defaults


@pytest.mark.parametrize(
    ("name", "target"),
    [
        ("patch/node/web-1", PatchedObject("node/web-1")),
        ("drain/node/web-1", NodeDrain("web-1")),
        ("release/shop/app", HelmTarget("shop/app")),
        ("etcd/members", EtcdMembership()),
        ("workloads/readiness", WorkloadReadiness()),
        ("release.example.com/shop/app", AppliedObject("release.example.com/shop/app")),
        ("etcd.example.com/members", AppliedObject("etcd.example.com/members")),
        ("configmap/drain/patch", AppliedObject("configmap/drain/patch")),
    ],
)
def test_name_and_target_convert_both_ways(name: str, target: ObjectTarget) -> None:
    assert ObjectSpec(name, "", "{}").target == target
    assert Removal(RemovalKind.OBJECT, name).target == target
    assert target.name == name


def test_removal_of_a_container_has_no_target() -> None:
    assert Removal(RemovalKind.TASK, "etcd").target is None


def test_decoding_changes_neither_equality_nor_the_hashed_fields() -> None:
    decoded = ObjectSpec("patch/node/a", "/api/v1/nodes/a", "{}")
    fresh = ObjectSpec("patch/node/a", "/api/v1/nodes/a", "{}")
    assert decoded.object_name == "node/a"
    assert (decoded, hash(decoded), without_defaults(decoded)) == (fresh, hash(fresh), without_defaults(fresh))
