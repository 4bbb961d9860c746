"""`plan` and `status` name the Ingresses that Traefik cannot distinguish, and nothing is blocked."""

import json

import pytest

from fairlead_testing.controller.cli_runner import SPEC
from fairlead_testing.controller.fake_agent import report_all_healthy
from fairlead_testing.planner.ingresses import build_ingress
from fairlead_wire.kubernetes.ingress_keys import KeyIndex
from fairlead_wire.protocol.conditions import INGRESS_COLLISIONS, observe_condition

INGRESSES = [build_ingress("shop/www", "admin-api"), build_ingress("shop-admin/web", "api")]
WITH_INGRESS = SPEC + "  addons: {ingress: {hostPorts: true}}\n"
WITH_TENANT = WITH_INGRESS + "  tenants: {blog: {}}\n"


@pytest.mark.parametrize("before", [WITH_INGRESS, WITH_TENANT], ids=["new tenant", "unchanged"])
def test_plan_names_both_objects_of_a_collision(fairlead, spec, beside, before):
    agent = beside.agent("lab-1")
    spec.write_text(before)
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    agent.objects = {"ingresses": INGRESSES}
    spec.write_text(WITH_TENANT)
    [impact] = json.loads(fairlead("plan", "-f", "cluster.yaml", "-o", "json").out)["impacts"]
    assert (impact["kind"], impact["subject"]) == ("ingress-collision", "ingress/shop/www")
    assert "shop-admin/api" in fairlead("plan", "-f", "cluster.yaml").out


def test_status_warns_about_a_collision_and_the_cluster_stays_ready(fairlead, spec, beside):
    [collision] = KeyIndex(INGRESSES).list_collisions()
    condition = observe_condition(INGRESS_COLLISIONS, collision.describe())
    beside.agent("lab-1", report=lambda assignment: (condition, *report_all_healthy(assignment)))
    spec.write_text(WITH_INGRESS)
    assert fairlead("apply", "-f", "cluster.yaml").code == 0

    status = json.loads(fairlead("status", "-o", "json").out)
    [warning] = (concern for concern in status["concerns"] if concern["subject"] == INGRESS_COLLISIONS)
    assert (status["clusters"][0]["state"], warning["severity"]) == ("ready", "warning")
    assert "shop-admin/api" in fairlead("status").out
    assert INGRESS_COLLISIONS not in fairlead("events").out
