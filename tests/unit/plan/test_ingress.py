"""The ingress settings, and the annotations that count as access control."""

import json
from dataclasses import replace
from unittest.mock import Mock

import pytest

from fairlead_controller.model.edition import LATEST_EDITION, Edition
from fairlead_controller.plan.desired.addons.ingress_annotations import find_unenforced_annotations
from fairlead_controller.plan.desired.addons.ingress_paths import find_changed_routes
from fairlead_controller.plan.desired.addons.traefik_config import add_gate_pin
from fairlead_controller.plan.desired.spec_images import list_revision_image_names
from fairlead_controller.plan.impact import addons as impacts
from fairlead_controller.plan.impact.network import list_ingress_notes
from fairlead_controller.plan.validation.preflight.network import check_ports
from fairlead_controller.spec.parse import parse_spec
from fairlead_testing.controller.cluster_client import SPEC
from fairlead_testing.planner.ingresses import build_ingress
from fairlead_testing.planner.preflight import build_case
from fairlead_testing.planner.world import World, build_cluster, build_converged_world, build_node
from fairlead_wire.errors import Invalid
from fairlead_wire.images.addon_images import ADDON_IMAGES
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.inspection import Listener

POOL = {"loadBalancer": {"addresses": ["172.30.0.200/30"]}}
DAEMON_SET = "daemonset/fairlead-ingress/traefik"
HOST_PORTS, BALANCED = {"ingress": {"hostPorts": True}}, {**POOL, "ingress": True}


def build_objects(ingress, edition=LATEST_EDITION):
    world = World((build_node(1),), replace(build_cluster(addons={**POOL, "ingress": ingress}), edition=edition))
    return converge_objects(world)


def converge_objects(world):
    world.run()
    return {spec.name: json.loads(spec.manifest) for spec in world.assignments["id-lab-1"].objects}


def get_pod_template(objects):
    return objects["deployment/fairlead-ingress/traefik"]["spec"]["template"]


def test_the_address_and_timeouts_reach_traefik():
    objects = build_objects({"address": "172.30.0.202", "timeouts": {"write": "2h"}})
    annotations = objects["service/fairlead-ingress/traefik"]["metadata"]["annotations"]
    assert annotations["metallb.io/loadBalancerIPs"] == "172.30.0.202"
    assert {
        "--entrypoints.web.transport.respondingtimeouts.readtimeout=30m",
        "--entrypoints.websecure.transport.respondingtimeouts.writetimeout=2h",
    } <= set(get_pod_template(objects)["spec"]["containers"][-1]["command"])


@pytest.mark.parametrize(
    ("settings", "replaces_pods"),
    [
        ({"allowLists": {"office": ["10.1.0.0/16"]}}, False),
        ({"forwardAuth": {"sso": "http://sso/"}}, False),
        ({"redirects": {"example.com": "www.example.com"}}, False),
        ({"redirectToHttps": True}, False),
        ({"acme": "ops@shop.test"}, False),
        ({"timeouts": {"read": "1h"}}, True),
        ({"trustedProxies": ["198.51.100.0/24"]}, True),
        ({"proxyProtocol": ["198.51.100.0/24"]}, True),
        ({"accessLog": True}, True),
    ],
)
def test_the_plan_names_an_outage_exactly_if_a_setting_replaces_the_pods(settings, replaces_pods):
    old, new = (build_cluster(addons={"ingress": {"hostPorts": True, **fields}}) for fields in ({}, settings))
    before, after = (converge_objects(World((build_node(1),), cluster))[DAEMON_SET] for cluster in (old, new))
    assert (before != after) == replaces_pods
    assert any(impact.outage for impact in impacts.list_impacts(old, new)) == replaces_pods


def test_the_plan_for_the_new_edition_names_the_outage_and_the_changed_routes():
    new = build_cluster(addons=HOST_PORTS)
    old = replace(new, edition=Edition.LEAK_GUARD)
    assert [impact.kind for impact in impacts.list_impacts(old, new) if impact.outage] == ["pods-evicted"]
    ingresses = [build_ingress("shop/root", "web"), build_ingress("shop/api", "api", path="/api")]
    for name, path in (
        ("won", "/api/health"),
        ("lost", "/api/a"),
        ("long", f"/api/{'a' * 40}"),
        ("other", "/apiary/a"),
    ):
        ingresses.append(build_ingress(f"shop/{name}", "web", path=path))
        ingresses[-1]["spec"]["rules"][0]["http"]["paths"][0]["pathType"] = "Exact"
    [check] = impacts.plan_checks(old, new)
    found = [(impact.subject, impact.outage) for impact in check.find({"ingresses": ingresses})]
    assert found == [("ingress/shop/api", False), ("ingress/shop/won", True)]


def test_the_plan_names_prefixes_that_lose_their_middlewares_or_take_over_another_site():
    protected = build_ingress("blog/login", "web", path="/wp-login")
    protected["metadata"]["annotations"] = {"traefik.ingress.kubernetes.io/router.middlewares": "allow-office@file"}
    hostless = build_ingress("ops/admin", "web", path="/admin")
    del hostless["spec"]["rules"][0]["host"]
    long_host = build_ingress("wiki/root", "web", host=f"{'a' * 40}.test")
    ingresses = [protected, hostless, build_ingress("shop/root", "web"), long_host]
    _, *found = find_changed_routes({"ingresses": ingresses})
    assert [(impact.kind, impact.subject) for impact in found] == [
        ("ingress-unprotected", "ingress/blog/login"),
        ("ingress-routing-changed", "ingress/shop/root"),
    ]


@pytest.mark.parametrize(("image", "is_outage"), [("traefik", True), ("ingress-gate", True), ("metrics-server", False)])
def test_the_plan_names_the_outage_of_a_rebuilt_image(image, is_outage):
    old = build_cluster(addons=HOST_PORTS)
    new = replace(old, image_pins={ADDON_IMAGES[image].reference: {"linux/amd64": f"sha256:{'1' * 64}"}})
    assert any(impact.outage for impact in impacts.list_impacts(old, new)) == is_outage


@pytest.mark.parametrize(("capabilities", "has_note"), [((), True), (tuple(Capability), False)])
def test_the_plan_notes_that_older_agents_do_not_wait_for_a_reload(capabilities, has_note):
    old = build_cluster(addons=HOST_PORTS)
    world = World((build_node(1, capabilities=capabilities),), old)
    world.run()
    world.apply(addons={"ingress": {"hostPorts": True, "redirectToHttps": True}})
    assert any(list_ingress_notes(old, world.cluster, world.snapshot().fleet)) == has_note
    assert not any(list_ingress_notes(old, old, world.snapshot().fleet))


def test_an_older_revision_needs_no_image_for_the_gate():
    cluster = build_cluster(addons=HOST_PORTS)
    old_images = list_revision_image_names(replace(cluster, edition=Edition.LEAK_GUARD))
    assert list_revision_image_names(cluster) - old_images == {"ingress-gate"}


@pytest.mark.parametrize("resource", ["listenersets/status", "clustertrustbundles"])
def test_permissions_for_traefik_3_8_are_granted_with_its_edition(resource):
    assert resource in json.dumps(build_objects(True))
    assert resource not in json.dumps(build_objects(True, Edition.STRICTER_ADDONS))


def test_a_controller_upgrade_alone_changes_neither_the_pods_nor_admission():
    text = json.dumps(build_objects(True, Edition.LIGHT_ADDONS))
    assert "respondingtimeouts" not in text
    assert "fairlead-ingress-access-control" not in text


@pytest.mark.parametrize(
    ("ingress", "path"),
    [
        ({"address": "172.30.0.204"}, "address"),
        ({"timeouts": {"read": 60}}, "timeouts.read"),
        ({"allowLists": {"office": []}}, "allowLists.office"),
        ({"allowLists": {"office": ["10.0.0.1/8"]}}, "allowLists.office.0"),
        ({"forwardAuth": {"sso": "http://user:password@sso/"}}, "forwardAuth.sso"),
        ({"forwardAuth": {"sso": "http://sso/{{ env }}"}}, "forwardAuth.sso"),
        ({"allowExternalNames": True}, "allowExternalNames"),
        ({"trustedProxies": ["198.51.100.0/24", "0.0.0.0/0"]}, "trustedProxies.1"),
        ({"proxyProtocol": ["10.0.0.0/8"]}, "proxyProtocol.0"),
        ({"redirects": {"a.test": "b.test", "b.test": "a.test"}}, "redirects.a.test"),
        ({"redirects": {"a.test": "https://b.test/"}}, "redirects.a.test"),
        ({"redirects": {"a.test": "b.test`) || Host(`c.test"}}, "redirects.a.test"),
    ],
)
def test_invalid_settings_are_refused(ingress, path):
    text = f"{SPEC}  tenants: {{shop: {{}}}}\n  addons: {json.dumps({**POOL, 'ingress': ingress})}\n"
    with pytest.raises(Invalid) as caught:
        parse_spec(text, {}, "cluster.yaml")
    assert f"cluster.yaml:7 spec.addons.ingress.{path}" in [problem.where for problem in caught.value.problems]


@pytest.mark.parametrize(
    ("annotation", "is_access_control"),
    [
        ("nginx.ingress.kubernetes.io/auth-type", True),
        ("nginx.ingress.kubernetes.io/auth-tls-verify-client", True),
        ("nginx.ingress.kubernetes.io/whitelist-source-range", True),
        ("nginx.ingress.kubernetes.io/denylist-source-range", True),
        ("nginx.ingress.kubernetes.io/configuration-snippet", True),
        ("ingress.kubernetes.io/auth-type", True),
        ("traefik.ingress.kubernetes.io/auth-type", True),
        ("traefik.frontend.whiteList.sourceRange", True),
        ("nginx.org/basic-auth-secret", True),
        ("haproxy.org/allow-list", True),
        ("alb.ingress.kubernetes.io/inbound-cidrs", True),
        ("konghq.com/plugins", True),
        ("nginx.ingress.kubernetes.io/proxy-body-size", False),
        ("traefik.ingress.kubernetes.io/router.middlewares", False),
        ("cert-manager.io/cluster-issuer", False),
        ("example.com/author", False),
    ],
)
def test_access_control_annotations_are_recognized(annotation, is_access_control):
    ingress = {"metadata": {"annotations": {annotation: "x"}}, "spec": {"ingressClassName": "traefik"}}
    assert bool(find_unenforced_annotations(ingress)) == is_access_control


@pytest.mark.parametrize(("pool", "service_type"), [({}, "ClusterIP"), (POOL, "LoadBalancer")])
def test_host_ports_can_be_enabled_and_disabled(pool, service_type):
    parse_spec(f"{SPEC}  addons: {json.dumps(pool | HOST_PORTS)}\n", {}, "cluster.yaml")
    world = build_converged_world(addons=BALANCED)
    before = converge_objects(world)
    world.apply(addons=pool | HOST_PORTS)
    assert "- remove deployment/fairlead-ingress/traefik" in world.plan()[0].details
    objects = converge_objects(world)
    daemon_set = objects["daemonset/fairlead-ingress/traefik"]["spec"]
    container = daemon_set["template"]["spec"]["containers"][-1]
    assert [port["hostPort"] for port in container["ports"] if "hostPort" in port] == [80, 443]
    assert "maxSurge" not in daemon_set["updateStrategy"]["rollingUpdate"]
    assert "hostNetwork" not in daemon_set["template"]["spec"]
    flags = " ".join(container["command"])
    assert ("publishedservice" in flags, "reportnodeinternalips" in flags) == (bool(pool), not pool)
    assert objects["service/fairlead-ingress/traefik"]["spec"]["type"] == service_type
    assert "privileged" in objects["namespace/fairlead-ingress"]["metadata"]["labels"].values()
    world.apply(addons=BALANCED)
    assert "- remove daemonset/fairlead-ingress/traefik" in world.plan()[0].details
    assert converge_objects(world) == before


@pytest.mark.parametrize(
    ("listener", "is_conflict"),
    [
        (Listener("tcp", "127.0.0.1", 80, "nginx"), True),
        (Listener("tcp", "::", 443, "dashboard", ours=True), True),
        (Listener("tcp", "2001:db8::1", 443, "nginx"), False),
        (Listener("udp", "0.0.0.0", 443, "openvpn"), False),
        (Listener("tcp", "127.0.0.1", 7443, "haproxy", ours=True), False),
    ],
)
def test_preflight_reports_listeners_that_host_ports_would_hide(listener, is_conflict):
    context = build_case(claimed=True, listeners=(listener,))
    assert not any(check_ports(context))
    assert any(check_ports(replace(context, ingress_host_ports=True))) == is_conflict


def test_plan_names_other_pods_with_the_same_host_ports():
    pods = [
        {"metadata": {"namespace": namespace, "name": "web"}, "spec": {"containers": [{"ports": [{key: 80}]}]}}
        for namespace, key in (("nginx", "hostPort"), ("shop", "containerPort"), ("fairlead-ingress", "hostPort"))
    ]
    checks = impacts.plan_checks(build_cluster(addons=BALANCED), build_cluster(addons=HOST_PORTS))
    [check] = [check for check in checks if check.resources == ("pods",)]
    assert [impact.subject for impact in check.find({"pods": pods})] == ["pod/nginx/web"]


@pytest.mark.parametrize(
    ("old", "new", "kinds"),
    [
        ({}, HOST_PORTS, []),
        (HOST_PORTS, POOL | HOST_PORTS, ["pods-evicted"]),
        (HOST_PORTS, BALANCED, ["address-lost"]),
        (BALANCED, POOL | HOST_PORTS, ["pods-evicted"]),
    ],
)
def test_switching_host_ports_reports_outages(old, new, kinds):
    outages = impacts.list_impacts(build_cluster(addons=old), build_cluster(addons=new))
    assert [impact.kind for impact in outages] == kinds


def test_a_cluster_of_0_4_0_gets_the_gate_with_its_next_pods_and_keeps_its_routing():
    def revise(previous, pins, platform="linux/amd64"):
        return replace(previous, image_pins=add_gate_pin(pins, previous, lambda _: {platform: Mock(image_id=image_id)}))

    def build_containers(cluster):
        return converge_objects(World((build_node(1),), cluster))[DAEMON_SET]["spec"]["template"]["spec"]["containers"]

    image_id = f"sha256:{'a' * 64}"
    old_pins, new_pins = ({f"docker.io/library/traefik:v3.8.{patch}": {"linux/amd64": image_id}} for patch in (0, 3))
    released = replace(build_cluster(addons=HOST_PORTS), edition=Edition.TENANT_TLS_SECRETS, image_pins=old_pins)
    assert len(build_containers(revise(released, old_pins))) == 1
    assert len(build_containers(revise(released, new_pins, "linux/arm64"))) == 1
    updated = revise(released, new_pins)
    for cluster in (updated, revise(updated, old_pins)):
        _, traefik = build_containers(cluster)
        assert "ingress-gate" in list_revision_image_names(cluster)
        assert "--entrypoints.web.reuseport" in traefik["command"]
        assert "--providers.kubernetesingress.strictprefixmatching" not in traefik["command"]


@pytest.mark.parametrize("edition", [Edition.ETCD_MEMBERSHIP, LATEST_EDITION])
def test_request_metrics_arrive_with_an_apply_and_are_closed_to_tenants_and_the_internet(edition):
    addons = {**HOST_PORTS, "networkPolicies": True}
    cluster = build_cluster(addons=addons, tenants={"shop": {}}, monitoring={"exposeComponents": True})
    objects = converge_objects(World((build_node(1),), replace(cluster, edition=edition)))
    container = objects[DAEMON_SET]["spec"]["template"]["spec"]["containers"][-1]
    policies = (item["spec"] for name, item in objects.items() if name.startswith("networkpolicy/shop/"))
    [rule] = (rule for policy in policies for rule in policy["egress"] if "fairlead-ingress" in json.dumps(rule))
    is_new = edition == LATEST_EDITION

    assert any(flag.startswith("--metrics.") for flag in container["command"]) == is_new
    assert ("service/fairlead-ingress/fairlead-traefik-metrics" in objects) == is_new
    assert [port["port"] for port in rule.get("ports", ())] == ([80, 443] if is_new else [])
    assert [port["containerPort"] for port in container["ports"] if "hostPort" in port] == [80, 443]
    assert [port["port"] for port in objects["service/fairlead-ingress/traefik"]["spec"]["ports"]] == [80, 443]
