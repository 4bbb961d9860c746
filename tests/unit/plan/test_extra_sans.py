"""Extra SANs reach the API server's certificate without a restart."""

import json

import pytest

from fairlead_controller.model.move import MoveAction
from fairlead_controller.plan.desired.certificates import APISERVER_SERVING
from fairlead_controller.spec.parse import parse_spec
from fairlead_testing.controller.cluster_client import SPEC
from fairlead_testing.planner.world import build_converged_world
from fairlead_wire.errors import Invalid

SANS = ["K8s.example.com", "*.example.org", "203.0.113.10", "2001:DB8:0::1", "localhost"]


def parse_sans(sans):
    return parse_spec(f"{SPEC}  controlPlane: {json.dumps({'extraSANs': sans})}\n", {}, "cluster.yaml")


def test_a_change_is_planned_and_replaces_no_container():
    world = build_converged_world(controlPlane={"extraSANs": ["old.example.com"]})
    world.apply(controlPlane={"extraSANs": SANS})
    [move] = world.plan()
    assert move.action is MoveAction.CONFIGURE
    assert [line[0] for line in move.details] == ["-", "+", "+", "+", "+"]
    world.run()
    [serving] = (spec for spec in world.assignments["id-lab-1"].certificates if spec.path == APISERVER_SERVING)
    assert serving.dns_names[-3:] == ("localhost", "k8s.example.com", "*.example.org")
    assert serving.ip_addresses[-2:] == ("203.0.113.10", "2001:db8::1")


def test_sans_are_stored_only_if_they_are_set():
    assert parse_sans(SANS).model_dump(mode="json", by_alias=True)["spec"]["controlPlane"]["extraSANs"] == SANS
    assert "extraSANs" not in parse_sans([]).model_dump_json(by_alias=True)


@pytest.mark.parametrize("san", ["", "*", "a.example:6443", "10.0.0.256", "10.0.0.0/8", "fe80::1%eth0", "ü.example", 7])
def test_invalid_sans_are_refused(san):
    with pytest.raises(Invalid) as caught:
        parse_sans([san])
    assert caught.value.problems[0].where.endswith("spec.controlPlane.extraSANs.0")
