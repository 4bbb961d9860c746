"""`status` and `why` describe a site on the default installation, and name what breaks it."""

import json

import pytest

from fairlead_testing.lab.workloads import (
    build_ingress,
    build_network_policy,
    build_object,
    build_service,
    build_template,
    eventually,
    fetch_page,
    wait_for_value,
)

from .conftest import INSTALLED_LAB

HOST = "shop.example.invalid"
PROBE = {"readinessProbe": {"httpGet": {"path": "/", "port": 80}, "periodSeconds": 1}}


def build_site():
    template = build_template("shop", container=PROBE)
    deployment = build_object("Deployment", "shop", "apps/v1", selector={"matchLabels": {"app": "shop"}})
    deployment["spec"] |= {"template": template, "strategy": {"type": "Recreate"}}
    return deployment, build_service("shop"), build_ingress("shop", {HOST: "shop"})


def read_cause(installed):
    explanation = installed.json("why", HOST)[0]
    return explanation["facts"][-1]["component"]


@pytest.fixture(scope="module")
def me(installed, admin):
    user = admin.in_namespace("applications")
    user("create", "namespace", user.namespace)
    try:
        user.apply_objects(*build_site())
        wait_for_value(lambda: fetch_page(installed.address(INSTALLED_LAB.nodes[0]), HOST), "shop")
        yield user
    finally:
        user("delete", "namespace", user.namespace, "--wait=false")


def test_status_lists_a_working_site_without_a_warning(installed, me):
    assert read_cause(installed) == ""
    status = installed.json("status")
    [site] = [site for site in status["clusters"][0]["applications"]["sites"] if site["hostname"] == HOST]
    assert (site["state"], site["ready_pods"], site["desired_pods"]) == ("up", 1, 1)
    assert [warning for warning in status["warnings"] if warning["subject"] == HOST] == []


@pytest.mark.parametrize(
    ("kind", "patch", "cause"),
    [
        ("ingress", {"ingressClassName": "nginx"}, "ingress-class-unknown"),
        ("service", {"ports": [{"port": 81}]}, "service-port-missing"),
        ("service", {"ports": [{"port": 80, "targetPort": 8080}]}, "port-closed"),
        ("service", {"selector": {"app": "other"}}, "selector-matches-nothing"),
        ("ingress", {"tls": [{"hosts": [HOST], "secretName": "absent"}]}, "tls-secret-missing"),
    ],
)
def test_why_names_a_mistake_in_a_route_at_once(installed, me, kind, patch, cause):
    before = json.loads(me("get", kind, "shop", "-o", "json"))["spec"]
    me("patch", kind, "shop", "--type=merge", "-p", json.dumps({"spec": patch}))
    try:
        assert read_cause(installed) == cause
    finally:
        me("patch", kind, "shop", "--type=merge", "-p", json.dumps({"spec": {key: before.get(key) for key in patch}}))
    assert read_cause(installed) == ""


def test_why_names_a_network_policy(installed, me):
    me.apply_objects(build_network_policy("shop", policyTypes=["Ingress"]))
    assert read_cause(installed) == "network-policy-blocks"
    me("delete", "networkpolicy", "shop")


def test_why_names_a_crash_loop(installed, me):
    container = {"name": "main", "command": ["bash", "-c", "exit 3"]}
    me("patch", "deployment", "shop", "-p", json.dumps({"spec": {"template": {"spec": {"containers": [container]}}}}))
    eventually(lambda: read_cause(installed) == "crash-loop", "`why` names the crash")
    assert installed.get_cluster()["state"] == "ready"
