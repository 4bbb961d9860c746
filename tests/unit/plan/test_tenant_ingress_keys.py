"""Collisions between Traefik's keys. integration/kubernetes/test_tenant_ingress_keys.py evaluates the policies."""

import json
from dataclasses import replace

import pytest

from fairlead_controller.model.edition import LATEST_EDITION, Edition
from fairlead_controller.plan.desired.addons.tenant_ingress_keys import COLLISION_POLICY, PREFIX_POLICY
from fairlead_controller.plan.impact.tenants import plan_checks
from fairlead_testing.planner.ingresses import build_ingress
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.kubernetes.ingress_keys import KeyIndex
from fairlead_wire.kubernetes.prune_rules import PRUNE

ADMIN = build_ingress("shop-admin/web", "api", host="admin.shop.test", secret="tls")


@pytest.mark.parametrize(
    ("other", "kinds"),
    [
        (build_ingress("shop/www", "admin-api"), ["Service"]),
        (build_ingress("shop/www", "admin--api"), ["Service"]),
        (build_ingress("shop--admin/www", "api"), ["Service"]),
        (build_ingress("shop/www", "admin", port="api-80"), ["Service"]),
        (build_ingress("shop/admin-web-admin", "web"), ["Ingress"]),
        (build_ingress("shop/admin-web-admin", "web", path=f"/{'0a' * 10}"), ["Ingress"]),
        (build_ingress("shop/www", "web", secret="admin-tls"), ["Secret"]),
        (build_ingress("shop/www", "admin-api", port="http"), []),
        (build_ingress("shop/www", "admin-api", ingressClassName="nginx"), []),
        (build_ingress("shop/www", "web", secret="admin-api-80"), []),
        (build_ingress("shop-admin/other", "api", secret="tls"), []),
    ],
)
def test_only_equal_keys_of_one_kind_in_different_namespaces_collide(other, kinds):
    assert [collision.first.kind for collision in KeyIndex([ADMIN, other]).list_collisions()] == kinds


@pytest.mark.parametrize(
    "spec", [{"defaultBackend": {}}, {"rules": [{}], "tls": [{}]}, {"rules": [{"http": {"paths": [{"backend": {}}]}}]}]
)
def test_ingress_without_a_service_has_no_key(spec):
    assert KeyIndex([ADMIN, {**build_ingress("shop/admin-web", "web"), "spec": spec}]).list_collisions() == []


def list_reserved(ingress, old, new):
    namespaces = [{"metadata": {"name": name}} for name in ("shop", "shop-admin")]
    objects = {"ingresses": [ingress], "namespaces": namespaces}
    checks = (check for check in plan_checks(old, new) if check.resources == ("ingresses", "namespaces"))
    return [(impact.kind, impact.subject) for check in checks for impact in check.find(objects)]


@pytest.mark.parametrize(
    ("tenant", "ingress", "is_named"),
    [
        ("shop", build_ingress("shop/www", "admin-api"), True),
        ("shop-admin", build_ingress("shop/www", "web", secret="admin-tls"), True),
        ("shop-new", build_ingress("shop/www", "new-api", ingressClassName="nginx"), True),
        ("shop", build_ingress("shop/www", "admin"), False),
        ("shop", ADMIN, False),
        ("blog", build_ingress("shop/www", "admin-api"), False),
    ],
)
def test_plan_names_an_ingress_once_when_its_key_becomes_reserved(tenant, ingress, is_named):
    new = replace(build_cluster(tenants={tenant: {}}), edition=LATEST_EDITION)
    expected = [("object-rejected", f"ingress/shop/{ingress['metadata']['name']}")] if is_named else []
    assert list_reserved(ingress, replace(new, edition=Edition.TENANT_TLS_SECRETS), new) == expected
    assert list_reserved(ingress, replace(build_cluster(), edition=LATEST_EDITION), new) == expected
    assert list_reserved(ingress, new, new) == []


def build_policies(edition):
    world = World((build_node(),), replace(build_cluster(tenants={"a--b-c": {}, "a-d": {}}), edition=edition))
    world.run()
    specs = world.assignments["id-lab-1"].objects
    return [json.loads(spec.manifest) for spec in specs if PREFIX_POLICY in spec.name or COLLISION_POLICY in spec.name]


def test_earlier_editions_get_no_policy():
    assert build_policies(Edition.TENANT_TLS_SECRETS) == []


def test_policies_read_each_namespace_that_a_tenant_extends_and_outlast_the_tenant():
    documents = build_policies(LATEST_EDITION)
    namespaces = {document["spec"].get("paramRef", {}).get("namespace") for document in documents}
    assert namespaces == {None, "a", "a--b", "a--b-c", "a-d"}
    assert {document["metadata"]["annotations"][PRUNE] for document in documents} == {"false"}
