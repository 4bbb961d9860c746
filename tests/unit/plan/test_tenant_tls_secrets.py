"""Only trusted tenants can add certificates to Traefik. end_to_end/test_tenants.py evaluates the policy."""

import json
from dataclasses import replace
from types import SimpleNamespace

import pytest

from fairlead_controller.model.edition import LATEST_EDITION, Edition
from fairlead_controller.plan.desired.addons.tenant_rules import TLS_SECRETS_LABEL
from fairlead_controller.plan.impact.tenants import find_tls_secrets_in_manifests
from fairlead_testing.planner.world import World, build_cluster, build_node

TENANTS = {"shop": {}, "blog": {"tlsSecrets": True}}


def build_objects(edition, ingress):
    cluster = build_cluster(tenants=TENANTS, addons={"ingress": {"enabled": ingress, "hostPorts": True}})
    world = World((build_node(),), replace(cluster, edition=edition))
    world.run()
    return {spec.name: json.loads(spec.manifest) for spec in world.assignments["id-lab-1"].objects}


@pytest.mark.parametrize(
    ("edition", "ingress", "has_rule"),
    [(LATEST_EDITION, True, True), (LATEST_EDITION, False, False), (Edition.NODE_FIREWALL, True, False)],
)
def test_rule_requires_the_edition_and_the_ingress_addon(edition, ingress, has_rule):
    policy = build_objects(edition, ingress)["validatingadmissionpolicy/fairlead-tenant-ingresses"]
    assert any(TLS_SECRETS_LABEL in rule["expression"] for rule in policy["spec"]["validations"]) == has_rule


def test_only_the_namespace_of_a_trusted_tenant_is_exempt():
    objects = build_objects(LATEST_EDITION, True)
    labels = {name: objects[f"namespace/{name}"]["metadata"]["labels"].get(TLS_SECRETS_LABEL) for name in TENANTS}
    assert labels == {"shop": None, "blog": "true"}


@pytest.mark.parametrize(
    ("spec", "count"), [({"tls": [None, {"secretName": "own"}]}, 1), ({"tls": True}, 0), ("tls", 0), (None, 0)]
)
def test_malformed_ingress_in_the_manifests_does_not_break_the_plan(spec, count):
    cluster = build_cluster(tenants=TENANTS, addons={"ingress": {"hostPorts": True}})
    manifest = json.dumps({"metadata": {"namespace": "shop", "name": "web"}, "spec": spec})
    objects = [SimpleNamespace(name="ingress/shop/web", manifest=manifest)]
    assert len([*find_tls_secrets_in_manifests(cluster, objects)]) == count


def test_stored_spec_has_the_setting_only_if_it_is_set():
    stored = json.loads(build_cluster(tenants=TENANTS).spec.model_dump_json(by_alias=True))["spec"]["tenants"]
    assert {name for name, tenant in stored.items() if "tlsSecrets" in tenant} == {"blog"}
